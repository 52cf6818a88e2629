package ringmq.conformance.scenarios;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.Comparator;
import java.util.List;
import java.util.stream.Stream;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.sysflag.PullSysFlag;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import org.apache.rocketmq.remoting.protocol.admin.ConsumeStats;
import org.apache.rocketmq.remoting.protocol.admin.TopicStatsTable;
import org.apache.rocketmq.remoting.protocol.body.GroupList;
import org.apache.rocketmq.remoting.protocol.body.TopicList;
import org.apache.rocketmq.remoting.protocol.statictopic.TopicConfigAndQueueMapping;
import org.apache.rocketmq.remoting.protocol.subscription.SubscriptionGroupConfig;
import ringmq.conformance.Episode;
import ringmq.conformance.Pair;
import ringmq.conformance.remoting.Admin;
import ringmq.conformance.remoting.Messages;
import ringmq.conformance.remoting.Reply;
import ringmq.conformance.remoting.Request;
import ringmq.conformance.remoting.Requests;

/** Sends, pulls, offsets and queries on one topic, while an operator changes the topic and its groups. */
final class Pulls extends Scenario {
    private static final int QUEUES = 4;
    private static final int LEAST_QUEUES = 2;
    private static final long YEAR_2100 = 4_102_444_800_000L;

    private final String topic = admin.topic(QUEUES);
    private final List<String> groups = List.of(admin.group(), admin.group());
    private final long[] lengths = new long[QUEUES];
    private final List<Pair<MessageExt>> pulled = new ArrayList<>();
    /** The groups that were deleted with their offsets kept, and then created again. */
    private final List<String> recreated = new ArrayList<>();
    private boolean isIndexed = true;
    private int inspections;

    Pulls(Episode episode) {
        super(episode);
    }

    @Override
    public void run() {
        for (int i = 0; i < 400; i++) {
            int choice = dice.below(20);
            int queue = dice.below(QUEUES);
            String group = dice.pick(groups);
            if (choice < 6) {
                send(queue);
                continue;
            }
            if (!isIndexed) {
                admin.awaitIndexes();
                isIndexed = true;
            }
            switch (choice) {
                case 6, 7, 8, 9, 10, 11 -> pull(group, queue);
                case 12, 13, 14 -> useOffsets(group, queue);
                case 15, 16 -> query();
                case 17, 18 -> inspect(group, queue);
                default -> administer(group);
            }
        }
    }

    private void send(int queue) {
        Message message = Messages.random(episode);
        Request single = Requests.send(topic, queue, message);
        switch (dice.below(8)) {
            case 0 -> store("send: long header", queue, 1, single);
            case 1 -> {
                List<Message> batch =
                    Stream.generate(() -> Messages.random(episode)).limit(dice.between(1, 5)).toList();
                Request request = Requests.batch(topic, queue, Messages.plain(episode), batch);
                store("send-batch", queue, batch.size(), Requests.compact(request));
            }
            case 2 -> {
                // The permissions are restored first, because no response reports a rejection.
                write("update-topic", Admin.updateTopic(topic, QUEUES));
                episode.onBoth(side -> side.broker.send(Requests.compact(single), true));
                long length = ++lengths[queue];
                episode.write("send-one-way", side -> Episode.await(() -> Requests.maxOffset(topic, queue)
                    .toBroker(side), reply -> reply.number("offset") >= length));
                isIndexed = false;
            }
            case 3 -> store("send-ordered", queue, 1,
                Requests.compact(Requests.send(topic, queue, Messages.with(message, "__SHARDINGKEY", "s" + queue))));
            // The broker stores a compressed body as it is.
            case 4 -> store("send: compressed", queue, 1, Requests.compact(single.with("sysFlag", 0x301)));
            default -> store("send", queue, 1, Requests.compact(single));
        }
    }

    private void store(String operation, int queue, int count, Request request) {
        lengths[queue] += write(operation, request).apache().isSuccess() ? count : 0;
        isIndexed = false;
    }

    private void pull(String group, int queue) {
        long offset = nearbyOffset(queue);
        Request plain = Requests.pull(group, topic, queue, offset, randomFilter())
            .with("maxMsgNums", dice.oneOf(1, 2, 5, 31, 32));
        Request request = plain;
        boolean commits = dice.oneIn(4);
        if (commits) {
            request = request.with("sysFlag", PullSysFlag.buildSysFlag(true, false, true, false),
                "commitOffset", dice.between(0, (int) lengths[queue]));
        }
        boolean isLite = dice.oneIn(6);
        String operation = offset > lengths[queue] ? "pull: beyond the end" : "pull";
        Pair<Reply> replies = write(operation, isLite ? request.withCode(RequestCode.LITE_PULL_MESSAGE) : request);
        pulled.addAll(replies.zip(Reply::messages));
        if ("OFFSET_RESET".equals(replies.apache().remark())) {
            if (!commits) {
                write("update-offset", Requests.updateOffset(group, topic, queue, offset));
            }
            read("query-offset: after a commit that crossed a reset", Requests.queryOffset(group, topic, queue));
            // The brokers treat commits alike again once the group has followed the reset.
            write("pull", plain.with("queueOffset", replies.apache().number("nextBeginOffset")));
            write("update-offset", Requests.updateOffset(group, topic, queue, 0));
        } else if (offset > lengths[queue]) {
            // The pull offset in the group's progress is the next offset, which differs until the next pull.
            write("pull", plain.with("queueOffset", lengths[queue]));
        }
    }

    private void useOffsets(String group, int queue) {
        Request reset = Admin.resetOffsets(topic, group, dice.oneOf(0L, -1L, YEAR_2100));
        switch (dice.below(10)) {
            case 0, 1, 2 -> write("update-offset", Requests.updateOffset(group, topic, queue, nearbyOffset(queue)));
            case 3 -> write("reset-offset: by time", reset);
            case 4 -> write("reset-offset: of one queue", resetOne(reset, dice.below(LEAST_QUEUES)));
            default -> read(lengths[queue] == 0 ? "query-offset: of an empty queue" : "query-offset",
                Requests.queryOffset(group, topic, queue).with("setZeroIfNotFound", dice.oneOf(null, true, false)));
        }
    }

    private Request resetOne(Request reset, int queue) {
        long offset = nearbyOffset(queue);
        // At the end plus one, the brokers differ on purpose, and so would all later steps. A fixed episode covers it.
        return reset.with("queueId", queue, "offset", offset == lengths[queue] + 1 ? offset + 1 : offset);
    }

    private void query() {
        if (pulled.isEmpty()) {
            return;
        }
        Pair<MessageExt> message = dice.pick(pulled);
        if (dice.oneIn(3)) {
            episode.read("view-message", side -> Request.of(RequestCode.VIEW_MESSAGE_BY_ID, "topic", topic,
                "offset", message.of(side).getCommitLogOffset()).toBroker(side));
            return;
        }
        boolean byId = dice.oneIn(2);
        Request request = byId
            ? Requests.query(topic, Messages.id(message.apache())).with("_UNIQUE_KEY_QUERY", true)
            : Requests.query(topic, dice.oneIn(8) ? "absent" : dice.pick(Messages.KEYS));
        // Shards have no common order.
        episode.read(byId ? "query-by-id" : "query-by-key",
            side -> request.toBroker(side).sorted(Comparator.comparing(Messages::id)));
    }

    private void inspect(String group, int queue) {
        Request bound = Requests.maxOffset(topic, queue);
        // In turn, so that even one episode has every kind.
        switch (inspections++ % 9) {
            case 0 -> read("max-offset", bound);
            case 1 -> read("min-offset", bound.withCode(RequestCode.GET_MIN_OFFSET));
            case 2 -> read("search-offset", bound.withCode(RequestCode.SEARCH_OFFSET_BY_TIMESTAMP)
                .with("timestamp", dice.oneOf(0L, YEAR_2100), "boundaryType", dice.oneOf(null, "LOWER", "UPPER")));
            case 3 -> read("earliest-time", bound.withCode(RequestCode.GET_EARLIEST_MSG_STORETIME));
            case 4 -> episode.read("topic-stats", side -> Request.of(RequestCode.GET_TOPIC_STATS_INFO, "topic", topic)
                .returning(TopicStatsTable.class).toBroker(side).ignoring("body.topicPutTps"));
            case 5 -> episode.read(recreated.contains(group) ? "consume-stats: recreated group" : "consume-stats",
                side -> Request.of(RequestCode.GET_CONSUME_STATS, "topic", topic, "consumerGroup", group)
                    .returning(ConsumeStats.class).toBroker(side).ignoring("body.consumeTps"));
            case 6 -> read("topic-config", Request.of(RequestCode.GET_TOPIC_CONFIG, "topic", topic)
                .returning(TopicConfigAndQueueMapping.class));
            case 7 -> read("group-config", Request.of(RequestCode.GET_SUBSCRIPTIONGROUP_CONFIG, "group", group)
                .returning(SubscriptionGroupConfig.class));
            default -> {
                read("groups-of-topic",
                    Request.of(RequestCode.QUERY_TOPIC_CONSUME_BY_WHO, "topic", topic).returning(GroupList.class));
                read("topics-of-group",
                    Request.of(RequestCode.QUERY_TOPICS_BY_CONSUMER, "group", group).returning(TopicList.class));
            }
        }
    }

    private void administer(String group) {
        switch (dice.below(8)) {
            case 0, 1 -> write("update-topic", Admin.updateTopic(topic, QUEUES).with("perm", dice.oneOf(2, 4, 6),
                "readQueueNums", queueCount(), "writeQueueNums", queueCount()));
            case 2, 3 -> {
                boolean isEnabled = !dice.oneIn(3);
                write("update-group", Admin.updateGroup(group, config -> config.setConsumeEnable(isEnabled)));
            }
            case 4 -> write("forbid-group", Request.of(RequestCode.UPDATE_AND_GET_GROUP_FORBIDDEN, "group", group,
                "topic", topic, "readable", dice.oneOf(null, true, true, false)));
            case 5 -> {
                boolean cleansOffsets = dice.oneIn(2);
                write("delete-group", Admin.deleteGroup(group).with("cleanOffset", cleansOffsets));
                if (!cleansOffsets) {
                    recreated.add(group);
                    write("update-group", Admin.updateGroup(group, config -> {}));
                }
            }
            case 6 -> {
                String copy = admin.group();
                write("clone-offsets", Admin.cloneOffsets(topic, group, copy));
                read("query-offset: cloned",
                    Requests.queryOffset(copy, topic, dice.below(QUEUES)).with("setZeroIfNotFound", false));
            }
            default -> write("update-topic", Admin.updateTopic(topic, QUEUES));
        }
    }

    /** No empty queue is removed, because only RingMQ would give the groups an offset when it is added again. */
    private int queueCount() {
        return Arrays.stream(lengths).allMatch(length -> length > 0) ? dice.between(LEAST_QUEUES, QUEUES) : QUEUES;
    }

    /** An offset in the queue, at its end, or just beyond it. */
    private long nearbyOffset(int queue) {
        return dice.oneIn(4) ? lengths[queue] + dice.below(3) : dice.between(0, (int) lengths[queue]);
    }
}
