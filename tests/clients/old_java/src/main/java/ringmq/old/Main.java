package ringmq.old;

import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/** Runs the scenarios with a client from 4.4 on, which signs its requests: {@code Main --namesrv HOST:PORT}. */
public final class Main extends Scenarios implements TransactionListener {
    private Main() {
        super(new AclClientRPCHook(new SessionCredentials(System.getenv("RINGMQ_ACCESS_KEY"), System.getenv("RINGMQ_SECRET_KEY"))));
    }

    public static void main(String[] arguments) throws Exception {
        new Main().run(arguments);
    }

    @Override
    void listen(TransactionMQProducer producer) {
        producer.setTransactionListener(this);
    }

    @Override
    void sendInTransaction(TransactionMQProducer producer, Message message) throws Exception {
        producer.sendMessageInTransaction(message, null);
    }

    @Override
    public LocalTransactionState executeLocalTransaction(Message message, Object argument) {
        return decide(message);
    }

    @Override
    public LocalTransactionState checkLocalTransaction(MessageExt message) {
        return check(message);
    }
}
