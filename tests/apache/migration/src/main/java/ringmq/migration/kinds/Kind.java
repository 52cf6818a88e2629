package ringmq.migration.kinds;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.List;
import java.util.Locale;
import java.util.UUID;
import java.util.function.Function;
import java.util.stream.Stream;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageAccessor;
import org.apache.rocketmq.common.message.MessageExt;
import ringmq.migration.Broker;
import ringmq.migration.Ledger;
import ringmq.migration.Observed;

/**
 * One kind of broker state, with its own topic and group. The driver calls the steps in the order of this file.
 *
 * <p>The body of a message is its label. Its ID in the ledger is the name of the kind, a slash and the label.
 */
public abstract class Kind {
    /** As many as RingMQ has shards in the tests, so that queues have different home shards. */
    static final int QUEUES = 4;
    /** The delay level that lasts one second. */
    static final int SHORT_LEVEL = 1;

    public record Context(Broker broker, Ledger ledger, Observed side) {}

    final Broker broker;
    final Ledger ledger;
    final Observed side;
    final String topic;
    final String group;

    Kind(Context context) {
        broker = context.broker;
        ledger = context.ledger;
        side = context.side;
        topic = ledger.prefix() + "-" + name();
        group = topic + "-group";
    }

    /** The order matters: Compacted writes before Expired deletes, and Timers starts the longest wait. */
    public static List<Kind> all(Context context) {
        return Stream.of(new Compacted(context), new Expired(context), new Timers(context), new Transactions(context),
                new Delays(context), new Retries(context), new Pops(context), new Fifo(context), new Plain(context),
                new Lmqs(context), new Static(context), new Modes(context), new Users(context))
            .filter(kind -> context.ledger.get("without." + kind.name()) == null).toList();
    }

    public final String name() {
        return getClass().getSimpleName().toLowerCase(Locale.ROOT);
    }

    /** Writes messages into the commitlog file that will expire. */
    public void writeExpiring() {}

    public void writeHistory() {}

    /** Completes the history, once its messages are readable. */
    public void settle() {}

    /** Leaves work unfinished, just before the broker stops. */
    public void writePending() {}

    /** The first step after the migration. */
    public void resume() {}

    /** Consumes the available messages without waiting. It is called repeatedly. */
    public void consume() {}

    /** Sends messages that take the same path as a duplicate would, and therefore arrive after it. */
    public void sendSentinels() {}

    public void inspect() {}

    final void create(int queues, String attributes) {
        broker.createTopic(topic, queues, attributes);
        broker.createGroup(group);
    }

    /** The delay level that lasts for the horizon. */
    final long horizonLevel() {
        return SHORT_LEVEL + ledger.horizonMs() / 5000;
    }

    final String id(String label) {
        return name() + "/" + label;
    }

    /** Returns the label of a sentinel, and awaits it. */
    final String sentinel(int number) {
        String label = "sentinel-" + ledger.round() + "-" + number;
        side.await(id(label));
        return label;
    }

    final String uniqueKey(String label) {
        return UUID.nameUUIDFromBytes((topic + label).getBytes(UTF_8)).toString().replace("-", "")
            .toUpperCase(Locale.ROOT);
    }

    /** Takes the names and values of further properties in turn. */
    final Message message(String label, Object... properties) {
        Message message = new Message(topic, "tag-" + label.length(), "key-" + label, label.getBytes(UTF_8));
        message.setFlag(label.length());
        message.putUserProperty("note", "注 " + label);
        MessageAccessor.putProperty(message, "UNIQ_KEY", uniqueKey(label));
        for (int i = 0; i < properties.length; i += 2) {
            MessageAccessor.putProperty(message, (String) properties[i], properties[i + 1].toString());
        }
        return message;
    }

    static String label(Message message) {
        return new String(message.getBody(), UTF_8);
    }

    /** The parts of a message that do not depend on the time or order of its delivery. */
    static String content(MessageExt message) {
        return String.join(" ", message.getTags(), message.getKeys(), message.getProperty("note"),
            message.getProperty("UNIQ_KEY"), "flag=" + message.getFlag(), "retries=" + message.getReconsumeTimes(),
            label(message).startsWith("sentinel") ? "" : "born=" + message.getBornTimestamp());
    }

    static String contentAndQueue(MessageExt message) {
        return content(message) + " queue=" + message.getQueueId();
    }

    /** Describes a message that was in its queue before the migration. */
    static String stored(MessageExt message) {
        return contentAndQueue(message) + " offset=" + message.getQueueOffset()
            + (label(message).startsWith("sentinel") ? "" : " stored=" + message.getStoreTimestamp() + " from "
                + message.getBornHost() + " at " + message.getStoreHost());
    }

    /** Describes a message whose property {@code due} holds the earliest time for its delivery. */
    final String scheduled(MessageExt message) {
        String due = message.getProperty("due");
        // Apache rounds the time down to its precision, and delivers at the start of that second.
        if (due != null && message.getStoreTimestamp() < Long.parseLong(due) - Ledger.MARGIN_MS) {
            side.check(id(label(message)), "early", "on time");
        }
        return contentAndQueue(message);
    }

    /** Consumes like a pull consumer: from the committed offset to the end, which it then commits. */
    final void pull(String consumers, String from, int queue, String prefix, Function<MessageExt, String> describe) {
        long offset = Math.max(0, broker.offset(consumers, from, queue));
        Broker.Pulled pulled = broker.pull(consumers, from, queue, offset);
        for (MessageExt message : pulled.messages()) {
            side.deliver(id(prefix + label(message)), describe.apply(message), message.getStoreTimestamp());
        }
        if (pulled.next() != offset) {
            broker.commit(consumers, from, queue, pulled.next());
        }
    }

    final void pullAllQueues(Function<MessageExt, String> describe) {
        for (int queue = 0; queue < QUEUES; queue++) {
            pull(group, topic, queue, "", describe);
        }
    }
}
