package ringmq.old;

import java.util.List;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueAveragely;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.RPCHook;

/** What applications do with clients from 4.4 on, signed and with default settings: {@code Main --namesrv HOST:PORT}, with topic {@code old}. */
public final class Main {
    private static final String TOPIC = "old";
    private static final RPCHook HOOK =
        new AclClientRPCHook(new SessionCredentials(System.getenv("RINGMQ_ACCESS_KEY"), System.getenv("RINGMQ_SECRET_KEY")));
    private static int passed;
    private static int failed;

    private Main() {
    }

    public static void main(String[] arguments) throws Exception {
        System.setProperty("rocketmq.namesrv.addr", arguments[1]);
        TransactionMQProducer producer = new TransactionMQProducer("old", HOOK);
        producer.setSendMsgTimeout(20_000);
        producer.setTransactionListener(new Decisions());
        producer.start();
        SendResult sent = producer.send(message("plain"));
        producer.send(List.of(message("batch"), message("retry")));
        for (String body : List.of("commit", "check", "rollback")) {
            producer.sendMessageInTransaction(message(body), null);
        }
        Set<String> expected = Set.of("plain", "batch", "retry", "commit", "check");

        Set<String> concurrently = ConcurrentHashMap.newKeySet();
        DefaultMQPushConsumer first = consumer("old_concurrent");
        first.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            if (text(messages.get(0)).equals("retry") && messages.get(0).getReconsumeTimes() == 0) {
                context.setDelayLevelWhenNextConsume(1);
                return ConsumeConcurrentlyStatus.RECONSUME_LATER;
            }
            concurrently.add(text(messages.get(0)));
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        first.start();
        Set<String> orderly = ConcurrentHashMap.newKeySet();
        DefaultMQPushConsumer second = consumer("old_orderly");
        second.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
            orderly.add(text(messages.get(0)));
            return ConsumeOrderlyStatus.SUCCESS;
        });
        second.start();

        await("transactions_and_orderly_consumption", () -> orderly.equals(expected));
        await("retry", () -> concurrently.equals(expected));
        await("offsets", () -> producer.maxOffset(sent.getMessageQueue()) == expected.size() && producer.minOffset(sent.getMessageQueue()) == 0);
        await("message_by_id_and_key", () -> text(producer.viewMessage(TOPIC, sent.getOffsetMsgId())).equals("plain")
            && producer.queryMessage(TOPIC, "plain", 8, 0, Long.MAX_VALUE).getMessageList().size() == 1);
        System.out.printf("TOTAL passed=%d failed=%d ms=0%n", passed, failed);
        System.exit(failed);
    }

    /** Only "check" is decided by a transaction check, so "commit" arrives only if END_TRANSACTION is served. */
    private static final class Decisions implements TransactionListener {
        @Override
        public LocalTransactionState executeLocalTransaction(Message message, Object argument) {
            return switch (text(message)) {
                case "commit" -> LocalTransactionState.COMMIT_MESSAGE;
                case "rollback" -> LocalTransactionState.ROLLBACK_MESSAGE;
                default -> LocalTransactionState.UNKNOW;
            };
        }

        @Override
        public LocalTransactionState checkLocalTransaction(MessageExt message) {
            return text(message).equals("check") ? LocalTransactionState.COMMIT_MESSAGE : LocalTransactionState.UNKNOW;
        }
    }

    private static DefaultMQPushConsumer consumer(String group) throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group, HOOK, new AllocateMessageQueueAveragely());
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(TOPIC, "*");
        return consumer;
    }

    private static Message message(String body) {
        return new Message(TOPIC, "tag", body, body.getBytes());
    }

    private static String text(Message message) {
        return new String(message.getBody());
    }

    private static void await(String name, Callable<Boolean> condition) {
        try {
            for (long end = System.nanoTime() + 90_000_000_000L; !condition.call(); Thread.sleep(100)) {
                if (System.nanoTime() > end) {
                    throw new IllegalStateException("not within 90 s");
                }
            }
            System.out.println("PASS " + name);
            passed++;
        } catch (Exception error) {
            System.out.println("FAIL " + name + ": " + error);
            failed++;
        }
    }
}
