package ringmq.conformance.scenarios;

import java.util.List;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import org.apache.rocketmq.remoting.protocol.admin.TopicStatsTable;
import org.apache.rocketmq.remoting.protocol.statictopic.TopicConfigAndQueueMapping;
import org.apache.rocketmq.remoting.protocol.subscription.SubscriptionGroupConfig;
import ringmq.conformance.Episode;
import ringmq.conformance.remoting.Admin;
import ringmq.conformance.remoting.Messages.Filter;
import ringmq.conformance.remoting.Request;
import ringmq.conformance.remoting.Requests;

/** Topics and groups with names and settings below, at and above each limit, and a topic that is created again. */
final class AdminLimits extends Scenario {
    AdminLimits(Episode episode) {
        super(episode);
    }

    @Override
    public void run() {
        topics();
        attributes();
        groups();
        offsets();
        recreate();
    }

    private void topics() {
        for (int length : List.of(126, 127, 128)) {
            topic("name of " + length + " characters", padded("T", length));
        }
        for (String character : List.of("|", ".", "/", "题")) {
            topic("name with '" + character + "'", episode.name("T") + character);
        }
        for (int queues : List.of(0, 1, 1024)) {
            topic(queues + " queues", episode.name("T"), "readQueueNums", queues, "writeQueueNums", queues);
        }
        for (int permission : List.of(0, 7, 8, 16)) {
            topic("perm=" + permission, episode.name("T"), "perm", permission);
        }
        topic("ordered", episode.name("T"), "order", true);
        topic("unknown filter type", episode.name("T"), "topicFilterType", "OTHER");
        for (String name : List.of("", "TBW102", "rmq_sys_mine", "SCHEDULE_TOPIC_XXXX")) {
            read("update-topic: named '" + name + "'", Admin.updateTopic(name, 8).with("perm", 7));
        }
        read("delete-topic: system topic", Admin.deleteTopic("SCHEDULE_TOPIC_XXXX"));
        read("delete-topic: absent", Admin.deleteTopic(episode.name("T")));
        episode.read("route: absent topic", Admin.route(episode.name("T"))::toNamesrv);
    }

    private void attributes() {
        for (String attributes : List.of("+message.type=FIFO", "+message.type=MIXED", "+message.type=fifo",
            "+message.type=", "message.type=FIFO", "-message.type", "+unknown=1", "+reserve.time=-2",
            "+reserve.time=1,+cleanup.policy=DELETE", "+reserve.time=1,+reserve.time=2")) {
            topic("attributes " + attributes, episode.name("T"), "attributes", attributes);
        }
        for (String change : List.of("", "+message.type=DELAY", "-message.type", "-reserve.time",
            "+cleanup.policy=COMPACTION", "+queue.type=SimpleCQ")) {
            String name = episode.name("T");
            write("update-topic", Admin.updateTopic(name, 1).with("attributes", "+message.type=FIFO"));
            topic("attributes changed by '" + change + "'", name, "attributes", change);
        }
    }

    private void groups() {
        for (int length : List.of(119, 120, 121, 255, 256)) {
            group("name of " + length + " characters", padded("G", length), 16);
        }
        for (String character : List.of("|", ".", "组")) {
            group("name with '" + character + "'", episode.name("G") + character, 16);
        }
        for (int retries : List.of(-1, 0, Integer.MAX_VALUE)) {
            group("retryMaxTimes=" + retries, episode.name("G"), retries);
        }
        read("delete-group: absent", Admin.deleteGroup(episode.name("G")));
    }

    private void offsets() {
        String topic = admin.topic(2);
        String source = admin.group();
        String target = admin.group();
        fill(topic, 0, 3);
        write("update-offset", Requests.updateOffset(source, topic, 0, 2));
        write("update-offset", Requests.updateOffset(target, topic, 1, 0));
        write("clone-offsets", Admin.cloneOffsets(topic, source, target));
        read("query-offset: only the target of a clone had it",
            Requests.queryOffset(target, topic, 1).with("setZeroIfNotFound", false));

        Request reset = Admin.resetOffsets(topic, source, 0).with("queueId", 0);
        for (int offset : List.of(-2, -1, 0, 3, 4, 5)) {
            read("reset-offset: to " + offset + " of 3", reset.with("offset", offset));
        }
        read("reset-offset: queueId=2", reset.with("queueId", 2));
        read("reset-offset: absent topic", reset.with("topic", episode.name("T")));
        write("update-topic", Admin.updateTopic(topic, 3));
        read("query-offset: in an added queue",
            Requests.queryOffset(target, topic, 2).with("setZeroIfNotFound", false));
        write("delete-group", Admin.deleteGroup(source).with("cleanOffset", false));
        read("reset-offset: group deleted with its offsets kept", reset);
    }

    private void recreate() {
        String topic = admin.topic(2);
        String group = admin.group();
        fill(topic, 1, 5);
        write("update-offset", Requests.updateOffset(group, topic, 1, 3));
        write("delete-topic", Admin.deleteTopic(topic));
        read("pull: deleted topic", Requests.pull(group, topic, 1, 0, Filter.ALL));
        read("topic-stats: deleted topic",
            Request.of(RequestCode.GET_TOPIC_STATS_INFO, "topic", topic).returning(TopicStatsTable.class));
        write("update-topic", Admin.updateTopic(topic, 3));
        read("query-offset: recreated topic", Requests.queryOffset(group, topic, 1));
        fill(topic, 1, 2);
        pull("pull: recreated topic", group, topic, 1, 0);
    }

    private void topic(String label, String name, Object... fields) {
        episode.attempt(() -> {
            write("update-topic: " + label, Admin.updateTopic(name, 1).with(fields));
            read("topic-config: " + label,
                Request.of(RequestCode.GET_TOPIC_CONFIG, "topic", name).returning(TopicConfigAndQueueMapping.class));
        });
        admin.deleteAtEnd(name);
    }

    private void group(String label, String name, int retries) {
        episode.attempt(() -> {
            Request update = Admin.updateGroup(name, config -> config.setRetryMaxTimes(retries));
            if (write("update-group: " + label, update).apache().isSuccess()) {
                read("group-config: " + label, Request.of(RequestCode.GET_SUBSCRIPTIONGROUP_CONFIG, "group", name)
                    .returning(SubscriptionGroupConfig.class));
            }
        });
        episode.onBoth(Admin.deleteGroup(name)::toBroker);
    }

    private String padded(String prefix, int length) {
        String name = episode.name(prefix);
        return name + "x".repeat(length - name.length());
    }
}
