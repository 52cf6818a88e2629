package ringmq.grpc;

import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.producer.Producer;

/**
 * A producer and a push consumer: {@code Member HOST:PORT TOPIC GROUP NAME}. tests/faults/failover/members.rs describes the
 * input and output.
 */
public final class Member {
    /** Requests are signed if the environment has credentials. */
    static ClientConfiguration configuration(String endpoints) {
        String user = System.getenv("RINGMQ_ACCESS_KEY");
        Map<String, String> options = user == null ? Map.of("endpoints", endpoints)
            : Map.of("endpoints", endpoints, "access-key", user, "secret-key", System.getenv("RINGMQ_SECRET_KEY"));
        return new Scenarios(options).configuration;
    }

    public static void main(String[] arguments) throws Exception {
        ClientConfiguration configuration = configuration(arguments[0]);
        String topic = arguments[1];
        Scenarios.PROVIDER.newPushConsumerBuilder().setClientConfiguration(configuration).setConsumerGroup(arguments[2])
            .setSubscriptionExpressions(Map.of(topic, FilterExpression.SUB_ALL)).setMessageListener(message -> {
                String body = Scenarios.text(message);
                if (body.endsWith("0") && message.getDeliveryAttempt() == 1) {
                    return ConsumeResult.FAILURE;
                }
                System.out.println("CONSUMED " + body);
                return ConsumeResult.SUCCESS;
            }).build();
        Producer producer = Scenarios.PROVIDER.newProducerBuilder().setClientConfiguration(configuration).build();
        AtomicInteger number = new AtomicInteger();
        Executors.newSingleThreadScheduledExecutor().scheduleWithFixedDelay(
            () -> send(producer, topic, arguments[3] + "-" + number.incrementAndGet()), 0, 50, TimeUnit.MILLISECONDS);
        for (Scanner input = new Scanner(System.in); input.hasNextLine(); input.nextLine()) {
            System.out.println("DONE");
        }
        // The client's threads would keep the JVM running.
        Runtime.getRuntime().halt(0);
    }

    private static void send(Producer producer, String topic, String body) {
        try {
            producer.send(Scenarios.PROVIDER.newMessageBuilder().setTopic(topic)
                .setBody(body.getBytes(StandardCharsets.UTF_8)).build());
            System.out.println("SENT " + body);
        } catch (Exception e) {
            System.out.println("FAILED " + body + " " + e);
        }
    }
}
