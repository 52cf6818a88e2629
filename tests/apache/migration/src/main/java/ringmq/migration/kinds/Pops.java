package ringmq.migration.kinds;

import java.util.ArrayList;
import java.util.List;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import ringmq.migration.Await;
import ringmq.migration.Ledger;

/** Popped messages: acknowledged, in flight, with a changed invisible time, timed out, and not yet popped. */
final class Pops extends PopKind {
    private static final List<String> LABELS = List.of("acknowledged", "in-flight", "changed", "unread");
    /** The queue whose messages time out after a second. */
    private static final int RETRIED_QUEUE = QUEUES;

    Pops(Context context) {
        super(context, false);
    }

    @Override
    public void writeHistory() {
        create(QUEUES + 1, "");
        broker.send(message("retried"), RETRIED_QUEUE);
        popSome(RETRIED_QUEUE, 1, 1000);
    }

    /** The first retry creates the retry topic, which must precede {@code mqstore save-tables}. */
    @Override
    public void settle() {
        popSome(ANY_QUEUE, 1, NEVER_MS).forEach(this::acknowledge);
        broker.send(message("timed-out"), RETRIED_QUEUE);
    }

    /** A pop also reads the retry topic, so all pops come before the first message can time out. */
    @Override
    public void writePending() {
        for (int queue = 0; queue < QUEUES; queue++) {
            for (String label : LABELS) {
                broker.send(message(label + "-" + queue), queue);
            }
        }
        broker.awaitIndexes();
        long due = System.currentTimeMillis() + ledger.horizonMs();
        List<MessageExt> popped = new ArrayList<>();
        for (int queue = 0; queue < QUEUES; queue++) {
            popped.addAll(popSome(queue, 3, ledger.horizonMs()));
        }
        ledger.expect(id("timed-out"), System.currentTimeMillis() + 1000);
        popSome(RETRIED_QUEUE, 1, 1000);
        for (MessageExt message : popped) {
            String label = label(message);
            if (label.startsWith("acknowledged")) {
                broker.connection().attempt(handleRequest(RequestCode.ACK_MESSAGE, message));
            } else if (label.startsWith("changed")) {
                RemotingCommand change = handleRequest(RequestCode.CHANGE_MESSAGE_INVISIBLETIME, message);
                change.addExtField("invisibleTime", Long.toString(ledger.horizonMs()));
                broker.connection().attempt(change);
            }
        }
        boolean isLate = System.currentTimeMillis() > due - Ledger.MARGIN_MS;
        for (int queue = 0; queue < QUEUES; queue++) {
            ledger.expect(id("in-flight-" + queue), due);
            ledger.expect(id("changed-" + queue), due);
            ledger.expect(id("unread-" + queue), 0);
            for (String label : isLate ? LABELS : List.<String>of()) {
                ledger.excuse(id(label + "-" + queue), "its invisible time ended before the consumer responded");
            }
        }
    }

    @Override
    public void consume() {
        pop(ANY_QUEUE, 32, NEVER_MS).forEach(this::receive);
    }

    private void receive(MessageExt message) {
        String id = id(label(message));
        if (ledger.round() == 0 && id.contains("acknowledged") && message.getReconsumeTimes() > 0
            && message.getStoreTimestamp() <= ledger.number("stopped")) {
            side.excuse(id, "the source missed the acknowledgement");
        }
        side.deliver(id, content(message), message.getStoreTimestamp());
        acknowledge(message);
    }

    /** The sentinel is popped once without an acknowledgement, and counts when it is redelivered. */
    @Override
    public void sendSentinels() {
        String label = sentinel(0);
        broker.send(message(label), RETRIED_QUEUE);
        broker.awaitIndexes();
        Await.until("the sentinel", () -> {
            boolean hasSentinel = false;
            for (MessageExt message : pop(RETRIED_QUEUE, 32, 1000)) {
                if (label(message).equals(label)) {
                    hasSentinel = true;
                } else {
                    receive(message);
                }
            }
            return hasSentinel;
        });
    }
}
