import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.message.Message;

/** The driver of rocketmq-client, from 4.2 on. */
final class Remoting extends Driver<DefaultMQProducer> {
    public static void main(String[] arguments) {
        new Remoting().run();
    }

    @Override
    DefaultMQProducer producer(String name, String server) throws Exception {
        DefaultMQProducer producer = new DefaultMQProducer(name);
        producer.setNamesrvAddr(server);
        producer.setInstanceName(name);
        producer.setSendMsgTimeout(REQUEST_TIMEOUT_SECONDS * 1000);
        producer.start();
        return producer;
    }

    @Override
    String send(DefaultMQProducer producer, String topic, String tag, byte[] body) throws Exception {
        return producer.send(new Message(topic, tag, body)).getMsgId();
    }

    @Override
    void consume(String name, String server, String topic, String group, boolean broadcasts) throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group);
        consumer.setNamesrvAddr(server);
        consumer.setInstanceName(name);
        if (broadcasts) {
            // The class of the models moved to another package in 5.1.
            consumer.setMessageModel(Enum.valueOf(consumer.getMessageModel().getDeclaringClass(), "BROADCASTING"));
        }
        consumer.subscribe(topic, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) ->
            isAccepted(name, messages.get(0).getBody())
                ? ConsumeConcurrentlyStatus.CONSUME_SUCCESS : ConsumeConcurrentlyStatus.RECONSUME_LATER);
        consumer.start();
    }
}
