package ringmq.migration.kinds;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.rocketmq.common.message.MessageExt;

/** Ordered pops. In each queue, two messages are acknowledged, two are in flight, and two are not yet popped. */
final class Fifo extends PopKind {
    private static final int LENGTH = 6;
    private static final int BATCH = 2;

    private final Map<Integer, List<String>> order = new HashMap<>();

    Fifo(Context context) {
        super(context, true);
    }

    @Override
    public void writeHistory() {
        create(QUEUES, "+message.type=FIFO");
        for (int i = 0; i < LENGTH * QUEUES; i++) {
            int queue = i % QUEUES;
            broker.send(message(queue + "-" + i / QUEUES, "__SHARDINGKEY", "group-" + queue), queue);
            if (i / QUEUES >= BATCH) {
                ledger.expect(id(queue + "-" + i / QUEUES), 0);
            }
        }
    }

    @Override
    public void settle() {
        for (int queue = 0; queue < QUEUES; queue++) {
            popSome(queue, BATCH, NEVER_MS).forEach(this::acknowledge);
        }
    }

    @Override
    public void writePending() {
        for (int queue = 0; queue < QUEUES; queue++) {
            popSome(queue, BATCH, ledger.horizonMs());
        }
    }

    @Override
    public void consume() {
        for (MessageExt message : pop(ANY_QUEUE, 32, NEVER_MS)) {
            // The delivery count of an ordered pop is not part of the message, and restarts with the migration.
            message.setReconsumeTimes(0);
            side.deliver(id(label(message)), stored(message), message.getStoreTimestamp());
            order.computeIfAbsent(message.getQueueId(), queue -> new ArrayList<>()).add(label(message));
            acknowledge(message);
        }
    }

    @Override
    public void sendSentinels() {
        for (int queue = 0; queue < QUEUES; queue++) {
            broker.send(message(sentinel(queue), "__SHARDINGKEY", "group-" + queue), queue);
        }
    }

    @Override
    public void inspect() {
        order.forEach((queue, labels) ->
            side.check(id("order of queue " + queue), labels, labels.stream().sorted().toList()));
    }
}
