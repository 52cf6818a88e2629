import org.apache.rocketmq.client.annotation.RocketMQMessageListener;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.core.RocketMQClientTemplate;
import org.apache.rocketmq.client.core.RocketMQListener;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;

/** The driver of rocketmq-v5-client-spring-boot-starter. */
final class SpringGrpc extends SpringDriver<RocketMQClientTemplate> {
    public static void main(String[] arguments) {
        new SpringGrpc().run();
    }

    @Override
    RocketMQClientTemplate producer(String name, String server) {
        return start(Sender.class, "rocketmq.producer.endpoints=" + server,
            "rocketmq.producer.request-timeout=" + REQUEST_TIMEOUT_SECONDS).getBean(RocketMQClientTemplate.class);
    }

    @Override
    String send(RocketMQClientTemplate template, String topic, String tag, byte[] body) {
        return template.syncSendNormalMessage(topic + ":" + tag, body).getMessageId().toString();
    }

    @Override
    void consume(String name, String server, String topic, String group, boolean broadcasts) {
        start(Listener.class, "driver.server=" + server, "driver.name=" + name, "driver.topic=" + topic, "driver.group=" + group);
    }

    @EnableAutoConfiguration
    static class Sender {
    }

    @EnableAutoConfiguration
    @RocketMQMessageListener(endpoints = "${driver.server}", topic = "${driver.topic}", consumerGroup = "${driver.group}",
        tag = "*", requestTimeout = REQUEST_TIMEOUT_SECONDS)
    static class Listener implements RocketMQListener {
        @Value("${driver.name}")
        private String name;

        @Override
        public ConsumeResult consume(MessageView message) {
            return Grpc.deliver(name, message);
        }
    }
}
