package ringmq.interop;

import java.util.Scanner;
import org.apache.rocketmq.client.consumer.DefaultLitePullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.remoting.protocol.heartbeat.MessageModel;
import org.apache.rocketmq.tools.command.MQAdminStartup;

/**
 * Push, orderly, broadcasting and lite pull consumers: {@code Delivery NAMESRV TOPIC}.
 * tests/deploy/delivery/consumers.py describes the input and output.
 */
public final class Delivery {
    /** The first request of a JVM on a busy host takes longer than the default. */
    private static final int REQUEST_TIMEOUT_MS = 30_000;
    private static String namesrv;
    private static String topic;

    private Delivery() {
    }

    public static void main(String[] arguments) throws Exception {
        namesrv = arguments[0];
        topic = arguments[1];
        concurrent("push", MessageModel.CLUSTERING);
        concurrent("broadcasting", MessageModel.BROADCASTING);
        orderly("orderly");
        litePull("lite_pull");
        for (Scanner input = new Scanner(System.in); input.hasNextLine(); System.out.println("DONE")) {
            String command = input.nextLine();
            switch (command) {
                case "pause" -> Listeners.RUNNING.acquire();
                case "resume" -> Listeners.RUNNING.release();
                default -> MQAdminStartup.main0((command + " -n " + namesrv).split(" "), null);
            }
        }
        // The clients' threads would keep the JVM running.
        Runtime.getRuntime().halt(0);
    }

    private static DefaultMQPushConsumer push(String group) throws MQClientException {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group);
        consumer.setNamesrvAddr(namesrv);
        consumer.setMqClientApiTimeout(REQUEST_TIMEOUT_MS);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(topic, "*");
        return consumer;
    }

    private static void concurrent(String group, MessageModel model) throws MQClientException {
        DefaultMQPushConsumer consumer = push(group);
        consumer.setMessageModel(model);
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            Listeners.consume(group, messages);
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
    }

    private static void orderly(String group) throws MQClientException {
        DefaultMQPushConsumer consumer = push(group);
        consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
            Listeners.consume(group, messages);
            return ConsumeOrderlyStatus.SUCCESS;
        });
        consumer.start();
    }

    private static void litePull(String group) throws MQClientException {
        DefaultLitePullConsumer consumer = new DefaultLitePullConsumer(group);
        consumer.setNamesrvAddr(namesrv);
        consumer.setMqClientApiTimeout(REQUEST_TIMEOUT_MS);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(topic, "*");
        consumer.start();
        new Thread(() -> {
            while (true) {
                Listeners.consume(group, consumer.poll());
            }
        }).start();
    }
}
