package ringmq.old;

import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.common.message.Message;

/** Runs the scenarios with client 4.2, which has no ACL and an older transaction API: {@code Main42 --namesrv HOST:PORT}. */
public final class Main42 extends Scenarios {
    private Main42() {
        super(null);
    }

    public static void main(String[] arguments) throws Exception {
        new Main42().run(arguments);
    }

    @Override
    void listen(TransactionMQProducer producer) {
        producer.setTransactionCheckListener(Scenarios::check);
    }

    @Override
    void sendInTransaction(TransactionMQProducer producer, Message message) throws Exception {
        producer.sendMessageInTransaction(message, (half, argument) -> decide(half), null);
    }
}
