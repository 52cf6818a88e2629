package ringmq.interop;

import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Collectors;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;
import org.apache.rocketmq.tools.command.MQAdminStartup;

/**
 * Moves the queues of a static topic to another broker and back with the published mqadmin, while producers and an
 * orderly consumer keep running: {@code StaticTopics --namesrv HOST:PORT}. Prints one line of results,
 * {@code RESULT name=value ...}.
 */
public final class StaticTopics {
    private static final String TOPIC = "st_orders";
    private static final int QUEUES = 4;
    private static final int LATE = 20;
    private static final int SENDS_PER_PHASE = 400;

    /** Some commands hold a client that can be started only once, so every run creates new command objects. */
    private static final class Fresh extends MQAdminStartup {
        static void run(String line) {
            System.out.println("mqadmin " + line);
            SUB_COMMANDS.clear();
            MQAdminStartup.main0(line.split(" "), null);
        }
    }

    /** A group's deliveries: the count for each message, and the number that were out of order within a queue. */
    private static final class Got {
        final Map<String, Integer> times = new ConcurrentHashMap<>();
        final Map<Integer, Integer> last = new ConcurrentHashMap<>();
        final AtomicInteger outOfOrder = new AtomicInteger();
        final DefaultMQPushConsumer consumer;

        Got(String namesrv, String group) throws Exception {
            consumer = new DefaultMQPushConsumer(group);
            consumer.setNamesrvAddr(namesrv);
            consumer.setInstanceName(group);
            consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
            consumer.subscribe(TOPIC, "*");
            consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
                messages.forEach(this::take);
                return ConsumeOrderlyStatus.SUCCESS;
            });
            consumer.start();
        }

        private void take(MessageExt message) {
            String body = new String(message.getBody());
            if (times.merge(body, 1, Integer::sum) > 1 || !body.startsWith("q")) {
                return;
            }
            int dash = body.indexOf('-');
            int queue = Integer.parseInt(body.substring(1, dash));
            int number = Integer.parseInt(body.substring(dash + 1));
            if (queue != message.getQueueId() || last.getOrDefault(queue, -1) >= number) {
                outOfOrder.incrementAndGet();
            }
            last.put(queue, number);
        }

        long missing(Set<String> sent) {
            return sent.stream().filter(body -> !times.containsKey(body)).count();
        }

        long twice() {
            return times.values().stream().filter(count -> count > 1).count();
        }
    }

    private final String namesrv;
    private final Set<String> sent = ConcurrentHashMap.newKeySet();
    private final Map<String, Integer> failures = new ConcurrentHashMap<>();
    private final AtomicBoolean done = new AtomicBoolean();
    private final AtomicInteger backward = new AtomicInteger();

    private StaticTopics(String namesrv) {
        this.namesrv = namesrv;
    }

    public static void main(String[] arguments) throws Exception {
        new StaticTopics(arguments[1]).run();
        System.exit(0);
    }

    private void run() throws Exception {
        Fresh.run("updateStaticTopic -b broker-a -t " + TOPIC + " -qn " + QUEUES + " -n " + namesrv);
        DefaultMQProducer producer = new DefaultMQProducer("st_producer");
        producer.setNamesrvAddr(namesrv);
        producer.start();
        Check.eventually(20_000, () -> "a route with " + QUEUES + " queues", () -> queues(producer).size() == QUEUES);
        Got live = new Got(namesrv, "st_live");
        List<Thread> senders = new ArrayList<>();
        for (int queue = 0; queue < QUEUES; queue++) {
            int number = queue;
            Thread sender = new Thread(() -> send(producer, number));
            sender.start();
            senders.add(sender);
        }
        awaitSends(2_000);
        for (int i = 0; i < LATE; i++) {
            Message message = new Message(TOPIC, ("late " + i).getBytes());
            message.setDelayTimeLevel(2);
            producer.send(message);
            sent.add("late " + i);
        }
        Fresh.run("remappingStaticTopic -b broker-b -t " + TOPIC + " -n " + namesrv);
        awaitSends(4_000);
        Fresh.run("remappingStaticTopic -b broker-a,broker-b -t " + TOPIC + " -n " + namesrv);
        awaitSends(3_000);
        done.set(true);
        for (Thread sender : senders) {
            sender.join();
        }
        transactions();
        Got fresh = new Got(namesrv, "st_fresh");
        try {
            Check.eventually(60_000, () -> live.missing(sent) + " messages missing", () -> live.missing(sent) == 0);
            Check.eventually(60_000, () -> fresh.missing(sent) + " messages missing", () -> fresh.missing(sent) == 0);
        } catch (Exception e) {
            System.out.println(e.getMessage());
        }
        failures.forEach((reason, count) -> System.out.println(count + " sends failed: " + reason));
        System.out.printf("RESULT sent=%d failed=%d backward=%d live_missing=%d fresh_missing=%d out_of_order=%d twice=%d%n",
            sent.size(), failures.values().stream().mapToInt(Integer::intValue).sum(), backward.get(), live.missing(sent), fresh.missing(sent),
            live.outOfOrder.get() + fresh.outOfOrder.get(), live.twice() + fresh.twice());
    }

    /** Lets the senders run for at least this time. On a busy machine, they need longer to send enough messages. */
    private void awaitSends(long millis) throws Exception {
        int wanted = sent.size() + SENDS_PER_PHASE;
        Thread.sleep(millis);
        Check.eventually(60_000, () -> wanted + " sends; failures: " + failures, () -> sent.size() >= wanted);
    }

    private static List<MessageQueue> queues(DefaultMQProducer producer) {
        try {
            return producer.fetchPublishMessageQueues(TOPIC).stream()
                .sorted(Comparator.comparingInt(MessageQueue::getQueueId))
                .collect(Collectors.toList());
        } catch (Exception e) {
            return List.of();
        }
    }

    /** Sends messages to one queue, waiting for each response before the next send. */
    private void send(DefaultMQProducer producer, int queue) {
        long last = -1;
        for (int number = 0; !done.get(); number++) {
            String body = "q" + queue + "-" + number;
            Message message = new Message(TOPIC, body.getBytes());
            try {
                SendResult result = producer.send(message, (queues, m, q) ->
                    queues.stream().filter(one -> one.getQueueId() == (int) q).findFirst().orElseThrow(), queue);
                sent.add(body);
                // The offset is -1 while the message's position in the logical queue is unknown.
                if (result.getQueueOffset() >= 0) {
                    backward.addAndGet(result.getQueueOffset() <= last ? 1 : 0);
                    last = result.getQueueOffset();
                }
                Thread.sleep(2);
            } catch (Exception e) {
                failures.merge(e.toString().lines().findFirst().orElse("?"), 1, Integer::sum);
            }
        }
    }

    /**
     * The client looks up the broker of a half message under a queue name that does not exist, so it never sends
     * END_TRANSACTION. The broker sends a transaction check after transactionTimeOut, and the response to that check
     * arrives.
     */
    private void transactions() throws Exception {
        TransactionMQProducer producer = new TransactionMQProducer("st_transactions");
        producer.setNamesrvAddr(namesrv);
        producer.setTransactionListener(new TransactionListener() {
            @Override
            public LocalTransactionState executeLocalTransaction(Message message, Object argument) {
                return LocalTransactionState.COMMIT_MESSAGE;
            }

            @Override
            public LocalTransactionState checkLocalTransaction(MessageExt message) {
                return LocalTransactionState.COMMIT_MESSAGE;
            }
        });
        producer.start();
        for (int i = 0; i < 10; i++) {
            producer.sendMessageInTransaction(new Message(TOPIC, ("committed " + i).getBytes()), null);
            sent.add("committed " + i);
        }
    }
}
