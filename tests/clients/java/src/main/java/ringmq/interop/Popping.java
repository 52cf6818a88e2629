package ringmq.interop;

import static ringmq.interop.World.bytes;
import static ringmq.interop.World.text;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.TimeUnit;
import org.apache.rocketmq.client.consumer.AckCallback;
import org.apache.rocketmq.client.consumer.AckResult;
import org.apache.rocketmq.client.consumer.AckStatus;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.PopCallback;
import org.apache.rocketmq.client.consumer.PopResult;
import org.apache.rocketmq.client.consumer.PopStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.impl.MQClientAPIImpl;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageConst;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageRequestMode;
import org.apache.rocketmq.remoting.protocol.admin.ConsumeStats;
import org.apache.rocketmq.remoting.protocol.header.AckMessageRequestHeader;
import org.apache.rocketmq.remoting.protocol.header.ChangeInvisibleTimeRequestHeader;
import org.apache.rocketmq.remoting.protocol.header.ExtraInfoUtil;
import org.apache.rocketmq.remoting.protocol.header.PopMessageRequestHeader;

/** Pop consumption, in which the broker assigns messages. Uses the client's pop calls and its push consumer. */
final class Popping {
    private Popping() {
    }

    static List<Scenario> scenarios() {
        return List.of(
            Scenario.of("pop_ack_and_again", Popping::ackAndAgain),
            Scenario.of("pop_batch_ack", Popping::batchAck),
            Scenario.of("pop_waits", Popping::waits),
            Scenario.of("pop_in_order", Popping::inOrder),
            Scenario.of("pop_push_consumer", Popping::pushConsumer),
            Scenario.of("pop_push_consumer_retries", Popping::pushConsumerRetries));
    }

    private static MQClientAPIImpl api(World w) {
        return w.cluster.reader.getDefaultMQPullConsumerImpl().getRebalanceImpl().getmQClientFactory().getMQClientAPIImpl();
    }

    private interface Call {
        void begin(AckCallback done) throws Exception;
    }

    private static AckResult answer(Call call) throws Exception {
        CompletableFuture<AckResult> answer = new CompletableFuture<>();
        call.begin(new AckCallback() {
            @Override
            public void onSuccess(AckResult result) {
                answer.complete(result);
            }

            @Override
            public void onException(Throwable e) {
                answer.completeExceptionally(e);
            }
        });
        return answer.get(10, TimeUnit.SECONDS);
    }

    private static PopResult pop(World w, String group, String topic, long invisibleMs, long pollMs, String attempt) throws Exception {
        return pop(w, group, topic, 32, invisibleMs, pollMs, attempt);
    }

    static PopResult pop(World w, String group, String topic, int max, long invisibleMs, long pollMs, String attempt) throws Exception {
        PopMessageRequestHeader header = new PopMessageRequestHeader();
        header.setConsumerGroup(group);
        header.setTopic(topic);
        header.setQueueId(-1);
        header.setMaxMsgNums(max);
        header.setInvisibleTime(invisibleMs);
        header.setPollTime(pollMs);
        header.setBornTime(System.currentTimeMillis());
        header.setInitMode(0);
        header.setExpType("TAG");
        header.setExp("*");
        if (attempt != null) {
            header.setOrder(true);
            header.setAttemptId(attempt);
        }
        CompletableFuture<PopResult> answer = new CompletableFuture<>();
        api(w).popMessageAsync(w.brokerName(), w.brokerAddr(), header, 30_000, new PopCallback() {
            @Override
            public void onSuccess(PopResult result) {
                answer.complete(result);
            }

            @Override
            public void onException(Throwable e) {
                answer.completeExceptionally(e);
            }
        });
        return answer.get(30, TimeUnit.SECONDS);
    }

    private static AckStatus ack(World w, String group, String topic, MessageExt message) throws Exception {
        String[] receipt = ExtraInfoUtil.split(message.getProperty(MessageConst.PROPERTY_POP_CK));
        AckMessageRequestHeader header = new AckMessageRequestHeader();
        header.setConsumerGroup(group);
        header.setTopic(ExtraInfoUtil.getRealTopic(receipt, topic, group));
        header.setQueueId(ExtraInfoUtil.getQueueId(receipt));
        header.setOffset(ExtraInfoUtil.getQueueOffset(receipt));
        header.setExtraInfo(message.getProperty(MessageConst.PROPERTY_POP_CK));
        return answer(done -> api(w).ackMessageAsync(w.brokerAddr(), 5_000, done, header)).getStatus();
    }

    private static List<MessageExt> popAll(World w, String group, String topic, int count, long invisibleMs) throws Exception {
        List<MessageExt> all = new ArrayList<>();
        Check.eventually(20_000, () -> count + " messages, popped " + all.size(), () -> {
            PopResult result = pop(w, group, topic, invisibleMs, 1_000, null);
            if (result.getPopStatus() == PopStatus.FOUND) {
                all.addAll(result.getMsgFoundList());
            }
            return all.size() >= count;
        });
        return all;
    }

    private static void ackAndAgain(World w) throws Exception {
        String topic = w.topic(4);
        String group = w.name("g");
        World.sendNumbered(w.producer(), topic, "m", 10);
        List<MessageExt> first = popAll(w, group, topic, 10, 5_000);
        Check.equal(World.sortedTexts(World.numbered("m", 10)), World.texts(first), "all messages, once");
        for (MessageExt message : first) {
            Check.equal(topic, message.getTopic(), "topic");
            if (!text(message).equals("m3")) {
                Check.equal(AckStatus.OK, ack(w, group, topic, message), "ack of " + text(message));
            }
        }
        PopResult again = pop(w, group, topic, 60_000, 15_000, null);
        Check.equal(PopStatus.FOUND, again.getPopStatus(), "the message that was not acknowledged comes again");
        MessageExt message = again.getMsgFoundList().get(0);
        Check.equal("m3", text(message), "body");
        Check.equal(1, message.getReconsumeTimes(), "reconsume times");
        ConsumeStats stats = w.cluster.admin.examineConsumeStats(group, topic);
        Check.equal(1L, stats.computeInflightTotalDiff(), "messages in hand, as consumerProgress shows them");
        ChangeInvisibleTimeRequestHeader sooner = new ChangeInvisibleTimeRequestHeader();
        sooner.setConsumerGroup(group);
        sooner.setTopic(topic);
        sooner.setQueueId(message.getQueueId());
        sooner.setOffset(message.getQueueOffset());
        sooner.setExtraInfo(message.getProperty(MessageConst.PROPERTY_POP_CK));
        sooner.setInvisibleTime(1_000L);
        AckResult changed = answer(done -> api(w).changeInvisibleTimeAsync(w.brokerName(), w.brokerAddr(), sooner, 5_000, done));
        Check.equal(AckStatus.OK, changed.getStatus(), "change of the invisible time");
        PopResult third = pop(w, group, topic, 60_000, 15_000, null);
        Check.equal(2, third.getMsgFoundList().get(0).getReconsumeTimes(), "reconsume times");
        Check.equal(AckStatus.OK, ack(w, group, topic, third.getMsgFoundList().get(0)), "ack");
        Check.equal(0L, w.cluster.admin.examineConsumeStats(group, topic).computeTotalDiff(), "lag");
    }

    private static void batchAck(World w) throws Exception {
        String topic = w.topic(3);
        String group = w.name("g");
        World.sendNumbered(w.producer(), topic, "m", 40);
        List<MessageExt> all = popAll(w, group, topic, 40, 3_000);
        List<String> receipts = all.stream().map(m -> m.getProperty(MessageConst.PROPERTY_POP_CK)).toList();
        AckResult result = answer(done -> api(w).batchAckMessageAsync(w.brokerAddr(), 5_000, done, topic, group, receipts));
        Check.equal(AckStatus.OK, result.getStatus(), "batch ack");
        Check.equal(0L, w.cluster.admin.examineConsumeStats(group, topic).computeTotalDiff(), "lag");
        Check.equal(PopStatus.POLLING_NOT_FOUND, pop(w, group, topic, 3_000, 4_000, null).getPopStatus(), "nothing comes again");
    }

    private static void waits(World w) throws Exception {
        String topic = w.topic(4);
        String group = w.name("g");
        CompletableFuture<PopResult> waiting = CompletableFuture.supplyAsync(() -> {
            try {
                return pop(w, group, topic, 60_000, 15_000, null);
            } catch (Exception e) {
                throw new IllegalStateException(e);
            }
        });
        Thread.sleep(500);
        Check.that(!waiting.isDone(), "a pop of an empty topic waits");
        World.sent(w.producer().send(new Message(topic, bytes("now"))));
        long sent = System.nanoTime();
        PopResult result = waiting.get(10, TimeUnit.SECONDS);
        Check.equal("now", text(result.getMsgFoundList().get(0)), "body");
        Check.that(System.nanoTime() - sent < 5_000_000_000L, "it comes at once");
    }

    private static void inOrder(World w) throws Exception {
        String topic = w.topic(1);
        String group = w.name("g");
        World.sendNumbered(w.producer(), topic, "m", 3);
        List<MessageExt> first = pop(w, group, topic, 3_000, 5_000, "one").getMsgFoundList();
        Check.equal(List.of("m0", "m1", "m2"), first.stream().map(World::text).toList(), "in order");
        Check.equal(PopStatus.POLLING_NOT_FOUND, pop(w, group, topic, 3_000, 0, "two").getPopStatus(), "the queue waits");
        List<MessageExt> same = pop(w, group, topic, 3_000, 0, "one").getMsgFoundList();
        Check.equal(3, same.size(), "the same request gets the same answer");
        Check.equal(AckStatus.OK, ack(w, group, topic, same.get(0)), "ack");
        List<MessageExt> rest = pop(w, group, topic, 3_000, 15_000, "three").getMsgFoundList();
        Check.equal(List.of("m1", "m2"), rest.stream().map(World::text).toList(), "what was not acknowledged, in order");
        Check.equal(1, rest.get(0).getReconsumeTimes(), "reconsume times");
    }

    /** A push consumer with broker-side queue assignment, in a group that is set to pop mode. */
    private static DefaultMQPushConsumer popping(World w, String group, String topic, ConcurrentLinkedQueue<MessageExt> into) throws Exception {
        w.cluster.admin.setMessageRequestMode(w.brokerAddr(), topic, group, MessageRequestMode.POP, 0, 5_000);
        DefaultMQPushConsumer consumer = w.pushConsumer(group, into);
        consumer.setClientRebalance(false);
        consumer.subscribe(topic, "*");
        return consumer;
    }

    private static void pushConsumer(World w) throws Exception {
        String topic = w.topic(4);
        String group = w.name("g");
        ConcurrentLinkedQueue<MessageExt> seen = World.concurrentList();
        popping(w, group, topic, seen).start();
        popping(w, group, topic, seen).start();
        World.sendNumbered(w.producer(), topic, "m", 100);
        World.awaitExactly(seen, World.numbered("m", 100), "deliveries to two consumers");
        for (MessageExt message : seen) {
            Check.that(message.getProperty(MessageConst.PROPERTY_POP_CK) != null, "%s was popped", text(message));
        }
        Check.eventually(10_000, () -> "all acknowledged", () -> w.cluster.admin.examineConsumeStats(group, topic).computeTotalDiff() == 0);
    }

    private static void pushConsumerRetries(World w) throws Exception {
        String topic = w.topic(2);
        String group = w.name("g");
        ConcurrentLinkedQueue<MessageExt> seen = World.concurrentList();
        DefaultMQPushConsumer consumer = popping(w, group, topic, seen);
        consumer.setMessageListener((MessageListenerConcurrently) (messages, context) -> {
            seen.addAll(messages);
            boolean fail = messages.get(0).getReconsumeTimes() == 0;
            return fail ? ConsumeConcurrentlyStatus.RECONSUME_LATER : ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        World.sent(w.producer().send(new Message(topic, bytes("again"))));
        // The client requests redelivery after 10 s.
        Check.eventually(40_000, () -> "2 deliveries, got " + seen.size(), () -> seen.size() == 2);
        Check.equal(List.of(0, 1), seen.stream().map(MessageExt::getReconsumeTimes).toList(), "reconsume times");
        Check.eventually(10_000, () -> "all acknowledged", () -> w.cluster.admin.examineConsumeStats(group, topic).computeTotalDiff() == 0);
    }
}
