package ringmq.interop;

import static ringmq.interop.World.bytes;
import static ringmq.interop.World.sent;
import static ringmq.interop.World.text;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import org.apache.rocketmq.client.consumer.PopStatus;
import org.apache.rocketmq.client.consumer.PullResult;
import org.apache.rocketmq.client.exception.MQBrokerException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageAccessor;
import org.apache.rocketmq.common.message.MessageExt;

/** Special topic types: LMQs, priority topics, compacted topics and BatchCQ topics. */
final class Kinds {
    private Kinds() {
    }

    static List<Scenario> scenarios() {
        return List.of(
            Scenario.of("kind_light_queues", Kinds::lightQueues),
            Scenario.of("kind_priority", Kinds::priority),
            Scenario.of("kind_compacted", Kinds::compacted),
            Scenario.of("kind_batch_queue", Kinds::batchQueue));
    }

    private static String topicWith(World w, int queues, String attribute, String value) throws Exception {
        TopicConfig config = new TopicConfig(w.name(""), queues, queues, 6);
        config.setAttributes(Map.of(attribute, value));
        w.cluster.admin.createAndUpdateTopicConfig(w.brokerAddr(), config);
        w.awaitRoute(config.getTopicName());
        return config.getTopicName();
    }

    private static void lightQueues(World w) throws Exception {
        Properties allow = new Properties();
        allow.setProperty("enableLmq", "true");
        allow.setProperty("enableMultiDispatch", "true");
        w.cluster.admin.updateBrokerConfig(w.brokerAddr(), allow);
        String topic = w.topic(2);
        DefaultMQProducer producer = w.producer();
        List<String> names = List.of("%LMQ%" + w.name("a"), "%LMQ%" + w.name("b"));
        for (int i = 0; i < 20; i++) {
            Message message = new Message(topic, "tag", "key" + i, bytes("m" + i));
            MessageAccessor.putProperty(message, "INNER_MULTI_DISPATCH", i % 2 == 0 ? names.get(0) : String.join(",", names));
            sent(producer.send(message));
        }
        Check.equal(20, w.readAll(topic, 20).size(), "messages in the topic");
        for (int which = 0; which < 2; which++) {
            List<String> got = new ArrayList<>();
            PullResult result = w.cluster.reader.pull(w.queue(names.get(which), 0), "*", 0, 32, 10_000);
            for (MessageExt message : result.getMsgFoundList()) {
                got.add(text(message));
                Check.equal("tag", message.getTags(), "tag");
            }
            Check.equal(which == 0 ? 20 : 10, got.size(), "messages in " + names.get(which));
            Check.equal((long) got.size(), w.cluster.reader.maxOffset(w.queue(names.get(which), 0)), "its end");
            Check.equal(which == 0 ? "m0" : "m1", got.get(0), "the first, as sent");
        }
    }

    private static void priority(World w) throws Exception {
        String topic = topicWith(w, 4, "+message.type", "PRIORITY");
        String group = w.name("g");
        DefaultMQProducer producer = w.producer();
        for (int priority : List.of(1, 3, 0, 2)) {
            Message message = new Message(topic, bytes("p" + priority));
            message.setPriority(priority);
            Check.equal(priority, sent(producer.send(message)).getMessageQueue().getQueueId(), "queue");
        }
        List<String> got = new ArrayList<>();
        for (int i = 0; i < 4; i++) {
            var popped = Popping.pop(w, group, topic, 1, 60_000, 5_000, null);
            Check.equal(PopStatus.FOUND, popped.getPopStatus(), "pop status");
            got.add(text(popped.getMsgFoundList().get(0)));
        }
        Check.equal(List.of("p3", "p2", "p1", "p0"), got, "the most urgent first");
    }

    private static void batchQueue(World w) throws Exception {
        String topic = topicWith(w, 1, "+queue.type", "BatchCQ");
        DefaultMQProducer producer = w.producer();
        List<String> bodies = World.numbered("m", 4);
        sent(producer.send(bodies.subList(0, 3).stream().map(body -> new Message(topic, bytes(body))).toList()));
        Check.equal(3L, sent(producer.send(new Message(topic, bytes("m3")))).getQueueOffset(), "the offset after the batch");
        Check.equal(bodies, w.readAll(topic, 4).stream().map(World::text).toList(), "messages");
    }

    private static void compacted(World w) throws Exception {
        String topic = topicWith(w, 1, "+cleanup.policy", "COMPACTION");
        DefaultMQProducer producer = w.producer();
        MQBrokerException refused =
            Check.refused(MQBrokerException.class, "a message without a key", () -> producer.send(new Message(topic, bytes("whose?"))));
        Check.equal(13, refused.getResponseCode(), "MESSAGE_ILLEGAL");
        for (int i = 0; i < 6; i++) {
            sent(producer.send(new Message(topic, "tag", "key" + i % 2, bytes("v" + i))));
        }
        List<MessageExt> got = w.readAll(topic, 6);
        Check.equal("v5", text(got.get(5)), "the newest");
    }
}
