package ringmq.grpc;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentLinkedQueue;
import org.apache.rocketmq.client.apis.ClientException;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.PushConsumer;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;
import org.apache.rocketmq.client.apis.producer.RecallReceipt;
import org.apache.rocketmq.client.apis.producer.SendReceipt;

/** Runs {@link Scenarios}, with the same arguments, and the scenarios that need the newest client. */
public final class Main extends Scenarios {
    private Main(Map<String, String> options) {
        super(options);
    }

    public static void main(String[] arguments) throws Exception {
        run(arguments, Main::new);
    }

    @Override
    Map<String, Body> scenarios() {
        Map<String, Body> all = super.scenarios();
        all.put("recall", this::recall);
        all.put("priority", this::priority);
        new LiteTopics(this).addTo(all);
        return all;
    }

    /** A timer message that is recalled before it is due is not delivered. */
    private void recall(String topic) throws Exception {
        ConcurrentLinkedQueue<String> got = new ConcurrentLinkedQueue<>();
        try (PushConsumer consumer = consumer(topic, FilterExpression.SUB_ALL, m -> {
            got.add(text(m));
            return ConsumeResult.SUCCESS;
        }); Producer producer = producer(topic)) {
            // Long enough for two sends and the recall on a busy machine.
            long due = System.currentTimeMillis() + 8_000;
            SendReceipt wrong = producer.send(message(topic, "wrong").setDeliveryTimestamp(due).build());
            producer.send(message(topic, "right").setDeliveryTimestamp(due + 200).build());
            RecallReceipt recalled = producer.recallMessage(topic, wrong.getRecallHandle());
            check(recalled.getMessageId().equals(wrong.getMessageId()), "expected %s, got %s", wrong, recalled);
            try {
                producer.recallMessage(topic, "made up");
                check(false, "a handle that is made up was taken");
            } catch (ClientException e) {
                check(e.toString().contains("40000"), "expected BAD_REQUEST, got %s", e);
            }
            eventually("the message that is left", got, () -> !got.isEmpty());
            check(List.copyOf(got).equals(List.of("right")), "got %s", got);
        }
    }

    /** The message with the highest priority is delivered first, regardless of send order. */
    private void priority(String topic) throws Exception {
        try (Producer producer = producer(topic); SimpleConsumer consumer = simpleConsumer(topic + "_group", topic)) {
            for (int priority : new int[] {1, 0, 3, 2}) {
                producer.send(message(topic, "m" + priority).setPriority(priority).build());
            }
            List<String> got = new ArrayList<>();
            eventually("4 messages", got, () -> {
                for (MessageView message : consumer.receive(1, INVISIBLE_TIME)) {
                    got.add(text(message) + message.getPriority().orElse(-1));
                    consumer.ack(message);
                }
                return got.size() >= 4;
            });
            check(got.equals(List.of("m33", "m22", "m11", "m00")), "got %s", got);
        }
    }
}
