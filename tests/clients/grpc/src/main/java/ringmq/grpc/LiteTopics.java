package ringmq.grpc;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentLinkedQueue;
import org.apache.rocketmq.client.apis.ClientException;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.LitePushConsumer;
import org.apache.rocketmq.client.apis.consumer.LiteSimpleConsumer;
import org.apache.rocketmq.client.apis.consumer.MessageListener;
import org.apache.rocketmq.client.apis.consumer.OffsetOption;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;

/** Scenarios of lite topics. Their topics are of type LITE, and the groups NAME_scenario_group are bound to them. */
final class LiteTopics {
    private final Main main;

    LiteTopics(Main main) {
        this.main = main;
    }

    void addTo(Map<String, Main.Body> scenarios) {
        scenarios.put("lite", this::lite);
        scenarios.put("lite_again", this::again);
        scenarios.put("lite_offsets", this::offsets);
        scenarios.put("lite_quota", this::quota);
        scenarios.put("lite_exclusive", this::exclusive);
        scenarios.put("lite_all", this::all);
        scenarios.put("lite_simple", this::simple);
    }

    private LitePushConsumer consumer(String topic, MessageListener listener) throws ClientException {
        return Main.PROVIDER.newLitePushConsumerBuilder().setClientConfiguration(main.configuration)
            .setConsumerGroup(topic + "_group").bindTopic(topic).setMessageListener(listener).build();
    }

    private static void send(Producer producer, String topic, String lite, String body) throws ClientException {
        producer.send(Main.message(topic, body).setLiteTopic(lite).build());
    }

    /** Compares bodies in any order, because the client processes the messages of a batch in parallel. */
    private static boolean same(List<String> got, List<String> expected) {
        return got != null && got.stream().sorted().toList().equals(expected.stream().sorted().toList());
    }

    /** A consumer receives only the messages of the lite topics that it subscribes to. */
    private void lite(String topic) throws Exception {
        Map<String, List<String>> got = new java.util.concurrent.ConcurrentHashMap<>();
        MessageListener listener = m -> {
            got.computeIfAbsent(m.getLiteTopic().orElse("none") + " of " + m.getTopic(), name -> new java.util.concurrent.CopyOnWriteArrayList<>())
                .add(Main.text(m));
            return ConsumeResult.SUCCESS;
        };
        try (LitePushConsumer consumer = consumer(topic, listener); Producer producer = main.producer(topic)) {
            consumer.subscribeLite("a");
            consumer.subscribeLite("b");
            List<String> expected = new ArrayList<>();
            for (int i = 0; i < 20; i++) {
                for (String lite : new String[] {"a", "b", "c"}) {
                    send(producer, topic, lite, "m" + i);
                }
                expected.add("m" + i);
            }
            Main.eventually("20 messages of a and b", got,
                () -> same(got.get("a of " + topic), expected) && same(got.get("b of " + topic), expected));
            Main.check(got.size() == 2, "others came too: %s", got);
            consumer.unsubscribeLite("a");
            send(producer, topic, "a", "after");
            send(producer, topic, "b", "after");
            expected.add("after");
            Main.eventually("one more of b", got, () -> same(got.get("b of " + topic), expected));
            Thread.sleep(500);
            Main.check(got.get("a of " + topic).size() == 20, "a message came after unsubscribing: %s", got);
            // A new subscription resumes at the group's offset.
            consumer.subscribeLite("a");
            Main.eventually("what was missed", got, () -> same(got.get("a of " + topic), expected));
        }
    }

    /** A failed message is redelivered before the next one of its lite topic, and does not block other lite topics. */
    private void again(String topic) throws Exception {
        ConcurrentLinkedQueue<String> got = new ConcurrentLinkedQueue<>();
        MessageListener listener = m -> {
            got.add(Main.text(m) + m.getDeliveryAttempt());
            return Main.text(m).equals("bad") && m.getDeliveryAttempt() < 2 ? ConsumeResult.FAILURE : ConsumeResult.SUCCESS;
        };
        try (LitePushConsumer consumer = consumer(topic, listener); Producer producer = main.producer(topic)) {
            consumer.subscribeLite("a");
            send(producer, topic, "a", "bad");
            Main.eventually("the message", got, () -> !got.isEmpty());
            Main.eventually("a second delivery", got, () -> got.contains("bad2"));
            send(producer, topic, "a", "good");
            Main.eventually("the next one", got, () -> got.size() >= 3);
            Main.check(List.copyOf(got).equals(List.of("bad1", "bad2", "good1")), "got %s", got);
        }
    }

    /** A consumer chooses its start offset. */
    private void offsets(String topic) throws Exception {
        ConcurrentLinkedQueue<String> got = new ConcurrentLinkedQueue<>();
        try (LitePushConsumer consumer = consumer(topic, m -> {
            got.add(m.getLiteTopic().orElse("") + Main.text(m));
            return ConsumeResult.SUCCESS;
        }); Producer producer = main.producer(topic)) {
            for (int i = 0; i < 5; i++) {
                send(producer, topic, "end", "" + i);
                send(producer, topic, "third", "" + i);
            }
            consumer.subscribeLite("end", OffsetOption.MAX_OFFSET);
            consumer.subscribeLite("third", OffsetOption.ofOffset(3));
            send(producer, topic, "end", "5");
            Main.eventually("three messages", got, () -> got.size() >= 3);
            Thread.sleep(300);
            List<String> sorted = new ArrayList<>(got);
            sorted.sort(null);
            Main.check(sorted.equals(List.of("end5", "third3", "third4")), "got %s", got);
        }
    }

    /** The group's quota allows one lite topic per client. */
    private void quota(String topic) throws Exception {
        try (LitePushConsumer consumer = consumer(topic, m -> ConsumeResult.SUCCESS)) {
            consumer.subscribeLite("a");
            try {
                consumer.subscribeLite("b");
                Main.check(false, "a second lite topic was taken");
            } catch (ClientException e) {
                Main.check(e.getClass().getSimpleName().equals("LiteSubscriptionQuotaExceededException"), "got %s", e);
            }
        }
    }

    /** In an exclusive group, a lite topic belongs to the consumer that subscribed last. */
    private void exclusive(String topic) throws Exception {
        ConcurrentLinkedQueue<String> got = new ConcurrentLinkedQueue<>();
        try (LitePushConsumer first = consumer(topic, m -> {
            got.add("first " + Main.text(m));
            return ConsumeResult.SUCCESS;
        }); LitePushConsumer second = consumer(topic, m -> {
            got.add("second " + Main.text(m));
            return ConsumeResult.SUCCESS;
        }); Producer producer = main.producer(topic)) {
            first.subscribeLite("a");
            send(producer, topic, "a", "1");
            Main.eventually("the first message", got, () -> !got.isEmpty());
            second.subscribeLite("a");
            Main.eventually("the first consumer is told", first, () -> first.getLiteTopicSet().isEmpty());
            send(producer, topic, "a", "2");
            Main.eventually("the second message", got, () -> got.size() >= 2);
            Main.check(List.copyOf(got).equals(List.of("first 1", "second 2")), "got %s", got);
        }
    }

    /** A group that subscribes to all lite topics also receives those that are created later. */
    private void all(String topic) throws Exception {
        ConcurrentLinkedQueue<String> got = new ConcurrentLinkedQueue<>();
        try (Producer producer = main.producer(topic)) {
            send(producer, topic, "old", "1");
            try (LitePushConsumer consumer = consumer(topic, m -> {
                got.add(m.getLiteTopic().orElse("") + Main.text(m));
                return ConsumeResult.SUCCESS;
            })) {
                Main.eventually("the old one", got, () -> got.contains("old1"));
                send(producer, topic, "new", "1");
                send(producer, topic, "old", "2");
                Main.eventually("the others", got, () -> got.contains("new1") && got.contains("old2"));
                Main.check(got.size() == 3, "got %s", got);
            }
        }
    }

    /** A simple consumer acknowledges some messages, and the others are redelivered. */
    private void simple(String topic) throws Exception {
        try (LiteSimpleConsumer consumer = Main.PROVIDER.newLiteSimpleConsumerBuilder().setClientConfiguration(main.configuration)
            .setConsumerGroup(topic + "_group").bindTopic(topic).setAwaitDuration(Duration.ofSeconds(5)).build();
             Producer producer = main.producer(topic)) {
            consumer.subscribeLite("a");
            for (int i = 0; i < 4; i++) {
                send(producer, topic, "a", "m" + i);
            }
            List<String> got = new ArrayList<>();
            // Lite topics are ordered, so the redelivery of m2 includes m3, although that was acknowledged.
            Main.eventually("m0 and m1 once, and m2 and m3 twice", got, () -> {
                for (MessageView message : consumer.receive(16, Main.INVISIBLE_TIME)) {
                    got.add(Main.text(message));
                    if (Main.text(message).equals("m2") && message.getDeliveryAttempt() == 1) {
                        consumer.changeInvisibleDuration(message, Duration.ofSeconds(1));
                    } else {
                        consumer.ack(message);
                    }
                }
                return got.size() >= 6;
            });
            Main.check(got.equals(List.of("m0", "m1", "m2", "m3", "m2", "m3")), "got %s", got);
        }
    }
}
