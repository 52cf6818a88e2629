package ringmq.migration.kinds;

import java.util.List;

/** Messages that are dispatched to two LMQs, one of which is partly consumed. */
final class Lmqs extends Kind {
    private static final int MESSAGES = 6;
    private static final int CONSUMED = 4;
    private static final List<String> NAMES = List.of("unread", "started");

    private final String consumers = "%LMQ%" + group;

    Lmqs(Context context) {
        super(context);
    }

    private String lmq(String name) {
        return "%LMQ%" + topic + "-" + name;
    }

    private void send(String label, int queue) {
        broker.send(message(label, "INNER_MULTI_DISPATCH", lmq("unread") + "," + lmq("started")), queue);
    }

    @Override
    public void writeHistory() {
        create(QUEUES, "");
        for (int i = 0; i < MESSAGES; i++) {
            send("message-" + i, i % QUEUES);
            ledger.expect(id("message-" + i), 0);
            ledger.expect(id("unread/message-" + i), 0);
            if (i >= CONSUMED) {
                ledger.expect(id("started/message-" + i), 0);
            }
        }
    }

    @Override
    public void settle() {
        broker.commit(consumers, lmq("started"), 0, CONSUMED);
    }

    @Override
    public void consume() {
        pullAllQueues(Kind::stored);
        NAMES.forEach(name -> pull(consumers, lmq(name), 0, name + "/", Kind::content));
    }

    @Override
    public void sendSentinels() {
        String label = sentinel(0);
        NAMES.forEach(name -> side.await(id(name + "/" + label)));
        send(label, 0);
    }

    @Override
    public void inspect() {
        for (String name : NAMES) {
            side.check(id("offset in " + name), broker.offset(consumers, lmq(name), 0), MESSAGES + ledger.round() + 1);
        }
    }
}
