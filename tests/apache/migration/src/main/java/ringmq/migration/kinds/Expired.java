package ringmq.migration.kinds;

import java.io.File;
import org.apache.rocketmq.common.message.Message;
import ringmq.migration.Await;

/** Queues whose first messages have expired with Apache's first commitlog file. Queues 0 and 1 have no others. */
final class Expired extends Kind {
    private static final int OLD = 5;
    private static final int FILLER_BYTES = 100_000;
    /** Enough to fill one commitlog file. */
    private static final int FILLERS = 11;

    Expired(Context context) {
        super(context);
    }

    @Override
    public void writeExpiring() {
        create(QUEUES, "");
        for (int i = 0; i < OLD * QUEUES; i++) {
            broker.send(message("old-" + i), i % QUEUES);
        }
        broker.awaitIndexes();
        for (int queue = 0; queue < QUEUES; queue++) {
            broker.commit(group, topic, queue, queue % 2 == 0 ? OLD : 2);
        }
        String filler = ledger.prefix() + "-filler";
        broker.createTopic(filler, 1, "");
        for (int i = 0; i < FILLERS; i++) {
            broker.send(new Message(filler, new byte[FILLER_BYTES]), 0);
        }
        broker.awaitIndexes();
        File first = new File(ledger.get("commitlog"), "0".repeat(20));
        Await.until("the first commitlog file to expire",
            () -> !first.setLastModified(0) && broker.minOffset(filler, 0) > 0);
    }

    @Override
    public void writeHistory() {
        for (int queue = 2; queue < QUEUES; queue++) {
            broker.send(message("new-" + queue), queue);
            ledger.expect(id("new-" + queue), 0);
        }
    }

    @Override
    public void consume() {
        // Apache numbers an exported queue from 0, so only the first comparison includes offsets.
        pullAllQueues(ledger.round() == 0 ? Kind::stored : Kind::contentAndQueue);
    }

    @Override
    public void sendSentinels() {
        for (int queue = 0; queue < QUEUES; queue++) {
            broker.send(message(sentinel(queue)), queue);
        }
    }
}
