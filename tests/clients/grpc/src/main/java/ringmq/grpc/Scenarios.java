package ringmq.grpc;

import java.io.Closeable;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Function;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientConfigurationBuilder;
import org.apache.rocketmq.client.apis.ClientException;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.StaticSessionCredentialsProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.FilterExpressionType;
import org.apache.rocketmq.client.apis.consumer.MessageListener;
import org.apache.rocketmq.client.apis.consumer.PushConsumer;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.message.Message;
import org.apache.rocketmq.client.apis.message.MessageBuilder;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;
import org.apache.rocketmq.client.apis.producer.SendReceipt;
import org.apache.rocketmq.client.apis.producer.Transaction;
import org.apache.rocketmq.client.apis.producer.TransactionResolution;

/**
 * Scenarios for every version of the gRPC client:
 * {@code Scenarios --endpoints HOST:PORT --prefix NAME [--tls true] [--access-key NAME --secret-key PASSWORD] [SCENARIO...]}.
 * The topics NAME_scenario must exist. {@code refused} runs only if it is named, and passes if every request is denied.
 * Prints {@code PASS name (ms)} or {@code FAIL name: reason} per scenario, then {@code TOTAL passed=N failed=M ms=T}.
 */
public class Scenarios {
    static final ClientServiceProvider PROVIDER = ClientServiceProvider.loadService();
    private static final long LIMIT_MS = 40_000;
    /** Longer than a scenario can take, so that a slow machine causes no redelivery. */
    static final Duration INVISIBLE_TIME = Duration.ofMinutes(5);
    /** Their CRC32 is FEDCBA98, 00000ABC and 0. A push consumer discards a body whose digest has another format. */
    private static final List<String> CRC_BODIES = List.of("high342PspE", "small101uMJM", "zero766lgAg");

    final ClientConfiguration configuration;
    private final String prefix;

    Scenarios(Map<String, String> options) {
        ClientConfigurationBuilder builder = ClientConfiguration.newBuilder().setEndpoints(options.get("endpoints"))
            .enableSsl(options.containsKey("tls")).setRequestTimeout(Duration.ofSeconds(30));
        if (options.containsKey("access-key")) {
            builder.setCredentialProvider(new StaticSessionCredentialsProvider(options.get("access-key"), options.get("secret-key")));
        }
        this.configuration = builder.build();
        this.prefix = options.getOrDefault("prefix", "grpc");
    }

    interface Body {
        void run(String topic) throws Exception;
    }

    Map<String, Body> scenarios() {
        Map<String, Body> all = new LinkedHashMap<>();
        all.put("send", this::send);
        all.put("push", this::push);
        all.put("simple", this::simple);
        all.put("again", this::again);
        all.put("fifo", this::fifo);
        all.put("delay", this::delay);
        all.put("transaction", this::transaction);
        all.put("orphan", this::orphan);
        all.put("sql", this::sql);
        all.put("untyped", this::push);
        all.put("dead", topic -> deadLetter(topic, false));
        all.put("fifo_dead", topic -> deadLetter(topic, true));
        all.put("refused", this::refused);
        return all;
    }

    public static void main(String[] arguments) throws Exception {
        run(arguments, Scenarios::new);
    }

    static void run(String[] arguments, Function<Map<String, String>, Scenarios> create) throws Exception {
        Map<String, String> options = new LinkedHashMap<>();
        List<String> names = new ArrayList<>();
        for (int i = 0; i < arguments.length; i++) {
            if (arguments[i].startsWith("--") && i + 1 < arguments.length) {
                options.put(arguments[i].substring(2), arguments[++i]);
            } else {
                names.add(arguments[i]);
            }
        }
        Scenarios main = create.apply(options);
        Map<String, Body> scenarios = main.scenarios();
        if (names.isEmpty()) {
            scenarios.remove("refused");
        } else {
            scenarios.keySet().retainAll(names);
        }
        long start = System.nanoTime();
        AtomicInteger failed = new AtomicInteger();
        List<Thread> running = new ArrayList<>();
        for (Map.Entry<String, Body> scenario : scenarios.entrySet()) {
            Thread thread = new Thread(() -> {
                if (!main.runOne(scenario.getKey(), scenario.getValue())) {
                    failed.incrementAndGet();
                }
            });
            thread.start();
            running.add(thread);
        }
        for (Thread thread : running) {
            thread.join();
        }
        System.out.printf("TOTAL passed=%d failed=%d ms=%d%n", scenarios.size() - failed.get(), failed.get(),
            (System.nanoTime() - start) / 1_000_000);
        System.exit(failed.get() == 0 ? 0 : 1);
    }

    private boolean runOne(String name, Body body) {
        long start = System.nanoTime();
        try {
            body.run(prefix + "_" + name);
            System.out.printf("PASS %s (%d)%n", name, (System.nanoTime() - start) / 1_000_000);
            return true;
        } catch (Throwable e) {
            System.out.printf("FAIL %s: %s%n", name, e.toString().replaceAll("\\s+", " "));
            return false;
        }
    }

    // ---- shared helpers

    Producer producer(String topic) throws ClientException {
        return PROVIDER.newProducerBuilder().setClientConfiguration(configuration).setTopics(topic).build();
    }

    static MessageBuilder message(String topic, String body) {
        return PROVIDER.newMessageBuilder().setTopic(topic).setBody(body.getBytes(StandardCharsets.UTF_8));
    }

    PushConsumer consumer(String topic, FilterExpression filter, MessageListener listener) throws ClientException {
        return PROVIDER.newPushConsumerBuilder().setClientConfiguration(configuration).setConsumerGroup(topic + "_group")
            .setSubscriptionExpressions(Collections.singletonMap(topic, filter)).setMessageListener(listener).build();
    }

    SimpleConsumer simpleConsumer(String group, String topic) throws ClientException {
        return PROVIDER.newSimpleConsumerBuilder().setClientConfiguration(configuration).setConsumerGroup(group)
            .setAwaitDuration(Duration.ofSeconds(5))
            .setSubscriptionExpressions(Collections.singletonMap(topic, FilterExpression.SUB_ALL)).build();
    }

    static String text(MessageView message) {
        ByteBuffer body = message.getBody();
        byte[] bytes = new byte[body.remaining()];
        body.get(bytes);
        return new String(bytes, StandardCharsets.UTF_8);
    }

    static void check(boolean holds, String what, Object... seen) {
        if (!holds) {
            throw new AssertionError(String.format(what, seen));
        }
    }

    interface Condition {
        boolean holds() throws Exception;
    }

    static void eventually(String what, Object seen, Condition condition) throws Exception {
        long end = System.nanoTime() + LIMIT_MS * 1_000_000;
        while (!condition.holds()) {
            check(System.nanoTime() < end, "not within %d ms: %s, seen %s", LIMIT_MS, what, seen);
            Thread.sleep(20);
        }
    }

    // ---- scenarios

    /** A user without permission for a topic can start neither a producer nor a consumer for it. */
    private void refused(String topic) throws Exception {
        for (int i = 0; i < 2; i++) {
            boolean produces = i == 0;
            try (Closeable client = produces ? producer(topic) : consumer(topic, FilterExpression.SUB_ALL, m -> ConsumeResult.SUCCESS)) {
                check(false, "a client was made: %s", client);
            } catch (ClientException | IllegalStateException e) {
                // A client that fails to start throws an exception whose cause is the server's response.
                StringBuilder reasons = new StringBuilder();
                for (Throwable reason = e; reason != null; reason = reason.getCause()) {
                    reasons.append(reason).append("; ");
                }
                check(reasons.toString().contains("40100"), "expected UNAUTHORIZED, got %s", reasons);
            }
        }
    }

    /** A message is stored; a send to a topic that does not exist is rejected. */
    private void send(String topic) throws Exception {
        try (Producer producer = producer(topic)) {
            SendReceipt receipt = producer.send(message(topic, "a").setKeys("k").setTag("t").addProperty("p", "v").build());
            check(!receipt.getMessageId().toString().isEmpty(), "no message id in %s", receipt);
            try {
                producer.send(message("not_there_" + prefix, "b").build());
                check(false, "a message to an unknown topic was taken");
            } catch (ClientException e) {
                check(e.toString().contains("40402"), "expected TOPIC_NOT_FOUND, got %s", e);
            }
        }
    }

    /** A push consumer receives each message with its tag once, intact. */
    private void push(String topic) throws Exception {
        ConcurrentLinkedQueue<String> got = new ConcurrentLinkedQueue<>();
        FilterExpression tag = new FilterExpression("wanted", FilterExpressionType.TAG);
        try (PushConsumer consumer = consumer(topic, tag, m -> {
            got.add(text(m) + m.getTag().orElse("") + m.getKeys() + m.getProperties() + m.getDeliveryAttempt());
            return ConsumeResult.SUCCESS;
        }); Producer producer = producer(topic)) {
            List<String> expected = new ArrayList<>();
            for (int i = 0; i < 40; i++) {
                boolean wanted = i % 2 == 0;
                producer.send(message(topic, "m" + i).setTag(wanted ? "wanted" : "other").setKeys("k" + i).addProperty("n", "v" + i).build());
                if (wanted) {
                    expected.add("m" + i + "wanted[k" + i + "]{n=v" + i + "}1");
                }
            }
            for (String body : CRC_BODIES) {
                producer.send(message(topic, body).setTag("wanted").build());
                expected.add(body + "wanted[]{}1");
            }
            eventually(expected.size() + " messages", got, () -> got.size() >= expected.size());
            Thread.sleep(500);
            List<String> sorted = new ArrayList<>(got);
            Collections.sort(sorted);
            Collections.sort(expected);
            check(sorted.equals(expected), "expected %s, got %s", expected, sorted);
        }
    }

    /** A simple consumer acknowledges some messages, and the others are redelivered at the time that it sets. */
    private void simple(String topic) throws Exception {
        try (Producer producer = producer(topic); SimpleConsumer consumer = simpleConsumer(topic + "_group", topic)) {
            receive(consumer, 1, new ArrayList<>(), 0);
            for (int i = 0; i < 10; i++) {
                producer.send(message(topic, "m" + i).build());
            }
            List<MessageView> first = new ArrayList<>();
            receive(consumer, 16, first, 10);
            for (MessageView message : first) {
                if (text(message).equals("m3")) {
                    consumer.changeInvisibleDuration(message, Duration.ofSeconds(1));
                } else {
                    consumer.ack(message);
                }
            }
            List<MessageView> second = new ArrayList<>();
            receive(consumer, 16, second, 1);
            check(text(second.get(0)).equals("m3") && second.get(0).getDeliveryAttempt() == 2, "expected m3 a second time, got %s", second);
            consumer.ack(second.get(0));
        }
    }

    private static void receive(SimpleConsumer consumer, int most, List<MessageView> into, int count) throws Exception {
        eventually(count + " messages", into, () -> {
            into.addAll(consumer.receive(most, INVISIBLE_TIME));
            return into.size() >= count;
        });
    }

    /** A message whose listener fails is redelivered. */
    private void again(String topic) throws Exception {
        ConcurrentLinkedQueue<Integer> attempts = new ConcurrentLinkedQueue<>();
        try (PushConsumer consumer = consumer(topic, FilterExpression.SUB_ALL, m -> {
            attempts.add(m.getDeliveryAttempt());
            return m.getDeliveryAttempt() < 2 ? ConsumeResult.FAILURE : ConsumeResult.SUCCESS;
        }); Producer producer = producer(topic)) {
            producer.send(message(topic, "m").build());
            eventually("two deliveries", attempts, () -> attempts.size() >= 2);
            check(List.copyOf(attempts).equals(List.of(1, 2)), "expected attempts 1 and 2, got %s", attempts);
        }
    }

    /**
     * A message that always fails is delivered twice, because its group allows one retry, and then becomes a dead
     * letter. In a FIFO group, the next message waits until then.
     */
    private void deadLetter(String topic, boolean ordered) throws Exception {
        ConcurrentLinkedQueue<String> got = new ConcurrentLinkedQueue<>();
        try (PushConsumer consumer = consumer(topic, FilterExpression.SUB_ALL, m -> {
            got.add(text(m) + m.getDeliveryAttempt());
            return text(m).equals("bad") ? ConsumeResult.FAILURE : ConsumeResult.SUCCESS;
        }); Producer producer = producer(topic); SimpleConsumer reader = simpleConsumer(topic + "_reader", "%DLQ%" + topic + "_group")) {
            for (String body : List.of("bad", "good")) {
                MessageBuilder message = message(topic, body).setTag("t");
                producer.send((ordered ? message.setMessageGroup("one") : message).build());
            }
            List<MessageView> dead = new ArrayList<>();
            receive(reader, 16, dead, 1);
            check(dead.size() == 1 && text(dead.get(0)).equals("bad") && dead.get(0).getTag().orElse("").equals("t"), "dead letters: %s", dead);
            reader.ack(dead.get(0));
            eventually("three deliveries", got, () -> got.size() >= 3);
            List<String> deliveries = ordered ? List.copyOf(got) : got.stream().sorted().toList();
            check(deliveries.equals(List.of("bad1", "bad2", "good1")), "got %s", got);
        }
    }

    /** Messages of one group are consumed in the order in which they were sent. */
    private void fifo(String topic) throws Exception {
        ConcurrentLinkedQueue<String> got = new ConcurrentLinkedQueue<>();
        try (PushConsumer consumer = consumer(topic, FilterExpression.SUB_ALL, m -> {
            got.add(text(m));
            return ConsumeResult.SUCCESS;
        }); Producer producer = producer(topic)) {
            List<String> expected = new ArrayList<>();
            for (int i = 0; i < 20; i++) {
                producer.send(message(topic, "m" + i).setMessageGroup("one").build());
                expected.add("m" + i);
            }
            eventually("20 messages", got, () -> got.size() >= 20);
            check(List.copyOf(got).equals(expected), "expected %s, got %s", expected, got);
        }
    }

    /** A timer message is not delivered before it is due. */
    private void delay(String topic) throws Exception {
        ConcurrentLinkedQueue<Long> early = new ConcurrentLinkedQueue<>();
        long due = System.currentTimeMillis() + 3_000;
        try (PushConsumer consumer = consumer(topic, FilterExpression.SUB_ALL, m -> {
            early.add(due - System.currentTimeMillis());
            return ConsumeResult.SUCCESS;
        }); Producer producer = producer(topic)) {
            producer.send(message(topic, "m").setDeliveryTimestamp(due).build());
            eventually("the message", early, () -> !early.isEmpty());
            check(early.peek() <= 0, "%d ms early", early.peek());
        }
    }

    /** Committed messages are delivered, and rolled-back messages are not. */
    private void transaction(String topic) throws Exception {
        ConcurrentLinkedQueue<String> got = new ConcurrentLinkedQueue<>();
        try (PushConsumer consumer = consumer(topic, FilterExpression.SUB_ALL, m -> {
            got.add(text(m));
            return ConsumeResult.SUCCESS;
        }); Producer producer = PROVIDER.newProducerBuilder().setClientConfiguration(configuration).setTopics(topic)
            .setTransactionChecker(m -> TransactionResolution.UNKNOWN).build()) {
            for (boolean commit : new boolean[] {false, true}) {
                Transaction transaction = producer.beginTransaction();
                producer.send(message(topic, commit ? "committed" : "rolled back").build(), transaction);
                if (commit) {
                    transaction.commit();
                } else {
                    transaction.rollback();
                }
            }
            eventually("the committed message", got, () -> !got.isEmpty());
            Thread.sleep(500);
            check(List.copyOf(got).equals(List.of("committed")), "got %s", got);
        }
    }

    /** The broker sends a transaction check for a transaction that its producer left open. */
    private void orphan(String topic) throws Exception {
        ConcurrentLinkedQueue<String> got = new ConcurrentLinkedQueue<>();
        try (PushConsumer consumer = consumer(topic, FilterExpression.SUB_ALL, m -> {
            got.add(text(m));
            return ConsumeResult.SUCCESS;
        }); Producer producer = PROVIDER.newProducerBuilder().setClientConfiguration(configuration).setTopics(topic)
            .setTransactionChecker(m -> TransactionResolution.COMMIT).build()) {
            producer.send(message(topic, "forgotten").build(), producer.beginTransaction());
            eventually("the forgotten message", got, () -> !got.isEmpty());
        }
    }

    /** A consumer filters with an expression over properties. */
    private void sql(String topic) throws Exception {
        ConcurrentLinkedQueue<String> got = new ConcurrentLinkedQueue<>();
        FilterExpression filter = new FilterExpression("n > 7 AND kind = 'a'", FilterExpressionType.SQL92);
        try (PushConsumer consumer = consumer(topic, filter, m -> {
            got.add(text(m));
            return ConsumeResult.SUCCESS;
        }); Producer producer = producer(topic)) {
            for (int i = 0; i < 10; i++) {
                Message message = message(topic, "m" + i).addProperty("n", "" + i).addProperty("kind", i == 8 ? "b" : "a").build();
                producer.send(message);
            }
            eventually("m9", got, () -> !got.isEmpty());
            Thread.sleep(500);
            check(List.copyOf(got).equals(List.of("m9")), "got %s", got);
        }
    }
}
