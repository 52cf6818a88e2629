package ringmq.interop;

import static ringmq.interop.World.bytes;
import static ringmq.interop.World.sent;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.exception.RequestTimeoutException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.RequestCallback;
import org.apache.rocketmq.client.utils.MessageUtil;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/** Request and reply: {@code producer.request()}. */
final class Replying {
    private Replying() {
    }

    static List<Scenario> scenarios() {
        return List.of(Scenario.of("request_reply", Replying::reply), Scenario.of("request_times_out", Replying::timesOut));
    }

    private static void reply(World w) throws Exception {
        String topic = w.topic(1);
        DefaultMQProducer replier = w.producer();
        DefaultMQPushConsumer consumer = w.pushConsumer(w.name("g"), World.concurrentList());
        consumer.subscribe(topic, "*");
        consumer.setMessageListener((MessageListenerConcurrently) (messages, context) -> {
            for (MessageExt message : messages) {
                try {
                    sent(replier.send(MessageUtil.createReplyMessage(message, bytes("re: " + World.text(message))), 3_000));
                } catch (Exception e) {
                    return ConsumeConcurrentlyStatus.RECONSUME_LATER;
                }
            }
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        DefaultMQProducer asker = w.producer();
        for (int i = 0; i < 5; i++) {
            Message answer = asker.request(new Message(topic, bytes("question " + i)), 20_000);
            Check.equal("re: question " + i, World.text(answer), "answer");
        }
        CompletableFuture<Message> later = new CompletableFuture<>();
        asker.request(new Message(topic, bytes("later")), new RequestCallback() {
            @Override
            public void onSuccess(Message message) {
                // The client also calls this with null when the request has been sent.
                if (message != null) {
                    later.complete(message);
                }
            }

            @Override
            public void onException(Throwable e) {
                later.completeExceptionally(e);
            }
        }, 20_000);
        Check.equal("re: later", World.text(later.get(30, TimeUnit.SECONDS)), "answer to a callback");
    }

    private static void timesOut(World w) throws Exception {
        String topic = w.topic(1);
        DefaultMQProducer asker = w.producer();
        Check.refused(RequestTimeoutException.class, "a question that nobody answers", () -> asker.request(new Message(topic, bytes("?")), 1_500));
    }
}
