package ringmq.spring.grpc;

import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import org.apache.rocketmq.client.annotation.RocketMQMessageListener;
import org.apache.rocketmq.client.annotation.RocketMQTransactionListener;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.TransactionResolution;
import org.apache.rocketmq.client.core.RocketMQClientTemplate;
import org.apache.rocketmq.client.core.RocketMQListener;
import org.apache.rocketmq.client.core.RocketMQTransactionChecker;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.messaging.support.MessageBuilder;
import org.springframework.stereotype.Component;
import ringmq.spring.Results;

/** Sends and receives every message type with rocketmq-v5-client-spring-boot-starter: {@code Application --endpoints HOST:PORT}. */
@SpringBootApplication
public class Application {
    public static void main(String[] arguments) throws Exception {
        try (ConfigurableApplicationContext context =
                 SpringApplication.run(Application.class, "--spring.profiles.active=grpc", "--ringmq.address=" + arguments[1])) {
            send(context.getBean(RocketMQClientTemplate.class));
            Results.report();
        }
        System.exit(0);
    }

    private static void send(RocketMQClientTemplate template) throws Exception {
        template.syncSendNormalMessage("spring_plain", "sync");
        template.asyncSendNormalMessage("spring_plain", "async", new CompletableFuture<>()).get();
        Results.ORDERED.forEach(body -> template.syncSendFifoMessage("spring_ordered", body, "one key"));
        template.syncSendDelayMessage("spring_delayed", Results.delayedBody(), Duration.ofMillis(Results.DELAY_MS));
        template.sendMessageInTransaction("spring_transactions", "rollback").getTransaction().rollback();
        template.sendMessageInTransaction("spring_transactions", "commit").getTransaction().commit();
        template.sendMessageInTransaction("spring_transactions", "check");
        template.syncSendNormalMessage("spring_failing", "bad");
        for (int i = 0; i < 6; i++) {
            String destination = "spring_filtered:" + (i % 2 == 1 ? "odd" : "even");
            template.syncSendNormalMessage(destination, MessageBuilder.withPayload("m" + i).setHeader("n", i).build());
        }
    }

    private static String text(MessageView message) {
        return StandardCharsets.UTF_8.decode(message.getBody()).toString();
    }

    private static ConsumeResult add(String scenario, String delivery) {
        Results.add(scenario, delivery);
        return ConsumeResult.SUCCESS;
    }

    /** Only "check" is decided by a transaction check. */
    @RocketMQTransactionListener
    static class Decisions implements RocketMQTransactionChecker {
        @Override
        public TransactionResolution check(MessageView message) {
            return text(message).equals("check") ? TransactionResolution.COMMIT : TransactionResolution.UNKNOWN;
        }
    }

    @Component
    @RocketMQMessageListener(topic = "spring_plain", consumerGroup = "spring_plain")
    static class Plain implements RocketMQListener {
        @Override
        public ConsumeResult consume(MessageView message) {
            return add("plain", text(message));
        }
    }

    @Component
    @RocketMQMessageListener(topic = "spring_ordered", consumerGroup = "spring_ordered")
    static class Ordered implements RocketMQListener {
        @Override
        public ConsumeResult consume(MessageView message) {
            return add("ordered", text(message));
        }
    }

    @Component
    @RocketMQMessageListener(topic = "spring_delayed", consumerGroup = "spring_delayed")
    static class Delayed implements RocketMQListener {
        @Override
        public ConsumeResult consume(MessageView message) {
            Results.addDelayed(text(message));
            return ConsumeResult.SUCCESS;
        }
    }

    @Component
    @RocketMQMessageListener(topic = "spring_transactions", consumerGroup = "spring_transactions")
    static class Transactions implements RocketMQListener {
        @Override
        public ConsumeResult consume(MessageView message) {
            return add("transactions", text(message));
        }
    }

    /** The group allows one retry. */
    @Component
    @RocketMQMessageListener(topic = "spring_failing", consumerGroup = "spring_failing")
    static class Failing implements RocketMQListener {
        @Override
        public ConsumeResult consume(MessageView message) {
            Results.add("retry_to_dead_letter", "attempt " + message.getDeliveryAttempt());
            return ConsumeResult.FAILURE;
        }
    }

    @Component
    @RocketMQMessageListener(topic = "%DLQ%spring_failing", consumerGroup = "spring_dead")
    static class DeadLetters implements RocketMQListener {
        @Override
        public ConsumeResult consume(MessageView message) {
            return add("retry_to_dead_letter", "dead letter " + text(message));
        }
    }

    @Component
    @RocketMQMessageListener(topic = "spring_filtered", consumerGroup = "spring_tag", tag = "odd")
    static class Tag implements RocketMQListener {
        @Override
        public ConsumeResult consume(MessageView message) {
            return add("tag_filter", text(message));
        }
    }

    @Component
    @RocketMQMessageListener(topic = "spring_filtered", consumerGroup = "spring_sql", filterExpressionType = "sql92", tag = "n > 3")
    static class Sql implements RocketMQListener {
        @Override
        public ConsumeResult consume(MessageView message) {
            return add("sql_filter", text(message));
        }
    }
}
