package ringmq.migration.kinds;

import ringmq.migration.Await;

/** Messages with a delay level: delivered and consumed, delivered only, and pending. */
final class Delays extends Kind {
    Delays(Context context) {
        super(context);
    }

    @Override
    public void writeHistory() {
        create(QUEUES, "");
        for (int queue = 0; queue < QUEUES; queue++) {
            broker.send(message("delivered-" + queue, "DELAY", SHORT_LEVEL), queue);
        }
    }

    @Override
    public void settle() {
        for (int queue = 0; queue < QUEUES; queue++) {
            int awaited = queue;
            Await.until("a delayed message", () -> broker.maxOffset(topic, awaited) > 0);
            if (queue % 2 == 0) {
                broker.commit(group, topic, queue, 1);
            } else {
                ledger.expect(id("delivered-" + queue), 0);
            }
        }
    }

    @Override
    public void writePending() {
        long due = System.currentTimeMillis() + ledger.horizonMs();
        for (int queue = 0; queue < QUEUES; queue++) {
            broker.send(message("pending-" + queue, "DELAY", horizonLevel(), "due", due), queue);
            ledger.expect(id("pending-" + queue), due);
        }
    }

    @Override
    public void consume() {
        pullAllQueues(this::scheduled);
    }

    @Override
    public void sendSentinels() {
        for (int queue = 0; queue < QUEUES; queue++) {
            broker.send(message(sentinel(queue), "DELAY", SHORT_LEVEL), queue);
        }
    }
}
