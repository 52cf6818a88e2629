package ringmq.grpc;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientException;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.producer.Producer;

/**
 * Builds a backlog and drains it with default settings: {@code Backlog HOST:PORT COUNT}. Each line of input names a
 * step, and is answered with {@code DONE} and that name.
 */
public final class Backlog {
    public static void main(String[] arguments) throws Exception {
        ClientConfiguration configuration = ClientConfiguration.newBuilder().setEndpoints(arguments[0]).build();
        int count = Integer.parseInt(arguments[1]);
        Producer producer = Scenarios.PROVIDER.newProducerBuilder().setClientConfiguration(configuration).build();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String step; (step = input.readLine()) != null;) {
            switch (step) {
                case "send" -> send(producer, count);
                case "drain" -> drain(configuration, count);
                case "refused" -> awaitSends(producer, false);
                case "accepted" -> awaitSends(producer, true);
                default -> throw new IllegalArgumentException(step);
            }
            System.out.println("DONE " + step);
        }
        // The clients' threads would keep the JVM running.
        Runtime.getRuntime().halt(0);
    }

    private static void send(Producer producer, int count) throws ClientException {
        for (int number = 0; number < count; number++) {
            producer.send(Scenarios.message("orders", "order " + number).build());
            long due = System.currentTimeMillis() + 5000;
            producer.send(Scenarios.message("reminders", "reminder " + number).setDeliveryTimestamp(due).build());
        }
    }

    /** Two consumers share the messages, and fail every tenth at its first attempt. */
    private static void drain(ClientConfiguration configuration, int count) throws Exception {
        Set<String> consumed = ConcurrentHashMap.newKeySet();
        CountDownLatch missing = new CountDownLatch(2 * count);
        for (int consumer = 0; consumer < 2; consumer++) {
            Scenarios.PROVIDER.newPushConsumerBuilder().setClientConfiguration(configuration).setConsumerGroup("shop")
                .setSubscriptionExpressions(Map.of("orders", FilterExpression.SUB_ALL, "reminders", FilterExpression.SUB_ALL))
                .setMessageListener(message -> {
                    String text = Scenarios.text(message);
                    if (text.endsWith("0") && message.getDeliveryAttempt() == 1) {
                        return ConsumeResult.FAILURE;
                    }
                    if (consumed.add(text)) {
                        missing.countDown();
                    }
                    return ConsumeResult.SUCCESS;
                }).build();
        }
        missing.await();
    }

    private static void awaitSends(Producer producer, boolean accepted) throws InterruptedException {
        for (;; Thread.sleep(100)) {
            try {
                producer.send(Scenarios.message("probe", "probe").build());
                if (accepted) {
                    return;
                }
            } catch (ClientException e) {
                if (!accepted && e.getMessage().contains("is full")) {
                    return;
                }
            }
        }
    }
}
