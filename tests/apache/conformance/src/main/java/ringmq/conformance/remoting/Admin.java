package ringmq.conformance.remoting;

import java.util.function.Consumer;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import org.apache.rocketmq.remoting.protocol.body.ResetOffsetBody;
import org.apache.rocketmq.remoting.protocol.route.TopicRouteData;
import org.apache.rocketmq.remoting.protocol.subscription.SubscriptionGroupConfig;
import ringmq.conformance.Episode;
import ringmq.conformance.Side;

/** Creates an episode's topics and groups, and removes them at its end. */
public record Admin(Episode episode) {
    private static final String BARRIER_TOPIC = "conformance-barrier";

    public static Request updateTopic(String topic, int queues) {
        return Request.of(RequestCode.UPDATE_AND_CREATE_TOPIC, "topic", topic, "defaultTopic", "TBW102",
            "readQueueNums", queues, "writeQueueNums", queues, "perm", 6, "topicFilterType", "SINGLE_TAG",
            "topicSysFlag", 0, "order", false, "attributes", "");
    }

    public static Request deleteTopic(String topic) {
        return Request.of(RequestCode.DELETE_TOPIC_IN_BROKER, "topic", topic);
    }

    public static Request updateGroup(String group, Consumer<SubscriptionGroupConfig> settings) {
        SubscriptionGroupConfig config = new SubscriptionGroupConfig();
        config.setGroupName(group);
        settings.accept(config);
        return Request.of(RequestCode.UPDATE_AND_CREATE_SUBSCRIPTIONGROUP).withJson(config);
    }

    public static Request deleteGroup(String group) {
        return Request.of(RequestCode.DELETE_SUBSCRIPTIONGROUP, "groupName", group, "cleanOffset", true);
    }

    /** Resets every queue to a time, where -1 means the end. */
    public static Request resetOffsets(String topic, String group, long timeMs) {
        return Request.of(RequestCode.INVOKE_BROKER_TO_RESET_OFFSET, "topic", topic, "group", group, "isForce", true,
            "queueId", -1, "timestamp", timeMs).returning(ResetOffsetBody.class);
    }

    public static Request cloneOffsets(String topic, String from, String to) {
        return Request.of(RequestCode.CLONE_GROUP_OFFSET, "srcGroup", from, "destGroup", to, "topic", topic,
            "offline", true);
    }

    public static Request route(String topic) {
        return Request.of(RequestCode.GET_ROUTEINFO_BY_TOPIC, "topic", topic).returning(TopicRouteData.class);
    }

    public String topic(int queues) {
        return create(queues, "");
    }

    /** Creates a topic for one message type, or for none if that is null, and waits until a proxy can find it. */
    public String routedTopic(int queues, String messageType) {
        String topic = create(queues, messageType == null ? "" : "+message.type=" + messageType);
        episode.read("route", side -> Episode.await(() -> route(topic).toNamesrv(side), Reply::isSuccess));
        return topic;
    }

    public String group() {
        return group(config -> {});
    }

    public String group(Consumer<SubscriptionGroupConfig> settings) {
        String group = episode.name("G");
        episode.atEnd(() -> episode.onBoth(deleteGroup(group)::toBroker));
        deleteAtEnd("%RETRY%" + group);
        deleteAtEnd("%DLQ%" + group);
        episode.write("update-group", updateGroup(group, settings)::toBroker);
        return group;
    }

    /** Apache rewrites its whole table of topics at each change, so a long run must keep that table small. */
    public void deleteAtEnd(String topic) {
        episode.atEnd(() -> episode.onBoth(side -> {
            Request config = Request.of(RequestCode.GET_TOPIC_CONFIG, "topic", topic);
            return config.toBroker(side).isSuccess() ? deleteTopic(topic).toBroker(side) : null;
        }));
    }

    /**
     * Waits until Apache has indexed every message that it has acknowledged. One thread indexes its commitlog in order,
     * so this is the case when a further message has reached its queue. RingMQ gets no such help.
     */
    public void awaitIndexes() {
        Side apache = episode.sides.apache();
        Reply sent = Requests.send(BARRIER_TOPIC, 0, new Message(BARRIER_TOPIC, new byte[1])).toBroker(apache);
        awaitLength(apache, BARRIER_TOPIC, 0, sent.number("queueOffset") + 1);
    }

    /** Waits until a queue has reached a length on both clusters, and compares the lengths. */
    public void awaitLength(String topic, int queue, long length) {
        episode.write("max-offset: awaited", side -> awaitLength(side, topic, queue, length));
    }

    private static Reply awaitLength(Side side, String topic, int queue, long length) {
        Request request = Requests.maxOffset(topic, queue);
        Reply last = Episode.await(() -> request.toBroker(side), reply -> hasLength(reply, length));
        if (side.isApache() && !hasLength(last, length)) {
            throw new IllegalStateException("the scenario expects " + length + " messages, but Apache responds to "
                + request + " with " + last.observation());
        }
        return last;
    }

    private static boolean hasLength(Reply reply, long length) {
        return reply.isSuccess() && reply.number("offset") >= length;
    }

    private String create(int queues, String attributes) {
        String topic = episode.name("T");
        deleteAtEnd(topic);
        episode.write("update-topic", updateTopic(topic, queues).with("attributes", attributes)::toBroker);
        return topic;
    }
}
