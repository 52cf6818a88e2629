package ringmq.migration;

import static ringmq.migration.Connection.request;

import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageDecoder;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.sysflag.MessageSysFlag;
import org.apache.rocketmq.common.sysflag.PullSysFlag;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.remoting.protocol.RemotingSerializable;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import org.apache.rocketmq.remoting.protocol.ResponseCode;
import org.apache.rocketmq.remoting.protocol.subscription.SubscriptionGroupConfig;

/** The requests that several kinds of state need. */
public record Broker(Connection connection) {
    public static final String NAME = "broker-a";
    private static final String BARRIER = "barrier";

    /** The messages from an offset to the end of a queue, and the offset after them. */
    public record Pulled(List<MessageExt> messages, long next) {}

    public static long number(RemotingCommand response, String field) {
        return Long.parseLong(response.getExtFields().get(field));
    }

    public static List<MessageExt> messages(RemotingCommand response) {
        byte[] body = response.getBody();
        return body == null ? List.of() : MessageDecoder.decodes(ByteBuffer.wrap(body));
    }

    public static RemotingCommand sendRequest(Message message, int queue) {
        boolean isHalf = message.getProperty("TRAN_MSG") != null;
        return request(RequestCode.SEND_MESSAGE, message.getBody(),
            "producerGroup", isHalf ? message.getProperty("PGROUP") : "producers", "topic", message.getTopic(),
            "defaultTopic", "TBW102", "defaultTopicQueueNums", 4, "queueId", queue,
            "sysFlag", isHalf ? MessageSysFlag.TRANSACTION_PREPARED_TYPE : 0,
            "bornTimestamp", System.currentTimeMillis(), "flag", message.getFlag(),
            "properties", MessageDecoder.messageProperties2String(message.getProperties()),
            "reconsumeTimes", 0, "unitMode", false, "batch", false);
    }

    public RemotingCommand call(int code, byte[] body, Object... fields) {
        return connection.call(request(code, body, fields));
    }

    public RemotingCommand send(Message message, int queue) {
        return connection.call(sendRequest(message, queue));
    }

    public void createTopic(String topic, int queues, String attributes) {
        connection.call(topicRequest(RequestCode.UPDATE_AND_CREATE_TOPIC, topic, queues, attributes));
    }

    public static RemotingCommand topicRequest(int code, String topic, int queues, String attributes) {
        return request(code, null, "topic", topic, "defaultTopic", "TBW102", "readQueueNums", queues,
            "writeQueueNums", queues, "perm", 6, "topicFilterType", "SINGLE_TAG", "topicSysFlag", 0, "order", false,
            "attributes", attributes);
    }

    public void createGroup(String group) {
        SubscriptionGroupConfig config = new SubscriptionGroupConfig();
        config.setGroupName(group);
        config.setRetryMaxTimes(7);
        call(RequestCode.UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, RemotingSerializable.encode(config));
    }

    public Pulled pull(String group, String topic, int queue, long offset) {
        List<MessageExt> messages = new ArrayList<>();
        while (true) {
            RemotingCommand response = connection.call(request(RequestCode.PULL_MESSAGE, null, "consumerGroup", group,
                    "topic", topic, "queueId", queue, "queueOffset", offset, "maxMsgNums", 32,
                    "sysFlag", PullSysFlag.buildSysFlag(false, false, true, false), "commitOffset", 0,
                    "suspendTimeoutMillis", 0, "subscription", "*", "subVersion", 0, "expressionType", "TAG"),
                ResponseCode.PULL_NOT_FOUND, ResponseCode.PULL_RETRY_IMMEDIATELY, ResponseCode.PULL_OFFSET_MOVED);
            // A static topic returns physical offsets and their distance from the logical ones.
            long delta = Long.parseLong(response.getExtFields().getOrDefault("offsetDelta", "0"));
            for (MessageExt message : messages(response)) {
                message.setQueueOffset(message.getQueueOffset() + delta);
                messages.add(message);
            }
            long next = number(response, "nextBeginOffset");
            if (next == offset || response.getCode() == ResponseCode.PULL_NOT_FOUND) {
                return new Pulled(messages, offset);
            }
            offset = next;
        }
    }

    /** The committed offset, or -1. */
    public long offset(String group, String topic, int queue) {
        RemotingCommand response = connection.call(request(RequestCode.QUERY_CONSUMER_OFFSET, null,
            "consumerGroup", group, "topic", topic, "queueId", queue), ResponseCode.QUERY_NOT_FOUND);
        return response.getCode() == ResponseCode.SUCCESS ? number(response, "offset") : -1;
    }

    public void commit(String group, String topic, int queue, long offset) {
        call(RequestCode.UPDATE_CONSUMER_OFFSET, null, "consumerGroup", group, "topic", topic, "queueId", queue,
            "commitOffset", offset);
    }

    public long minOffset(String topic, int queue) {
        return number(call(RequestCode.GET_MIN_OFFSET, null, "topic", topic, "queueId", queue), "offset");
    }

    public long maxOffset(String topic, int queue) {
        return number(call(RequestCode.GET_MAX_OFFSET, null, "topic", topic, "queueId", queue), "offset");
    }

    /** Waits until the broker accepts writes. With DLedger or a controller, it first has to be elected. */
    void awaitMaster() {
        Await.until("the broker to become master", () -> connection.attempt(barrier()).getCode() == 0);
    }

    /** Apache indexes its commitlog in order, so earlier messages are readable once a further one is. */
    public long awaitIndexes() {
        long length = number(connection.call(barrier()), "queueOffset") + 1;
        Await.until("the consume queues", () -> maxOffset(BARRIER, 0) >= length);
        return length;
    }

    /** Waits until a slave has the messages and consumer offsets that this broker has now. */
    void awaitCopy(Broker slave) {
        createGroup(BARRIER);
        long length = awaitIndexes();
        commit(BARRIER, BARRIER, 0, length);
        Await.until("the slave to catch up", () -> {
            RemotingCommand response = slave.connection.attempt(request(RequestCode.QUERY_CONSUMER_OFFSET, null,
                "consumerGroup", BARRIER, "topic", BARRIER, "queueId", 0));
            return response.getCode() == ResponseCode.SUCCESS && number(response, "offset") == length
                && slave.maxOffset(BARRIER, 0) >= length;
        });
    }

    private static RemotingCommand barrier() {
        return sendRequest(new Message(BARRIER, new byte[1]), 0);
    }
}
