package ringmq.interop;

import static ringmq.interop.World.awaitExactly;
import static ringmq.interop.World.bytes;
import static ringmq.interop.World.sent;
import static ringmq.interop.World.texts;

import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.rocketmq.client.consumer.DefaultLitePullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.MessageSelector;
import org.apache.rocketmq.client.consumer.PullResult;
import org.apache.rocketmq.client.consumer.PullStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.impl.factory.MQClientInstance;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;

/** SQL92 filters: the broker needs enablePropertyFilter=true. */
final class Filtering {
    private Filtering() {
    }

    static List<Scenario> scenarios() {
        return List.of(
            Scenario.of("sql_push", Filtering::push),
            Scenario.alone("sql_push_wakes", Filtering::pushWakes),
            Scenario.of("sql_push_retry", Filtering::pushRetry),
            Scenario.of("sql_lite_pull", Filtering::litePull),
            Scenario.of("sql_pull", Filtering::pull),
            Scenario.of("sql_wrong_expression", Filtering::wrongExpression));
    }

    /** Bodies and the property {@code amount} are 0, 1, ...; every third has a tag. */
    private static void sendAmounts(DefaultMQProducer producer, String topic, int count) throws Exception {
        for (int i = 0; i < count; i++) {
            Message message = new Message(topic, i % 3 == 0 ? "third" : "", bytes("" + i));
            message.putUserProperty("amount", "" + i);
            message.putUserProperty("city", i % 2 == 0 ? "K\u00f6ln" : "it's far");
            sent(producer.send(message));
        }
    }

    private static void push(World w) throws Exception {
        String topic = w.topic(2);
        DefaultMQProducer producer = w.producer();
        sendAmounts(producer, topic, 40);
        Collection<MessageExt> got = World.concurrentList();
        DefaultMQPushConsumer consumer = w.pushConsumer(w.name("g"), got);
        consumer.subscribe(topic, MessageSelector.bySql("amount BETWEEN 10 AND 19 AND (city = 'it''s far' OR TAGS = 'third')"));
        consumer.start();
        awaitExactly(got, List.of("11", "12", "13", "15", "17", "18", "19"), "amounts from 10 to 19");
        got.clear();
        consumer.subscribe(topic, MessageSelector.bySql("city STARTSWITH 'K\u00f6' AND amount < 5"));
        // Until the broker has the new expression, the old one can skip new messages.
        World.sendHeartbeat(consumer);
        sendAmounts(producer, topic, 10);
        awaitExactly(got, List.of("0", "2", "4"), "after a change of the expression");
    }

    private static void pushWakes(World w) throws Exception {
        String topic = w.topic(1);
        List<Long> latencies = new ArrayList<>();
        Collection<MessageExt> got = World.concurrentList();
        DefaultMQPushConsumer consumer = w.pushConsumer(w.name("g"), got);
        consumer.subscribe(topic, MessageSelector.bySql("amount = 9"));
        consumer.start();
        DefaultMQProducer producer = w.producer();
        sendAmounts(producer, topic, 10);
        Check.eventually(10_000, () -> "the first one", () -> got.size() == 1);
        for (int i = 2; i <= 11; i++) {
            int count = i;
            sendAmounts(producer, topic, 9);
            Thread.sleep(20);
            long start = System.nanoTime();
            Message wanted = new Message(topic, bytes("9"));
            wanted.putUserProperty("amount", "9");
            sent(producer.send(wanted));
            Check.eventually(10_000, () -> count + " messages, got " + got.size(), () -> got.size() == count);
            latencies.add((System.nanoTime() - start) / 1_000_000);
        }
        Check.prompt(latencies);
    }

    private static void pushRetry(World w) throws Exception {
        String topic = w.topic(1);
        String group = w.name("g");
        w.knownGroup(group, topic);
        Set<String> seen = ConcurrentHashMap.newKeySet();
        Collection<MessageExt> again = World.concurrentList();
        DefaultMQPushConsumer consumer = w.pushConsumer(group, World.concurrentList());
        consumer.subscribe(topic, MessageSelector.bySql("amount > 7"));
        consumer.setMessageListener((MessageListenerConcurrently) (messages, context) -> {
            context.setDelayLevelWhenNextConsume(1);
            if (seen.add(World.text(messages.get(0)))) {
                return ConsumeConcurrentlyStatus.RECONSUME_LATER;
            }
            again.addAll(messages);
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        sendAmounts(w.producer(), topic, 10);
        awaitExactly(again, List.of("8", "9"), "tried again");
    }

    private static void litePull(World w) throws Exception {
        String topic = w.topic(2);
        sendAmounts(w.producer(), topic, 40);
        DefaultLitePullConsumer consumer = w.litePullConsumer(w.name("g"));
        consumer.subscribe(topic, MessageSelector.bySql("amount >= 38 OR amount IN ('1', '2')"));
        consumer.start();
        List<MessageExt> got = new ArrayList<>();
        Check.eventually(20_000, () -> "4 messages, got " + got.size(), () -> got.addAll(consumer.poll(100)) && got.size() >= 4);
        got.addAll(consumer.poll(300));
        Check.equal(List.of("1", "2", "38", "39"), texts(got), "messages");
    }

    private static void pull(World w) throws Exception {
        String topic = w.topic(1);
        sendAmounts(w.producer(), topic, 30);
        DefaultMQPullConsumer consumer = w.pullConsumer(w.name("g"));
        MessageQueue queue = w.queue(topic, 0);
        // The client learns from a heartbeat response that the broker supports these filters. It sends no heartbeat
        // until it knows a broker, and it does not report one that has timed out.
        MQClientInstance client = consumer.getDefaultMQPullConsumerImpl().getRebalanceImpl().getmQClientFactory();
        Check.eventually(10_000, () -> "a heartbeat response", () -> {
            client.updateTopicRouteInfoFromNameServer(topic);
            client.sendHeartbeatToAllBrokerWithLock();
            var broker = client.findBrokerAddressInSubscribe(queue.getBrokerName(), 0, true);
            return broker != null && broker.getBrokerVersion() > 0;
        });
        PullResult found = consumer.pull(queue, MessageSelector.bySql("amount > 25 AND missing IS NULL"), 0, 32);
        Check.equal(List.of("26", "27", "28", "29"), texts(found.getMsgFoundList()), "above 25");
        Check.equal(30L, found.getNextBeginOffset(), "next offset");
        PullResult none = consumer.pull(queue, MessageSelector.bySql("missing <> 'x'"), 0, 32);
        Check.equal(PullStatus.NO_MATCHED_MSG, none.getPullStatus(), "a property that is not there is not unequal either");
    }

    private static void wrongExpression(World w) throws Exception {
        String topic = w.topic(1);
        DefaultMQPushConsumer consumer = w.pushConsumer(w.name("g"), World.concurrentList());
        consumer.subscribe(topic, MessageSelector.bySql("amount > AND 1"));
        MQClientException refusal = Check.refused(MQClientException.class, "a wrong expression", () -> {
            consumer.start();
            return null;
        });
        Check.equal(23, refusal.getResponseCode(), "code of " + refusal);
    }
}
