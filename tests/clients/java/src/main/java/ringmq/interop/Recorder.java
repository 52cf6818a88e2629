package ringmq.interop;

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
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(arguments[1], "*");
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
