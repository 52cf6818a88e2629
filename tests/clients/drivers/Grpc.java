import java.time.Duration;
import java.util.Map;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;

/** The driver of rocketmq-client-java. */
final class Grpc extends Driver<Producer> {
    private final ClientServiceProvider provider = ClientServiceProvider.loadService();

    public static void main(String[] arguments) {
        new Grpc().run();
    }

    static ConsumeResult deliver(String name, MessageView message) {
        byte[] body = new byte[message.getBody().remaining()];
        message.getBody().get(body);
        return isAccepted(name, body) ? ConsumeResult.SUCCESS : ConsumeResult.FAILURE;
    }

    private static ClientConfiguration configuration(String server) {
        return ClientConfiguration.newBuilder().setEndpoints(server).setRequestTimeout(Duration.ofSeconds(REQUEST_TIMEOUT_SECONDS)).build();
    }

    @Override
    Producer producer(String name, String server) throws Exception {
        return provider.newProducerBuilder().setClientConfiguration(configuration(server)).build();
    }

    @Override
    String send(Producer producer, String topic, String tag, byte[] body) throws Exception {
        return producer.send(provider.newMessageBuilder().setTopic(topic).setTag(tag).setBody(body).build()).getMessageId().toString();
    }

    @Override
    void consume(String name, String server, String topic, String group, boolean broadcasts) throws Exception {
        provider.newPushConsumerBuilder().setClientConfiguration(configuration(server)).setConsumerGroup(group)
            .setSubscriptionExpressions(Map.of(topic, FilterExpression.SUB_ALL))
            .setMessageListener(message -> deliver(name, message)).build();
    }
}
