package ringmq.old;

import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.apache.rocketmq.client.consumer.DefaultMQPullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.MessageSelector;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueAveragely;
import org.apache.rocketmq.client.exception.MQBrokerException;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.SendCallback;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.client.producer.selector.SelectMessageQueueByHash;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageAccessor;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;
import org.apache.rocketmq.remoting.RPCHook;

/**
 * What applications do with remoting clients from 4.2 on, in Java 8. All scenarios share the topic {@code old}; each has
 * its own tag and consumer group. Subclasses supply the calls that differ between versions.
 */
abstract class Scenarios {
    private static final String TOPIC = "old";
    /** The class of response codes moved to another package in 5.0. */
    private static final int TOPIC_NOT_EXIST = 17;
    private static final long LIMIT_NANOS = 90_000_000_000L;
    /** Long enough for the client to compress it. */
    private static final String LARGE = String.join("", Collections.nCopies(1_000, "large"));

    private final RPCHook hook;
    private final long start = System.nanoTime();
    private int passed;
    private int failed;

    Scenarios(RPCHook hook) {
        this.hook = hook;
    }

    /** Makes the producer respond to transaction checks with {@link #check}. */
    abstract void listen(TransactionMQProducer producer);

    /** Sends a half message, and ends its transaction with {@link #decide}. */
    abstract void sendInTransaction(TransactionMQProducer producer, Message message) throws Exception;

    static LocalTransactionState decide(Message message) {
        switch (text(message)) {
            case "commit":
                return LocalTransactionState.COMMIT_MESSAGE;
            case "rollback":
                return LocalTransactionState.ROLLBACK_MESSAGE;
            default:
                return LocalTransactionState.UNKNOW;
        }
    }

    /** Only "check" is decided by a transaction check, so "commit" arrives only if END_TRANSACTION is served. */
    static LocalTransactionState check(Message message) {
        return text(message).equals("check") ? LocalTransactionState.COMMIT_MESSAGE : LocalTransactionState.UNKNOW;
    }

    /** Runs all scenarios and exits. The arguments are {@code --namesrv HOST:PORT}. */
    void run(String[] arguments) throws Exception {
        System.setProperty("rocketmq.namesrv.addr", arguments[1]);
        // A new group starts to read its retry topic at its second rebalance, by default after 20 s.
        System.setProperty("rocketmq.client.rebalance.waitInterval", "1000");
        TransactionMQProducer producer = new TransactionMQProducer("old", hook);
        producer.setSendMsgTimeout(20_000);
        listen(producer);
        producer.start();
        try {
            await("route", () -> hasRoute(producer));
            Map<String, Callable<Boolean>> scenarios = new LinkedHashMap<>();
            scenarios.put("plain", plain(producer));
            scenarios.put("ordered", ordered(producer));
            scenarios.put("delayed", delayed(producer));
            scenarios.put("transactions", transactions(producer));
            scenarios.put("retry_to_dead_letter", deadLetter(producer));
            scenarios.put("tag_filter", tags(producer));
            scenarios.put("sql_filter", sql(producer));
            scenarios.put("offsets", () -> {
                SendResult last = producer.send(message("offsets", "last"));
                return producer.minOffset(last.getMessageQueue()) == 0 && producer.maxOffset(last.getMessageQueue()) == last.getQueueOffset() + 1;
            });
            SendResult sent = producer.send(message("query", "wanted"));
            scenarios.put("message_by_id_and_key", () -> text(producer.viewMessage(TOPIC, sent.getOffsetMsgId())).equals("wanted")
                && producer.queryMessage(TOPIC, "wanted", 8, 0, Long.MAX_VALUE).getMessageList().size() == 1);
            scenarios.forEach(this::await);
            // A duplicate or unwanted message can arrive after its scenario first holds.
            scenarios.forEach(this::report);
        } catch (Exception error) {
            error.printStackTrace();
            System.exit(1);
        }
        System.out.printf("TOTAL passed=%d failed=%d ms=%d%n", passed, failed, (System.nanoTime() - start) / 1_000_000);
        System.exit(failed);
    }

    /**
     * The first lookup of a cold JVM can exceed the client's fixed 3 s. A send then uses the route of the default topic,
     * whose queues this topic lacks.
     */
    private static boolean hasRoute(TransactionMQProducer producer) {
        try {
            return !producer.fetchPublishMessageQueues(TOPIC).isEmpty();
        } catch (MQClientException error) {
            System.out.println("no route yet: " + error.getCause());
            return false;
        }
    }

    // Each scenario starts its work, and returns a condition that must become true or throw.

    private Callable<Boolean> plain(TransactionMQProducer producer) throws Exception {
        producer.send(message("plain", "sync"));
        producer.send(Arrays.asList(message("plain", "batch1"), message("plain", "batch2")));
        producer.send(new Message(TOPIC, "plain", LARGE.getBytes(StandardCharsets.UTF_8)));
        producer.sendOneway(message("plain", "oneway"));
        CompletableFuture<SendResult> response = new CompletableFuture<>();
        producer.send(message("plain", "async"), new SendCallback() {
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
        return inAnyOrder(collect(consumer("plain", "plain")), "sync", "batch1", "batch2", LARGE, "oneway", "async");
    }

    /** The listener fails once in the middle, and no later message may pass that one. */
    private Callable<Boolean> ordered(TransactionMQProducer producer) throws Exception {
        List<String> expected = IntStream.range(0, 20).mapToObj(i -> "m" + i).collect(Collectors.toList());
        for (String body : expected) {
            producer.send(message("ordered", body), new SelectMessageQueueByHash(), "one key");
        }
        List<String> got = new CopyOnWriteArrayList<>();
        DefaultMQPushConsumer consumer = consumer("ordered", "ordered");
        consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
            if (text(messages.get(0)).equals("m7") && messages.get(0).getReconsumeTimes() == 0) {
                return ConsumeOrderlyStatus.SUSPEND_CURRENT_QUEUE_A_MOMENT;
            }
            got.add(text(messages.get(0)));
            return ConsumeOrderlyStatus.SUCCESS;
        });
        consumer.start();
        return () -> matches(got, expected);
    }

    /** The consumer starts first, so that an early delivery is visible. Delay level 2 is 5 s. */
    private Callable<Boolean> delayed(TransactionMQProducer producer) throws Exception {
        Map<String, Long> due = new ConcurrentHashMap<>();
        List<String> got = new CopyOnWriteArrayList<>();
        DefaultMQPushConsumer consumer = consumer("delayed", "delayed");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            String body = text(messages.get(0));
            got.add(System.currentTimeMillis() < due.get(body) ? body + " too early" : body);
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        due.put("level", System.currentTimeMillis() + 5_000);
        Message level = message("delayed", "level");
        level.setDelayTimeLevel(2);
        producer.send(level);
        due.put("timer", System.currentTimeMillis() + 3_000);
        Message timer = message("delayed", "timer");
        // Clients from 5.0 on reject this name as a user property.
        MessageAccessor.putProperty(timer, "TIMER_DELAY_SEC", "3");
        producer.send(timer);
        return inAnyOrder(got, "level", "timer");
    }

    private Callable<Boolean> transactions(TransactionMQProducer producer) throws Exception {
        for (String body : Arrays.asList("rollback", "commit", "check")) {
            sendInTransaction(producer, message("transaction", body));
        }
        return inAnyOrder(collect(consumer("transaction", "transaction")), "commit", "check");
    }

    @SuppressWarnings("deprecation")
    private Callable<Boolean> deadLetter(TransactionMQProducer producer) throws Exception {
        SendResult sent = producer.send(message("failing", "bad"));
        List<String> got = new CopyOnWriteArrayList<>();
        DefaultMQPushConsumer consumer = consumer("failing", "failing");
        consumer.setMaxReconsumeTimes(2);
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            got.add(messages.get(0).getTopic() + " " + text(messages.get(0)) + messages.get(0).getReconsumeTimes());
            context.setDelayLevelWhenNextConsume(1);
            return ConsumeConcurrentlyStatus.RECONSUME_LATER;
        });
        consumer.start();
        DefaultMQPullConsumer reader = new DefaultMQPullConsumer("old_reader", hook);
        reader.start();
        String topic = "%DLQ%old_failing";
        return () -> {
            if (!matches(got, Arrays.asList("old bad0", "old bad1", "old bad2"))) {
                return false;
            }
            List<MessageExt> dead;
            try {
                dead = reader.pull(new MessageQueue(topic, sent.getMessageQueue().getBrokerName(), 0), "*", 0, 8).getMsgFoundList();
            } catch (MQBrokerException error) {
                if (error.getResponseCode() == TOPIC_NOT_EXIST) {
                    return false;
                }
                throw error;
            }
            return dead != null
                && matches(dead.stream().map(m -> text(m) + m.getMsgId()).collect(Collectors.toList()), Arrays.asList("bad" + sent.getMsgId()));
        };
    }

    /** "Aa" and "BB" have the same hash code. */
    private Callable<Boolean> tags(TransactionMQProducer producer) throws Exception {
        for (String tag : Arrays.asList("BB", "other", "Aa", "second")) {
            producer.send(message(tag, tag));
        }
        return inAnyOrder(collect(consumer("tags", "Aa || second")), "Aa", "second");
    }

    private Callable<Boolean> sql(TransactionMQProducer producer) throws Exception {
        for (int i = 0; i < 10; i++) {
            Message message = message("sql", "n" + i);
            message.putUserProperty("n", Integer.toString(i));
            producer.send(message);
        }
        DefaultMQPushConsumer consumer = consumer("sql", "*");
        consumer.subscribe(TOPIC, MessageSelector.bySql("TAGS = 'sql' AND n > 7"));
        return inAnyOrder(collect(consumer), "n8", "n9");
    }

    private DefaultMQPushConsumer consumer(String name, String tags) throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer("old_" + name, hook, new AllocateMessageQueueAveragely());
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(TOPIC, tags);
        return consumer;
    }

    /** Starts the consumer, and returns the list to which it adds each body. */
    private static List<String> collect(DefaultMQPushConsumer consumer) throws Exception {
        List<String> got = new CopyOnWriteArrayList<>();
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            got.add(text(messages.get(0)));
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        return got;
    }

    private static Callable<Boolean> inAnyOrder(List<String> got, String... expected) {
        return () -> matches(got.stream().sorted().collect(Collectors.toList()), Arrays.stream(expected).sorted().collect(Collectors.toList()));
    }

    /** Returns false while messages are missing, and throws if enough have arrived but they are not the expected ones. */
    private static boolean matches(List<String> arriving, List<String> expected) {
        List<String> got = new ArrayList<>(arriving);
        if (got.size() >= expected.size() && !got.equals(expected)) {
            throw new IllegalStateException("expected " + expected + ", got " + got);
        }
        return got.size() >= expected.size();
    }

    private static Message message(String tag, String body) {
        return new Message(TOPIC, tag, body, body.getBytes(StandardCharsets.UTF_8));
    }

    private static String text(Message message) {
        return new String(message.getBody(), StandardCharsets.UTF_8);
    }

    private void await(String name, Callable<Boolean> condition) {
        try {
            while (!condition.call() && System.nanoTime() - start < LIMIT_NANOS) {
                Thread.sleep(100);
            }
        } catch (Exception error) {
            System.out.println(name + ": " + error);
        }
    }

    private void report(String name, Callable<Boolean> condition) {
        try {
            if (!condition.call()) {
                throw new IllegalStateException("not within 90 s");
            }
            System.out.println("PASS " + name);
            passed++;
        } catch (Exception error) {
            System.out.println("FAIL " + name + ": " + error.toString().replaceAll("\\s+", " "));
            failed++;
        }
    }
}
