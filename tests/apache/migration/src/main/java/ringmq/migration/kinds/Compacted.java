package ringmq.migration.kinds;

import java.util.Map;
import java.util.TreeMap;
import org.apache.rocketmq.common.message.MessageExt;

/** A compacted topic. The latest values of most keys exist only in Apache's compaction log. */
final class Compacted extends Kind {
    private static final int KEYS = 12;
    /** Keys below the first number get a second value before the expiry, and below the second a third after it. */
    private static final int REWRITTEN = 8;
    private static final int RECENT = 2;

    Compacted(Context context) {
        super(context);
    }

    @Override
    public void writeExpiring() {
        create(QUEUES, "+cleanup.policy=COMPACTION");
        write(KEYS, 1);
        write(REWRITTEN, 2);
    }

    @Override
    public void writeHistory() {
        write(RECENT, 3);
    }

    private void write(int keys, int version) {
        for (int key = 0; key < keys; key++) {
            broker.send(message(key + "=" + version, "KEYS", "key-" + key), key % QUEUES);
        }
    }

    /** The brokers compact at different times, so only the latest value of each key is the same. */
    @Override
    public void inspect() {
        Map<String, MessageExt> latest = new TreeMap<>();
        for (int queue = 0; queue < QUEUES; queue++) {
            broker.pull(group, topic, queue, 0).messages().forEach(message -> latest.put(message.getKeys(), message));
        }
        for (int key = 0; key < KEYS; key++) {
            MessageExt message = latest.get("key-" + key);
            int version = key < RECENT ? 3 : key < REWRITTEN ? 2 : 1;
            side.check(id("value of key " + key), message == null ? "missing" : label(message), key + "=" + version);
            if (message != null) {
                side.record(id("message of key " + key), contentAndQueue(message));
            }
        }
    }
}
