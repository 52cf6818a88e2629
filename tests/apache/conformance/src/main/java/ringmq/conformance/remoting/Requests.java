package ringmq.conformance.remoting;

import java.util.List;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageDecoder;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.sysflag.PullSysFlag;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import org.apache.rocketmq.remoting.protocol.header.ExtraInfoUtil;
import ringmq.conformance.Cluster;
import ringmq.conformance.remoting.Messages.Filter;

/** The requests of producers and consumers, with the values that Apache's client would send. */
public final class Requests {
    /** An invisible time that no run outlasts. Scenarios shorten it when they want a redelivery. */
    public static final long NEVER_MS = 6 * 3600 * 1000;
    private static final long BORN_TIMESTAMP = System.currentTimeMillis();

    private Requests() {}

    public static Request send(String topic, int queue, Message message) {
        return Request.of(RequestCode.SEND_MESSAGE, "producerGroup", "producers", "topic", topic,
            "defaultTopic", "TBW102", "defaultTopicQueueNums", 4, "queueId", queue, "sysFlag", 0,
            "bornTimestamp", BORN_TIMESTAMP, "flag", message.getFlag(),
            "properties", MessageDecoder.messageProperties2String(message.getProperties()),
            "reconsumeTimes", 0, "unitMode", false, "batch", false, "bname", Cluster.BROKER_NAME)
            .withBody(message.getBody());
    }

    /** Converts a send to the header with one-letter names, which current clients use. */
    public static Request compact(Request send) {
        List<String> names = List.of("producerGroup", "topic", "defaultTopic", "defaultTopicQueueNums", "queueId",
            "sysFlag", "bornTimestamp", "flag", "properties", "reconsumeTimes", "unitMode", "maxReconsumeTimes",
            "batch", "bname");
        boolean isBatch = Boolean.parseBoolean(send.header().get("batch"));
        Object[] fields = new Object[2 * names.size()];
        for (int i = 0; i < names.size(); i++) {
            fields[2 * i] = Character.toString('a' + i);
            fields[2 * i + 1] = send.header().get(names.get(i));
        }
        return Request.of(isBatch ? RequestCode.SEND_BATCH_MESSAGE : RequestCode.SEND_MESSAGE_V2, fields)
            .withBody(send.body());
    }

    /** The envelope has the properties of the batch as a whole. */
    public static Request batch(String topic, int queue, Message envelope, List<Message> messages) {
        return send(topic, queue, envelope).with("batch", true).withBody(MessageDecoder.encodeMessages(messages));
    }

    public static Request pull(String group, String topic, int queue, long offset, Filter filter) {
        return Request.of(RequestCode.PULL_MESSAGE, "consumerGroup", group, "topic", topic, "queueId", queue,
            "queueOffset", offset, "maxMsgNums", 32, "sysFlag", PullSysFlag.buildSysFlag(false, false, true, false),
            "commitOffset", 0, "suspendTimeoutMillis", 0, "subscription", filter.expression(), "subVersion", 0,
            "expressionType", filter.type(), "maxMsgBytes", Integer.MAX_VALUE);
    }

    /** The request's time lies in the future, because Apache rejects a pop that took 500 ms to reach it. */
    public static Request pop(String group, String topic, int queue, int count, Filter filter) {
        return Request.of(RequestCode.POP_MESSAGE, "consumerGroup", group, "topic", topic, "queueId", queue,
            "maxMsgNums", count, "invisibleTime", NEVER_MS, "pollTime", 0, "bornTime", BORN_TIMESTAMP + NEVER_MS,
            "initMode", 0, "expType", filter.type(), "exp", filter.expression(), "order", false);
    }

    public static Request ack(String group, MessageExt popped) {
        String handle = popped.getProperty("POP_CK");
        String[] parts = ExtraInfoUtil.split(handle);
        return Request.of(RequestCode.ACK_MESSAGE, "consumerGroup", group,
            "topic", ExtraInfoUtil.getRealTopic(parts, popped.getTopic(), group),
            "queueId", ExtraInfoUtil.getQueueId(parts), "offset", ExtraInfoUtil.getQueueOffset(parts),
            "extraInfo", handle);
    }

    public static Request changeInvisibleTime(String group, MessageExt popped, long invisibleMs) {
        return ack(group, popped).withCode(RequestCode.CHANGE_MESSAGE_INVISIBLETIME).with("invisibleTime", invisibleMs);
    }

    public static Request sendBack(String group, MessageExt message, int delayLevel, Integer maxReconsumeTimes) {
        return Request.of(RequestCode.CONSUMER_SEND_MSG_BACK, "group", group, "offset", message.getCommitLogOffset(),
            "delayLevel", delayLevel, "originMsgId", Messages.id(message), "originTopic", message.getTopic(),
            "unitMode", false, "maxReconsumeTimes", maxReconsumeTimes);
    }

    public static Request maxOffset(String topic, int queue) {
        return Request.of(RequestCode.GET_MAX_OFFSET, "topic", topic, "queueId", queue);
    }

    public static Request queryOffset(String group, String topic, int queue) {
        return Request.of(RequestCode.QUERY_CONSUMER_OFFSET, "consumerGroup", group, "topic", topic, "queueId", queue);
    }

    public static Request updateOffset(String group, String topic, int queue, long offset) {
        return queryOffset(group, topic, queue).withCode(RequestCode.UPDATE_CONSUMER_OFFSET)
            .with("commitOffset", offset);
    }

    public static Request query(String topic, String key) {
        return Request.of(RequestCode.QUERY_MESSAGE, "topic", topic, "key", key, "maxNum", 64, "beginTimestamp", 0,
            "endTimestamp", Long.MAX_VALUE, "_UNIQUE_KEY_QUERY", false);
    }
}
