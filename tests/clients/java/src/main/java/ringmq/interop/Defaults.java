package ringmq.interop;

import static ringmq.interop.World.bytes;
import static ringmq.interop.World.sent;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;
import java.util.concurrent.ThreadLocalRandom;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.selector.SelectMessageQueueByHash;
import org.apache.rocketmq.client.utils.MessageUtil;
import org.apache.rocketmq.common.message.Message;

/**
 * Plain, ordered and request-reply clients with default settings: {@code Defaults NAMESRV}. They need the topics
 * {@code plain}, {@code ordered} and {@code requests}. For each line of input, it waits until each client has made
 * progress, and prints {@code PROGRESS failedSends=N} with the causes.
 */
public final class Defaults {
    private static final long TIMEOUT_MS = 3_000;
    private static final Map<String, Integer> FAILURES = new ConcurrentHashMap<>();

    private Defaults() {
    }

    public static void main(String[] arguments) throws Exception {
        // A JVM loads Netty during its first request, which can exceed the default timeout on a busy machine.
        new World.Cluster(arguments[0]).close();
        // Each client refreshes its routes on its own timer. One requester starts before the replier and one after it.
        DefaultMQProducer early = producer(arguments[0], "early");
        startReplier(arguments[0]);
        DefaultMQProducer late = producer(arguments[0], "late");
        // The consumer may still be waiting for its queues.
        early.request(message("requests"), 60_000);
        List<Semaphore> successes = List.of(
            repeat("plain", () -> sent(early.send(message("plain")))),
            repeat("ordered", () -> sent(late.send(message("ordered"), new SelectMessageQueueByHash(), ThreadLocalRandom.current().nextInt(64)))),
            repeat("early request", () -> early.request(message("requests"), TIMEOUT_MS)),
            repeat("late request", () -> late.request(message("requests"), TIMEOUT_MS)));
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        while (input.readLine() != null) {
            successes.forEach(Semaphore::drainPermits);
            successes.forEach(client -> client.acquireUninterruptibly(16));
            System.out.println("PROGRESS failedSends=" + FAILURES.values().stream().mapToInt(count -> count).sum() + " " + FAILURES);
        }
        System.exit(0);
    }

    private static Message message(String topic) {
        return new Message(topic, bytes("body"));
    }

    private static DefaultMQProducer producer(String namesrv, String group) throws Exception {
        DefaultMQProducer producer = new DefaultMQProducer(group);
        producer.setNamesrvAddr(namesrv);
        producer.start();
        return producer;
    }

    private static void startReplier(String namesrv) throws Exception {
        DefaultMQProducer replier = producer(namesrv, "replier");
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer("repliers");
        consumer.setNamesrvAddr(namesrv);
        consumer.subscribe("requests", "*");
        consumer.setMessageListener((MessageListenerConcurrently) (requests, context) -> {
            requests.forEach(request -> attempt("reply", () -> sent(replier.send(MessageUtil.createReplyMessage(request, bytes("reply"))))));
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
    }

    /** Returns a semaphore that gets a permit for each success. */
    private static Semaphore repeat(String name, Callable<?> send) {
        Semaphore successes = new Semaphore(0);
        new Thread(() -> {
            while (true) {
                successes.release(attempt(name, send) ? 1 : 0);
                try {
                    Thread.sleep(100);
                } catch (InterruptedException e) {
                    return;
                }
            }
        }).start();
        return successes;
    }

    private static boolean attempt(String name, Callable<?> send) {
        try {
            send.call();
            return true;
        } catch (Exception | AssertionError e) {
            FAILURES.merge((name + ": " + e + ", caused by " + e.getCause()).replaceAll("\\s+", " ").replaceAll("\\[\\d+]ms", "N ms"), 1, Integer::sum);
            return false;
        }
    }
}
