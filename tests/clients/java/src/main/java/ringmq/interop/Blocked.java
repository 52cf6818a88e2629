package ringmq.interop;

import java.nio.charset.StandardCharsets;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;

/**
 * An orderly consumer of the tag {@code wanted} that fails every {@code poison}: {@code Blocked NAMESRV TOPIC GROUP}. It also
 * runs with the libraries of 4.9. See tests/system/mqadmin/blocked_queues.rs.
 */
public final class Blocked {
    /** The first request of a JVM on a busy host takes longer than the default. */
    private static final int REQUEST_TIMEOUT_MS = 30_000;

    private Blocked() {
    }

    public static void main(String[] arguments) throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(arguments[2]);
        consumer.setNamesrvAddr(arguments[0]);
        consumer.setMqClientApiTimeout(REQUEST_TIMEOUT_MS);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(arguments[1], "wanted");
        consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
            String body = new String(messages.get(0).getBody(), StandardCharsets.UTF_8);
            if (body.equals("poison")) {
                return ConsumeOrderlyStatus.SUSPEND_CURRENT_QUEUE_A_MOMENT;
            }
            System.out.println("CONSUMED " + body);
            return ConsumeOrderlyStatus.SUCCESS;
        });
        consumer.start();
    }
}
