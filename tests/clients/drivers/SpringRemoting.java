import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.protocol.heartbeat.MessageModel;
import org.apache.rocketmq.spring.annotation.RocketMQMessageListener;
import org.apache.rocketmq.spring.core.RocketMQListener;
import org.apache.rocketmq.spring.core.RocketMQPushConsumerLifecycleListener;
import org.apache.rocketmq.spring.core.RocketMQTemplate;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;

/** The driver of rocketmq-spring-boot-starter. */
final class SpringRemoting extends SpringDriver<RocketMQTemplate> {
    public static void main(String[] arguments) {
        new SpringRemoting().run();
    }

    @Override
    RocketMQTemplate producer(String name, String server) {
        return start(Sender.class, "rocketmq.name-server=" + server, "rocketmq.producer.group=" + name,
            "rocketmq.producer.send-message-timeout=" + REQUEST_TIMEOUT_SECONDS * 1000).getBean(RocketMQTemplate.class);
    }

    @Override
    String send(RocketMQTemplate template, String topic, String tag, byte[] body) {
        return template.syncSend(topic + ":" + tag, body).getMsgId();
    }

    @Override
    void consume(String name, String server, String topic, String group, boolean broadcasts) {
        start(Listener.class, "rocketmq.name-server=" + server, "driver.name=" + name, "driver.topic=" + topic,
            "driver.group=" + group, "driver.broadcasts=" + broadcasts);
    }

    @EnableAutoConfiguration
    static class Sender {
    }

    @EnableAutoConfiguration
    @RocketMQMessageListener(topic = "${driver.topic}", consumerGroup = "${driver.group}")
    static class Listener implements RocketMQListener<MessageExt>, RocketMQPushConsumerLifecycleListener {
        @Value("${driver.name}")
        private String name;
        @Value("${driver.broadcasts}")
        private boolean broadcasts;

        /** The annotation takes no placeholders for these two. */
        @Override
        public void prepareStart(DefaultMQPushConsumer consumer) {
            consumer.setInstanceName(name);
            consumer.setMessageModel(broadcasts ? MessageModel.BROADCASTING : MessageModel.CLUSTERING);
        }

        @Override
        public void onMessage(MessageExt message) {
            if (!isAccepted(name, message.getBody())) {
                throw new IllegalStateException("the test fails this delivery");
            }
        }
    }
}
