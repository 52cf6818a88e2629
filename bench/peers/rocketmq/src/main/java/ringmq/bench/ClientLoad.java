package ringmq.bench;

import com.alibaba.fastjson2.JSON;
import java.time.Duration;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.LongAdder;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;

/**
 * Sends synchronously from 64 threads through one producer with default settings, and prints a report with the field
 * names of mqbench. With a push consumer, a message counts when it is consumed.
 *
 * <p>Arguments: "send" or "e2e", the name server, the broker's process id, the seconds of warm-up and of measurement.
 */
public final class ClientLoad {
    private static final String TOPIC = "bench";
    private static final int THREADS = 64;
    private static final int BODY_BYTES = 1024;
    /** Without a limit, the producer could leave the consumer behind, and the CPU time would include unread messages. */
    private static final int UNCONSUMED_MAX = 4096;
    private static final int FIRST_MESSAGE_LIMIT_S = 120;

    private final boolean consumes;
    private final Semaphore window = new Semaphore(UNCONSUMED_MAX);
    private final CountDownLatch firstMessage = new CountDownLatch(1);
    private final LongAdder messages = new LongAdder();
    private final Map<String, Long> errorsByCause = new ConcurrentHashMap<>();

    private ClientLoad(boolean consumes) {
        this.consumes = consumes;
    }

    public static void main(String[] arguments) {
        int status = 0;
        try {
            ClientLoad load = new ClientLoad(arguments[0].equals("e2e"));
            load.start(arguments[1]);
            ProcessHandle broker = ProcessHandle.of(Long.parseLong(arguments[2])).orElseThrow();
            Map<String, Object> report = load.measure(broker, Long.parseLong(arguments[3]), Long.parseLong(arguments[4]));
            System.out.println(JSON.toJSONString(report));
        } catch (Exception error) {
            error.printStackTrace();
            status = 1;
        }
        // The senders never stop by themselves.
        Runtime.getRuntime().halt(status);
    }

    private void start(String namesrv) throws MQClientException {
        if (consumes) {
            startConsumer(namesrv);
        }
        DefaultMQProducer producer = new DefaultMQProducer("bench-producer");
        producer.setNamesrvAddr(namesrv);
        producer.start();
        byte[] body = new byte[BODY_BYTES];
        new Random().nextBytes(body);
        for (int thread = 0; thread < THREADS; thread++) {
            new Thread(() -> sendForever(producer, body)).start();
        }
    }

    private void startConsumer(String namesrv) throws MQClientException {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer("bench-consumer");
        consumer.setNamesrvAddr(namesrv);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(TOPIC, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (batch, context) -> {
            count(batch.size());
            window.release(batch.size());
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
    }

    private void sendForever(DefaultMQProducer producer, byte[] body) {
        while (true) {
            if (consumes) {
                window.acquireUninterruptibly();
            }
            String outcome;
            try {
                outcome = producer.send(new Message(TOPIC, body)).getSendStatus().name();
            } catch (Exception error) {
                outcome = error.getClass().getSimpleName();
            }
            if (!outcome.equals(SendStatus.SEND_OK.name())) {
                errorsByCause.merge(outcome, 1L, Long::sum);
                window.release();
            } else if (!consumes) {
                count(1);
            }
        }
    }

    private void count(int number) {
        messages.add(number);
        firstMessage.countDown();
    }

    private Map<String, Object> measure(ProcessHandle broker, long warmupSeconds, long seconds)
            throws InterruptedException {
        if (!firstMessage.await(FIRST_MESSAGE_LIMIT_S, TimeUnit.SECONDS)) {
            throw new IllegalStateException("no message within " + FIRST_MESSAGE_LIMIT_S + " s: " + errorsByCause);
        }
        TimeUnit.SECONDS.sleep(warmupSeconds);
        errorsByCause.clear();
        Sample first = sample(broker);
        TimeUnit.SECONDS.sleep(seconds);
        Sample last = sample(broker);
        double counted = last.messages - first.messages;
        Map<String, Long> errors = Map.copyOf(errorsByCause);
        return Map.of(
            "messages_per_second", counted * 1e9 / (last.timeNs - first.timeNs),
            "server", Map.of("cpu_us_per_message", last.brokerCpu.minus(first.brokerCpu).toNanos() / 1e3 / counted),
            "errors", errors.values().stream().mapToLong(Long::longValue).sum(),
            "errors_by_cause", errors);
    }

    private Sample sample(ProcessHandle broker) {
        return new Sample(broker.info().totalCpuDuration().orElseThrow(), System.nanoTime(), messages.sum());
    }

    private record Sample(Duration brokerCpu, long timeNs, long messages) {}
}
