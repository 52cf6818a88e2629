package ringmq.interop;

import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.remoting.RPCHook;

/**
 * What applications may do in a cluster with authentication enabled: {@code Strangers --namesrv A:P --topic T}. The
 * user of RINGMQ_ACCESS_KEY may only send to T and consume it with the group T_group.
 */
public final class Strangers {
    private Strangers() {
    }

    private interface Step {
        void run() throws Exception;
    }

    /** The first route request includes loading the TLS classes, which can exceed the default of 3 s on a busy host. */
    private static final int TIMEOUT_MS = 20_000;

    private static int passed;
    private static int failed;

    private static void step(String name, Step step) {
        try {
            step.run();
            passed++;
            System.out.printf("PASS %s%n", name);
        } catch (Exception e) {
            failed++;
            System.out.printf("FAIL %s: %s%n", name, e.toString().replaceAll("\\s+", " "));
        }
    }

    public static void main(String[] arguments) {
        Map<String, String> options = new HashMap<>();
        for (int i = 0; i + 1 < arguments.length; i += 2) {
            options.put(arguments[i].substring(2), arguments[i + 1]);
        }
        String namesrv = options.get("namesrv");
        String topic = options.get("topic");
        String user = System.getenv("RINGMQ_ACCESS_KEY");
        RPCHook right = hook(user, System.getenv("RINGMQ_SECRET_KEY"));
        step("a user sends and consumes what it may", () -> {
            send(namesrv, topic, right);
            CountDownLatch came = new CountDownLatch(1);
            DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(topic + "_group", right);
            consumer.setNamesrvAddr(namesrv);
            consumer.setMqClientApiTimeout(TIMEOUT_MS);
            consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
            consumer.subscribe(topic, "*");
            consumer.setMessageListener((MessageListenerConcurrently) (messages, context) -> {
                came.countDown();
                return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            });
            consumer.start();
            boolean arrived = came.await(30, TimeUnit.SECONDS);
            consumer.shutdown();
            Check.that(arrived, "the message came back");
        });
        refused("another topic is refused", "has no permission", () -> send(namesrv, topic + "_other", right));
        refused("a wrong secret is refused", "check signature failed", () -> send(namesrv, topic, hook(user, "wrong-secret")));
        refused("a stranger is refused", "check signature failed", () -> send(namesrv, topic, hook("stranger", "12345678")));
        refused("who says nothing is refused", "not signed", () -> send(namesrv, topic, null));
        System.out.printf("TOTAL passed=%d failed=%d ms=0%n", passed, failed);
        System.exit(failed == 0 ? 0 : 1);
    }

    private static RPCHook hook(String user, String secret) {
        return new AclClientRPCHook(new SessionCredentials(user, secret));
    }

    private static void refused(String name, String why, Step step) {
        step(name, () -> {
            Exception refusal = Check.refused(Exception.class, name, () -> {
                step.run();
                return "SEND_OK";
            });
            StringBuilder text = new StringBuilder();
            for (Throwable cause = refusal; cause != null; cause = cause.getCause()) {
                text.append(cause.getMessage()).append(' ');
            }
            Check.that(text.toString().contains(why), "the reason is \"%s\": %s", why, text);
        });
    }

    private static void send(String namesrv, String topic, RPCHook hook) throws Exception {
        DefaultMQProducer producer = new DefaultMQProducer("strangers", hook);
        producer.setInstanceName(Long.toString(System.nanoTime()));
        producer.setNamesrvAddr(namesrv);
        producer.setMqClientApiTimeout(TIMEOUT_MS);
        producer.setSendMsgTimeout(TIMEOUT_MS);
        producer.setRetryTimesWhenSendFailed(0);
        producer.start();
        try {
            producer.send(new Message(topic, "hello".getBytes(StandardCharsets.UTF_8)));
        } finally {
            producer.shutdown();
        }
    }
}
