package ringmq.migration.kinds;

import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import ringmq.migration.Await;

/** Messages that a pull consumer sent back: to the retry topic, still delayed, and to the dead letter topic. */
final class Retries extends Kind {
    private static final int DEAD_LETTER_LEVEL = -1;

    private final String retries = "%RETRY%" + group;
    private final String deadLetters = "%DLQ%" + group;

    Retries(Context context) {
        super(context);
    }

    @Override
    public void writeHistory() {
        create(QUEUES, "");
        String[] labels = {"retried", "dead", "pending", "retried-later"};
        for (int queue = 0; queue < QUEUES; queue++) {
            broker.send(message(labels[queue]), queue);
        }
        broker.awaitIndexes();
        sendBack(0, SHORT_LEVEL);
        ledger.expect(id("retry/retried"), 0);
        sendBack(1, DEAD_LETTER_LEVEL);
        ledger.expect(id("dead/dead"), 0);
    }

    @Override
    public void settle() {
        Await.until("a retry", () -> broker.maxOffset(retries, 0) > 0);
        // Apache 4.9 creates the topic without the permission to read it.
        broker.createTopic(deadLetters, 1, "");
    }

    @Override
    public void writePending() {
        ledger.expect(id("retry/pending"), System.currentTimeMillis() + ledger.horizonMs());
        sendBack(2, horizonLevel());
    }

    private void sendBack(int queue, long level) {
        MessageExt message = broker.pull(group, topic, queue, 0).messages().get(0);
        broker.call(RequestCode.CONSUMER_SEND_MSG_BACK, null, "group", group, "offset", message.getCommitLogOffset(),
            "delayLevel", level, "originMsgId", message.getProperty("UNIQ_KEY"), "originTopic", topic,
            "unitMode", false, "maxReconsumeTimes", 16);
    }

    @Override
    public void consume() {
        pull(group, retries, 0, "retry/", message -> content(message) + " " + message.getProperty("RETRY_TOPIC"));
        pull(group, deadLetters, 0, "dead/", Kind::stored);
    }

    /** A migrated message is sent back. */
    @Override
    public void sendSentinels() {
        side.await(id("retry/retried-later"));
        sendBack(3, SHORT_LEVEL);
    }
}
