package ringmq.conformance.scenarios;

import java.util.List;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.MessageQueue;
import org.apache.rocketmq.common.message.MessageRequestMode;
import org.apache.rocketmq.common.sysflag.PullSysFlag;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import org.apache.rocketmq.remoting.protocol.body.ConsumerConnection;
import org.apache.rocketmq.remoting.protocol.body.LockBatchRequestBody;
import org.apache.rocketmq.remoting.protocol.body.LockBatchResponseBody;
import org.apache.rocketmq.remoting.protocol.body.QueryAssignmentRequestBody;
import org.apache.rocketmq.remoting.protocol.body.QueryAssignmentResponseBody;
import org.apache.rocketmq.remoting.protocol.body.SetMessageRequestModeRequestBody;
import org.apache.rocketmq.remoting.protocol.filter.FilterAPI;
import org.apache.rocketmq.remoting.protocol.header.GetConsumerListByGroupResponseBody;
import org.apache.rocketmq.remoting.protocol.heartbeat.ConsumeType;
import org.apache.rocketmq.remoting.protocol.heartbeat.ConsumerData;
import org.apache.rocketmq.remoting.protocol.heartbeat.HeartbeatData;
import org.apache.rocketmq.remoting.protocol.heartbeat.MessageModel;
import org.apache.rocketmq.remoting.protocol.heartbeat.SubscriptionData;
import ringmq.conformance.Cluster;
import ringmq.conformance.Episode;
import ringmq.conformance.Pair;
import ringmq.conformance.remoting.Messages;
import ringmq.conformance.remoting.Messages.Filter;
import ringmq.conformance.remoting.Reply;
import ringmq.conformance.remoting.Request;
import ringmq.conformance.remoting.Requests;

/** A push consumer's heartbeats, pulls by its registered subscription, long polling, locks and assignments. */
final class Clients extends Scenario {
    private static final int QUEUES = 3;

    private final String topic = admin.routedTopic(QUEUES, "NORMAL");
    private final String group = admin.group();
    private final String client = episode.name("C");
    private Filter filter = Filter.ALL;
    private long version = 1;

    Clients(Episode episode) {
        super(episode);
    }

    @Override
    public void run() {
        pollUntilSend();
        fill(topic, 1, 20);
        for (int i = 0; i < 80; i++) {
            switch (dice.below(12)) {
                case 0, 1, 2 -> heartbeat();
                case 3, 4, 5 -> pullBySubscription(dice.oneOf(-1, 0, 0, 0, 1));
                case 6 -> read("consumer-list", Request.of(RequestCode.GET_CONSUMER_LIST_BY_GROUP,
                    "consumerGroup", group).returning(GetConsumerListByGroupResponseBody.class));
                case 7 -> read("consumer-connections", Request.of(RequestCode.GET_CONSUMER_CONNECTION_LIST,
                    "consumerGroup", group).returning(ConsumerConnection.class));
                case 8, 9 -> lock();
                case 10 -> assign();
                default -> write("unregister",
                    Request.of(RequestCode.UNREGISTER_CLIENT, "clientID", client, "consumerGroup", group));
            }
        }
    }

    /** The response is the same whether the pull or the message reaches the broker first. */
    private void pollUntilSend() {
        Request poll = Requests.pull(group, topic, 0, 0, Filter.ALL).with("suspendTimeoutMillis", Requests.NEVER_MS,
            "sysFlag", PullSysFlag.buildSysFlag(false, true, true, false));
        Pair<Integer> held = episode.onBoth(side -> side.broker.send(poll, false));
        write("send", Requests.send(topic, 0, Messages.random(episode)));
        episode.write("pull: long polling", side -> new Reply(side, poll, side.broker.response(held.of(side))));
    }

    private void pullBySubscription(int versionsAhead) {
        read(versionsAhead > 0 ? "pull: newer " + filter.type() + " subscription" : "pull: by subscription",
            Requests.pull(group, topic, 1, dice.below(21), filter)
                .with("sysFlag", 0, "subscription", null, "subVersion", version + versionsAhead));
    }

    private void heartbeat() {
        filter = randomFilter();
        ConsumerData consumer = new ConsumerData();
        consumer.setGroupName(group);
        consumer.setConsumeType(ConsumeType.CONSUME_PASSIVELY);
        consumer.setMessageModel(MessageModel.CLUSTERING);
        consumer.setConsumeFromWhere(dice.oneOf(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET,
            ConsumeFromWhere.CONSUME_FROM_LAST_OFFSET));
        consumer.getSubscriptionDataSet().add(subscription(++version));
        HeartbeatData heartbeat = new HeartbeatData();
        heartbeat.setClientID(client);
        heartbeat.getConsumerDataSet().add(consumer);
        write("heartbeat", Request.of(RequestCode.HEART_BEAT).withJson(heartbeat));
    }

    private SubscriptionData subscription(long subVersion) {
        try {
            SubscriptionData subscription = FilterAPI.build(topic, filter.expression(), filter.type());
            subscription.setSubVersion(subVersion);
            return subscription;
        } catch (Exception failure) {
            throw new IllegalArgumentException("invalid filter " + filter, failure);
        }
    }

    /** Every lock is released at once, so that none can expire between the steps on a slow machine. */
    private void lock() {
        List<Request> locks = List.of(lockRequest(client), lockRequest("rival"), lockRequest(client));
        locks.forEach(lock -> write("lock-queues", lock));
        locks.forEach(lock -> write("unlock-queues", lock.withCode(RequestCode.UNLOCK_BATCH_MQ)));
    }

    private Request lockRequest(String owner) {
        LockBatchRequestBody body = new LockBatchRequestBody();
        body.setConsumerGroup(group);
        body.setClientId(owner);
        for (int i = dice.below(3); i >= 0; i--) {
            body.getMqSet().add(new MessageQueue(topic, Cluster.BROKER_NAME, dice.below(QUEUES + 1)));
        }
        return Request.of(RequestCode.LOCK_BATCH_MQ).withJson(body).returning(LockBatchResponseBody.class);
    }

    private void assign() {
        SetMessageRequestModeRequestBody mode = new SetMessageRequestModeRequestBody();
        mode.setTopic(topic);
        mode.setConsumerGroup(group);
        mode.setMode(dice.oneOf(MessageRequestMode.values()));
        mode.setPopShareQueueNum(dice.between(-1, 2));
        write("set-request-mode", Request.of(RequestCode.SET_MESSAGE_REQUEST_MODE).withJson(mode));
        QueryAssignmentRequestBody query = new QueryAssignmentRequestBody();
        query.setTopic(topic);
        query.setConsumerGroup(group);
        query.setClientId(client);
        query.setStrategyName(dice.oneOf("AVG", "AVG_BY_CIRCLE"));
        query.setMessageModel(dice.oneOf(MessageModel.CLUSTERING, MessageModel.BROADCASTING));
        read("query-assignment",
            Request.of(RequestCode.QUERY_ASSIGNMENT).withJson(query).returning(QueryAssignmentResponseBody.class));
    }
}
