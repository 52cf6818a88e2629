package ringmq.migration.kinds;

import static ringmq.migration.Connection.request;

import org.apache.rocketmq.remoting.protocol.RequestCode;
import org.apache.rocketmq.remoting.protocol.ResponseCode;
import ringmq.migration.Await;
import ringmq.migration.Ledger;

/** Timer messages: delivered, pending, rolled over by Apache, and recalled before and after the migration. */
final class Timers extends Kind {
    private static final String WHEEL = "rmq_sys_wheel_timer";
    private static final long DAY_MS = 24 * 3600 * 1000;
    private static final int ROLLED_QUEUE = 3;

    Timers(Context context) {
        super(context);
    }

    @Override
    public void writeHistory() {
        create(QUEUES, "");
        long now = System.currentTimeMillis();
        // A timer that is due less than a third of a window too late is rolled after half a window.
        long window = ledger.horizonMs() / 1000 + 2;
        long due = now + (window + window / 3 - 2) * 1000;
        send("rolled", ROLLED_QUEUE, due);
        ledger.expect(id("rolled"), due);
        send("distant", 0, now + DAY_MS);
        send("distant-recalled", 1, now + DAY_MS);
        send("consumed", 0, System.currentTimeMillis() + 2000);
        send("delivered", 1, System.currentTimeMillis() + 2000);
        ledger.expect(id("delivered"), 0);
    }

    @Override
    public void settle() {
        Await.until("timer messages", () -> broker.maxOffset(topic, 0) > 0 && broker.maxOffset(topic, 1) > 0);
        broker.commit(group, topic, 0, 1);
        if (side.isApache()) {
            Await.until("a timer to be rolled", () -> broker.pull(group, WHEEL, 0, 0).messages().stream()
                .anyMatch(message -> message.getProperty("TIMER_ROLL_TIMES") != null));
        }
    }

    @Override
    public void writePending() {
        long due = System.currentTimeMillis() + ledger.horizonMs();
        for (int queue = 0; queue < QUEUES; queue++) {
            send("pending-" + queue, queue, due);
            ledger.expect(id("pending-" + queue), due);
        }
        send("recalled", 2, due);
        send("recalled-later", 2, due);
        ledger.put(id("due"), due);
        if (!isRecalledInTime("recalled")) {
            ledger.excuse(id("recalled"), "it was recalled too late");
        }
    }

    @Override
    public void resume() {
        if (ledger.round() > 0) {
            return;
        }
        if (!isRecalledInTime("recalled-later")) {
            side.excuse(id("recalled-later"), "it was due before the recall after the migration");
        }
        side.check(id("recall with an old handle"), recall("distant-recalled"), ResponseCode.SUCCESS);
    }

    private void send(String label, int queue, long due) {
        String handle = broker.send(message(label, "TIMER_DELIVER_MS", due, "due", due), queue)
            .getExtFields().get("recallHandle");
        if (handle != null && label.contains("recalled")) {
            ledger.put(id(label), handle);
        }
    }

    private boolean isRecalledInTime(String label) {
        int code = ledger.get(id(label)) == null ? ResponseCode.ILLEGAL_OPERATION : recall(label);
        boolean isInTime = System.currentTimeMillis() < ledger.number(id("due")) - Ledger.MARGIN_MS;
        if (isInTime && code != ResponseCode.SUCCESS) {
            throw new IllegalStateException("the recall of " + label + " failed with code " + code);
        }
        return isInTime;
    }

    private int recall(String label) {
        return broker.connection().attempt(request(RequestCode.RECALL_MESSAGE, null, "producerGroup", "producers",
            "topic", topic, "recallHandle", ledger.get(id(label)))).getCode();
    }

    @Override
    public void consume() {
        pullAllQueues(this::scheduled);
    }

    @Override
    public void sendSentinels() {
        for (int queue = 0; queue < QUEUES; queue++) {
            send(sentinel(queue), queue, System.currentTimeMillis() + 2000);
        }
    }
}
