package ringmq.conformance.scenarios;

import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import ringmq.conformance.Episode;
import ringmq.conformance.Pair;
import ringmq.conformance.remoting.Messages;
import ringmq.conformance.remoting.Reply;
import ringmq.conformance.remoting.Request;
import ringmq.conformance.remoting.Requests;

/** Delay levels, timers and recall. Each message has its own queue, so the order of delivery cannot vary. */
final class Delays extends Scenario {
    private static final int QUEUES = 12;
    private static final int HOUR_MS = 3_600_000;

    private final String topic = admin.topic(QUEUES + 1);
    private final String group = admin.group();

    Delays(Episode episode) {
        super(episode);
    }

    @Override
    public void run() {
        long now = System.currentTimeMillis();
        Pair<Reply> pending = send("send-timer", QUEUES, "TIMER_DELIVER_MS", now + 12 * HOUR_MS);
        Pair<Reply> delivered = send("send-timer", 0, "TIMER_DELAY_SEC", 2);
        for (int queue = 1; queue < QUEUES; queue++) {
            switch (queue % 4) {
                case 0 -> send("send-timer", queue, "TIMER_DELAY_MS", dice.between(2000, 2500));
                case 1 -> send("send-timer: in the past", queue, "TIMER_DELIVER_MS", now - HOUR_MS);
                default -> send("send-delayed", queue, "DELAY", dice.oneOf(1, 2, 5, 6, 7, 1000));
            }
        }
        for (int queue = 0; queue < QUEUES; queue++) {
            admin.awaitLength(topic, queue, 1);
            pull(queue % 4 < 2 ? "pull-timer" : "pull-delayed", group, topic, queue, 0);
        }
        pull("pull-timer: not due", group, topic, QUEUES, 0);
        recall("recall: other topic", pending, "TBW102");
        recall("recall", pending, topic);
        recall("recall: repeated", pending, topic);
        recall("recall: delivered", delivered, topic);
        read("recall: malformed handle", recallRequest(topic, "AAAA"));
    }

    private Pair<Reply> send(String operation, int queue, String property, Object value) {
        Message message = Messages.with(Messages.random(episode), property, value);
        Request request = Requests.compact(Requests.send(topic, queue, message));
        // The offset is that of a system queue, which all episodes share.
        return episode.write(operation, side -> request.toBroker(side).ignoring("header.queueOffset"));
    }

    private void recall(String operation, Pair<Reply> sent, String from) {
        episode.read(operation, side -> recallRequest(from, sent.of(side).header("recallHandle")).toBroker(side));
    }

    private static Request recallRequest(String topic, String handle) {
        return Request.of(RequestCode.RECALL_MESSAGE, "producerGroup", "producers", "topic", topic,
            "recallHandle", handle);
    }
}
