package ringmq.interop;

import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import org.apache.rocketmq.client.consumer.DefaultLitePullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.MessageConst;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;

/**
 * Two jobs that read a topic to its end: {@code Jobs NAMESRV BROKER_NAME TOPIC SAVED:LAST...}. Each pair has a queue's
 * saved offset, and the offset of its last message or -1. tests/deploy/ordinary_day/published.py reads the output.
 */
public final class Jobs {
    /** The first request of a JVM on a busy host takes longer than the default. */
    private static final int REQUEST_TIMEOUT_MS = 30_000;
    private static final long BACKLOG_LIMIT = 100_000;

    private record Queue(MessageQueue name, long savedOffset, long lastOffset) {
    }

    private Jobs() {
    }

    public static void main(String[] arguments) {
        List<Queue> queues = new ArrayList<>();
        for (String pair : List.of(arguments).subList(3, arguments.length)) {
            String[] offsets = pair.split(":");
            MessageQueue name = new MessageQueue(arguments[2], arguments[1], queues.size());
            queues.add(new Queue(name, Long.parseLong(offsets[0]), Long.parseLong(offsets[1])));
        }
        int status = 0;
        try {
            resume(arguments[0], queues);
            dropLargeBacklog(arguments[0], arguments[2], queues);
        } catch (MQClientException | InterruptedException | RuntimeException error) {
            error.printStackTrace();
            status = 1;
        }
        // The clients' threads would keep the JVM running.
        Runtime.getRuntime().halt(status);
    }

    /** Seeks to the saved offsets, as Flink does when it restores a checkpoint. */
    private static void resume(String namesrv, List<Queue> queues) throws MQClientException {
        DefaultLitePullConsumer consumer = new DefaultLitePullConsumer("java_seek");
        consumer.setNamesrvAddr(namesrv);
        consumer.setMqClientApiTimeout(REQUEST_TIMEOUT_MS);
        consumer.setAutoCommit(false);
        List<MessageQueue> names = queues.stream().map(Queue::name).toList();
        consumer.assign(names);
        // No queue may pull until all seeks are done. A seek interrupts a pooled thread, which may be pulling another
        // queue by then, and the client forgets a seek whose first pull fails.
        consumer.pause(names);
        consumer.start();
        Map<Integer, Long> awaited = new HashMap<>();
        for (Queue queue : queues) {
            try {
                consumer.seek(queue.name(), queue.savedOffset());
            } catch (MQClientException error) {
                if (!error.getMessage().contains("Seek offset illegal")) {
                    throw error;
                }
                System.out.println("REFUSED " + queue);
                continue;
            }
            if (queue.savedOffset() <= queue.lastOffset()) {
                awaited.put(queue.name().getQueueId(), queue.lastOffset());
            }
        }
        consumer.resume(names.stream().filter(name -> awaited.containsKey(name.getQueueId())).toList());
        while (!awaited.isEmpty()) {
            for (MessageExt message : consumer.poll()) {
                String position = message.getQueueId() + " " + message.getQueueOffset();
                System.out.println("POLLED " + position + " " + label(message));
                awaited.remove(message.getQueueId(), message.getQueueOffset());
            }
        }
    }

    /** A new group whose listener drops the messages far below MAX_OFFSET, as Apache's best practices show. */
    private static void dropLargeBacklog(String namesrv, String topic, List<Queue> queues)
        throws MQClientException, InterruptedException {
        Map<Integer, Long> awaited = new ConcurrentHashMap<>();
        queues.stream().filter(queue -> queue.lastOffset() >= 0)
            .forEach(queue -> awaited.put(queue.name().getQueueId(), queue.lastOffset()));
        CountDownLatch unfinished = new CountDownLatch(awaited.size());
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer("java_backlog_" + System.nanoTime());
        consumer.setNamesrvAddr(namesrv);
        consumer.setMqClientApiTimeout(REQUEST_TIMEOUT_MS);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        // With one thread, a queue's last message is also the last that the listener sees.
        consumer.setConsumeThreadMin(1);
        consumer.setConsumeThreadMax(1);
        consumer.subscribe(topic, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            for (MessageExt message : messages) {
                long maxOffset = Long.parseLong(message.getProperty(MessageConst.PROPERTY_MAX_OFFSET));
                if (maxOffset - message.getQueueOffset() <= BACKLOG_LIMIT) {
                    System.out.println("KEPT " + label(message));
                }
                if (awaited.remove(message.getQueueId(), message.getQueueOffset())) {
                    unfinished.countDown();
                }
            }
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        unfinished.await();
    }

    private static String label(MessageExt message) {
        return new String(message.getBody(), StandardCharsets.UTF_8);
    }
}
