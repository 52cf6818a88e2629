package ringmq.interop;

import java.nio.charset.StandardCharsets;
import java.util.Scanner;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueAveragely;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;

/**
 * A push consumer: {@code Recorder NAMESRV TOPIC GROUP}. It also runs with the libraries of 4.9. The property
 * {@code ringmq.orderly} makes it orderly, and with {@code ringmq.assigned} the broker assigns its queues.
 * tests/src/harness/recorders.rs describes the input and output.
 */
public final class Recorder {
    /** The first request of a JVM on a busy host takes longer than the default. */
    private static final int REQUEST_TIMEOUT_MS = 30_000;

    private Recorder() {
    }

    public static void main(String[] arguments) throws Exception {
        String group = arguments[2];
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group, World.hook(), new AllocateMessageQueueAveragely());
        consumer.setNamesrvAddr(arguments[0]);
        consumer.setMqClientApiTimeout(REQUEST_TIMEOUT_MS);
        String tags = System.getenv("RINGMQ_TAGS");
        consumer.setConsumeFromWhere(tags == null ? ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET : ConsumeFromWhere.CONSUME_FROM_LAST_OFFSET);
        consumer.subscribe(arguments[1], tags == null ? "*" : tags);
        if (Boolean.getBoolean("ringmq.assigned")) {
            consumer.setClientRebalance(false);
        }
        if (Boolean.getBoolean("ringmq.orderly")) {
            consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
                Listeners.consume(group, messages);
                return ConsumeOrderlyStatus.SUCCESS;
            });
        } else {
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
                // By default, a batch has one message.
                String key = new String(messages.get(0).getBody(), StandardCharsets.UTF_8);
                if (tags != null && key.endsWith(messages.get(0).getReconsumeTimes() == 0 ? "7" : "77")) {
                    System.out.println("BEGAN " + group + " " + key);
                    return ConsumeConcurrentlyStatus.RECONSUME_LATER;
                }
                Listeners.consume(group, messages);
                return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            });
        }
        consumer.start();
        for (Scanner input = new Scanner(System.in); input.hasNextLine(); System.out.println("DONE")) {
            switch (input.nextLine()) {
                case "pause" -> Listeners.RUNNING.acquire();
                case "resume" -> Listeners.RUNNING.release();
                default -> { }
            }
        }
        // The client's threads would keep the JVM running.
        Runtime.getRuntime().halt(0);
    }
}
