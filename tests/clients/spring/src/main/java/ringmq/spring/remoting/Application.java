package ringmq.spring.remoting;

import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.apache.rocketmq.client.producer.SendCallback;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.spring.annotation.ConsumeMode;
import org.apache.rocketmq.spring.annotation.RocketMQMessageListener;
import org.apache.rocketmq.spring.annotation.RocketMQTransactionListener;
import org.apache.rocketmq.spring.annotation.SelectorType;
import org.apache.rocketmq.spring.core.RocketMQListener;
import org.apache.rocketmq.spring.core.RocketMQLocalTransactionListener;
import org.apache.rocketmq.spring.core.RocketMQLocalTransactionState;
import org.apache.rocketmq.spring.core.RocketMQTemplate;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.messaging.Message;
import org.springframework.messaging.support.MessageBuilder;
import org.springframework.stereotype.Component;
import ringmq.spring.Results;

/** Sends and receives every message type with rocketmq-spring-boot-starter: {@code Application --namesrv HOST:PORT}. */
@SpringBootApplication
public class Application {
    public static void main(String[] arguments) throws Exception {
        // A new group starts to read its retry topic at its second rebalance, by default after 20 s.
        System.setProperty("rocketmq.client.rebalance.waitInterval", "1000");
        try (ConfigurableApplicationContext context =
                 SpringApplication.run(Application.class, "--spring.profiles.active=remoting", "--ringmq.address=" + arguments[1])) {
            send(context.getBean(RocketMQTemplate.class));
            Results.report();
        }
        System.exit(0);
    }

    private static void send(RocketMQTemplate template) throws Exception {
        template.syncSend("spring_plain", "sync");
        CompletableFuture<SendResult> response = new CompletableFuture<>();
        template.asyncSend("spring_plain", "async", new SendCallback() {
            @Override
            public void onSuccess(SendResult result) {
                response.complete(result);
            }

            @Override
            public void onException(Throwable error) {
                response.completeExceptionally(error);
            }
        });
        response.get();
        Results.ORDERED.forEach(body -> template.syncSendOrderly("spring_ordered", body, "one key"));
        template.syncSendDelayTimeMills("spring_delayed", Results.delayedBody(), Results.DELAY_MS);
        for (String body : List.of("rollback", "commit", "check")) {
            template.sendMessageInTransaction("spring_transactions", MessageBuilder.withPayload(body).build(), null);
        }
        template.syncSend("spring_failing", "bad");
        for (int i = 0; i < 6; i++) {
            template.syncSend("spring_filtered:" + (i % 2 == 1 ? "odd" : "even"), MessageBuilder.withPayload("m" + i).setHeader("n", i).build());
        }
    }

    /** Only "check" is decided by a transaction check. */
    @RocketMQTransactionListener
    static class Decisions implements RocketMQLocalTransactionListener {
        @Override
        public RocketMQLocalTransactionState executeLocalTransaction(Message message, Object argument) {
            return switch (text(message)) {
                case "commit" -> RocketMQLocalTransactionState.COMMIT;
                case "rollback" -> RocketMQLocalTransactionState.ROLLBACK;
                default -> RocketMQLocalTransactionState.UNKNOWN;
            };
        }

        @Override
        public RocketMQLocalTransactionState checkLocalTransaction(Message message) {
            return text(message).equals("check") ? RocketMQLocalTransactionState.COMMIT : RocketMQLocalTransactionState.UNKNOWN;
        }

        private static String text(Message<?> message) {
            return new String((byte[]) message.getPayload(), StandardCharsets.UTF_8);
        }
    }

    @Component
    @RocketMQMessageListener(topic = "spring_plain", consumerGroup = "spring_plain")
    static class Plain implements RocketMQListener<String> {
        @Override
        public void onMessage(String body) {
            Results.add("plain", body);
        }
    }

    @Component
    @RocketMQMessageListener(topic = "spring_ordered", consumerGroup = "spring_ordered", consumeMode = ConsumeMode.ORDERLY)
    static class Ordered implements RocketMQListener<String> {
        @Override
        public void onMessage(String body) {
            Results.add("ordered", body);
        }
    }

    @Component
    @RocketMQMessageListener(topic = "spring_delayed", consumerGroup = "spring_delayed")
    static class Delayed implements RocketMQListener<String> {
        @Override
        public void onMessage(String body) {
            Results.addDelayed(body);
        }
    }

    @Component
    @RocketMQMessageListener(topic = "spring_transactions", consumerGroup = "spring_transactions")
    static class Transactions implements RocketMQListener<String> {
        @Override
        public void onMessage(String body) {
            Results.add("transactions", body);
        }
    }

    @Component
    @RocketMQMessageListener(topic = "spring_failing", consumerGroup = "spring_failing", maxReconsumeTimes = 1, delayLevelWhenNextConsume = 1)
    static class Failing implements RocketMQListener<MessageExt> {
        @Override
        public void onMessage(MessageExt message) {
            Results.add("retry_to_dead_letter", "attempt " + (message.getReconsumeTimes() + 1));
            throw new IllegalStateException("this listener always fails");
        }
    }

    @Component
    @RocketMQMessageListener(topic = "%DLQ%spring_failing", consumerGroup = "spring_dead")
    static class DeadLetters implements RocketMQListener<String> {
        @Override
        public void onMessage(String body) {
            Results.add("retry_to_dead_letter", "dead letter " + body);
        }
    }

    @Component
    @RocketMQMessageListener(topic = "spring_filtered", consumerGroup = "spring_tag", selectorExpression = "odd")
    static class Tag implements RocketMQListener<String> {
        @Override
        public void onMessage(String body) {
            Results.add("tag_filter", body);
        }
    }

    @Component
    @RocketMQMessageListener(topic = "spring_filtered", consumerGroup = "spring_sql", selectorType = SelectorType.SQL92, selectorExpression = "n > 3")
    static class Sql implements RocketMQListener<String> {
        @Override
        public void onMessage(String body) {
            Results.add("sql_filter", body);
        }
    }
}
