package ringmq.grpc;

import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.Semaphore;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;

/**
 * A push consumer: {@code Delivery HOST:PORT TOPIC [GROUP]}. The default group is "grpc".
 * tests/deploy/delivery/consumers.py describes the input and output, and tests/src/harness/recorders.rs the variable.
 */
public final class Delivery {
    public static void main(String[] arguments) throws Exception {
        Semaphore running = new Semaphore(1, true);
        String group = arguments.length > 2 ? arguments[2] : "grpc";
        ClientConfiguration configuration = Member.configuration(arguments[0]);
        String tags = System.getenv("RINGMQ_TAGS");
        FilterExpression filter = tags == null ? FilterExpression.SUB_ALL : new FilterExpression(tags);
        Scenarios.PROVIDER.newPushConsumerBuilder().setClientConfiguration(configuration).setConsumerGroup(group)
            .setSubscriptionExpressions(Map.of(arguments[1], filter)).setMessageListener(message -> {
                String label = Scenarios.text(message);
                System.out.println("BEGAN " + group + " " + label);
                if (tags != null && label.endsWith(message.getDeliveryAttempt() == 1 ? "7" : "77")) {
                    return ConsumeResult.FAILURE;
                }
                running.acquireUninterruptibly();
                running.release();
                System.out.println("CONSUMED " + group + " " + label);
                return ConsumeResult.SUCCESS;
            }).build();
        for (Scanner input = new Scanner(System.in); input.hasNextLine(); System.out.println("DONE")) {
            switch (input.nextLine()) {
                case "pause" -> running.acquire();
                case "resume" -> running.release();
                default -> { }
            }
        }
        // The client's threads would keep the JVM running.
        Runtime.getRuntime().halt(0);
    }
}
