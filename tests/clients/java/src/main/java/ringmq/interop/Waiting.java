package ringmq.interop;

import static ringmq.interop.World.bytes;
import static ringmq.interop.World.sent;
import static ringmq.interop.World.text;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.function.Function;
import org.apache.rocketmq.client.exception.MQBrokerException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.client.producer.TransactionSendResult;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/** Pending messages: half messages and timer messages. */
final class Waiting {
    private Waiting() {
    }

    static List<Scenario> scenarios() {
        return List.of(
            Scenario.of("transaction_ends", Waiting::ends),
            Scenario.of("transaction_is_asked_about", Waiting::askedAbout),
            Scenario.alone("timer_delay_seconds", w -> timer(w, 2_000, message -> message.setDelayTimeSec(2))),
            Scenario.alone("timer_delay_ms", w -> timer(w, 1_234, message -> message.setDelayTimeMs(1_234))),
            Scenario.alone("timer_deliver_ms", w -> timer(w, 1_500, message -> message.setDeliverTimeMs(System.currentTimeMillis() + 1_500))),
            Scenario.of("timer_is_called_back", Waiting::calledBack),
            Scenario.of("timer_beyond_the_bound", Waiting::beyondTheBound));
    }

    /**
     * A producer that takes the outcome of local transactions from {@code first}, and of transaction checks from
     * {@code later}.
     */
    private static TransactionMQProducer producer(World w, Function<Message, LocalTransactionState> first, Function<MessageExt, LocalTransactionState> later)
        throws Exception {
        TransactionMQProducer producer = new TransactionMQProducer(w.name("tp"), World.hook());
        w.startProducer(producer, p -> producer.setTransactionListener(new TransactionListener() {
            @Override
            public LocalTransactionState executeLocalTransaction(Message message, Object argument) {
                return first.apply(message);
            }

            @Override
            public LocalTransactionState checkLocalTransaction(MessageExt message) {
                return later.apply(message);
            }
        }));
        return producer;
    }

    private static LocalTransactionState byBody(Message message) {
        return text(message).startsWith("yes") ? LocalTransactionState.COMMIT_MESSAGE : LocalTransactionState.ROLLBACK_MESSAGE;
    }

    private static void ends(World w) throws Exception {
        String topic = w.topic(2);
        TransactionMQProducer producer = producer(w, Waiting::byBody, message -> LocalTransactionState.UNKNOW);
        List<String> committed = new ArrayList<>();
        Map<String, String> ids = new ConcurrentHashMap<>();
        for (int i = 0; i < 40; i++) {
            String body = (i % 2 == 0 ? "yes" : "no") + i;
            TransactionSendResult result = producer.sendMessageInTransaction(new Message(topic, "tag", "key" + i, bytes(body)), null);
            sent(result);
            Check.that(World.isUniqueKey(result.getTransactionId()), "transaction id %s", result.getTransactionId());
            ids.put(body, result.getMsgId());
            if (i % 2 == 0) {
                committed.add(body);
            }
        }
        List<MessageExt> got = w.readAll(topic, committed.size());
        Check.equal(World.sortedTexts(committed), World.texts(got), "committed messages");
        for (MessageExt message : got) {
            Check.equal(ids.get(text(message)), message.getMsgId(), "message id");
            Check.equal("tag", message.getTags(), "tag");
        }
        Thread.sleep(1_000);
        Check.equal(committed.size(), w.readAll(topic, committed.size()).size(), "and nothing comes later");
    }

    private static void askedAbout(World w) throws Exception {
        String topic = w.topic(1);
        ConcurrentLinkedQueue<String> asked = World.concurrentList();
        TransactionMQProducer producer = producer(w, message -> LocalTransactionState.UNKNOW, message -> {
            asked.add(text(message));
            Check.equal(topic, message.getTopic(), "topic of the message that is asked about");
            return byBody(message);
        });
        for (String body : List.of("yes1", "no1", "yes2")) {
            sent(producer.sendMessageInTransaction(new Message(topic, bytes(body)), null));
        }
        Check.equal(List.of("yes1", "yes2"), World.texts(w.readAll(topic, 2)), "what the producer says when it is asked counts");
        Check.eventually(10_000, () -> "3 questions, got " + asked, () -> asked.size() == 3);
    }

    private static void timer(World w, long delayMs, java.util.function.Consumer<Message> setup) throws Exception {
        String topic = w.topic(2);
        DefaultMQProducer producer = w.producer();
        for (int i = 0; i < 10; i++) {
            Message message = new Message(topic, "tag", "key", bytes("t" + i));
            setup.accept(message);
            sent(producer.send(message));
        }
        List<MessageExt> got = w.readAll(topic, 10);
        Check.equal(World.sortedTexts(World.numbered("t", 10)), World.texts(got), "timers");
        for (MessageExt message : got) {
            String deliverAt = message.getProperty("TIMER_DELIVER_MS");
            long due = deliverAt == null ? message.getBornTimestamp() + delayMs : Long.parseLong(deliverAt);
            Check.between(0, 1_000, message.getStoreTimestamp() - due, "late by, ms");
            Check.equal("tag", message.getTags(), "tag");
        }
    }

    private static void calledBack(World w) throws Exception {
        Properties allow = new Properties();
        allow.setProperty("recallMessageEnable", "true");
        w.cluster.admin.updateBrokerConfig(w.brokerAddr(), allow);
        String topic = w.topic(1);
        DefaultMQProducer producer = w.producer();
        List<SendResult> results = new ArrayList<>();
        for (int i = 0; i < 3; i++) {
            Message message = new Message(topic, bytes("t" + i));
            message.setDelayTimeSec(4);
            results.add(sent(producer.send(message)));
        }
        String handle = results.get(1).getRecallHandle();
        Check.equal(results.get(1).getMsgId(), producer.recallMessage(topic, handle), "id of what is called back");
        Check.equal(List.of("t0", "t2"), World.texts(w.readAll(topic, 2)), "what was not called back");
        Check.refused(MQBrokerException.class, "it is too late", () -> producer.recallMessage(topic, handle));
    }

    private static void beyondTheBound(World w) throws Exception {
        String topic = w.topic(1);
        Message message = new Message(topic, bytes("never"));
        message.setDelayTimeSec(10L * 365 * 86_400);
        MQBrokerException refused = Check.refused(MQBrokerException.class, "a wait of ten years", () -> w.producer().send(message));
        Check.equal(13, refused.getResponseCode(), "MESSAGE_ILLEGAL");
    }
}
