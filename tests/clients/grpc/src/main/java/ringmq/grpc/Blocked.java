package ringmq.grpc;

import java.util.Map;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;

/**
 * A push consumer of the tag {@code wanted} that fails every {@code poison}: {@code Blocked HOST:PORT TOPIC GROUP}. See
 * tests/system/mqadmin/blocked_queues.rs.
 */
public final class Blocked {
    public static void main(String[] arguments) throws Exception {
        Scenarios.PROVIDER.newPushConsumerBuilder()
            .setClientConfiguration(new Scenarios(Map.of("endpoints", arguments[0])).configuration).setConsumerGroup(arguments[2])
            .setSubscriptionExpressions(Map.of(arguments[1], new FilterExpression("wanted"))).setMessageListener(message -> {
                String body = Scenarios.text(message);
                if (body.equals("poison")) {
                    return ConsumeResult.FAILURE;
                }
                System.out.println("CONSUMED " + body);
                return ConsumeResult.SUCCESS;
            }).build();
        Thread.currentThread().join();
    }
}
