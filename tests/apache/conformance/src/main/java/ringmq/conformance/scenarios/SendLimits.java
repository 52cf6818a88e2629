package ringmq.conformance.scenarios;

import java.util.List;
import java.util.function.IntFunction;
import java.util.stream.Stream;
import org.apache.rocketmq.common.message.Message;
import ringmq.conformance.Episode;
import ringmq.conformance.remoting.Messages;
import ringmq.conformance.remoting.Request;
import ringmq.conformance.remoting.Requests;

/** Sends with values below, at and above each limit, and with unusual ones. What is stored is pulled and compared. */
final class SendLimits extends Scenario {
    /** {@code maxMessageSize} in {@code broker.conf}. */
    private static final int MAX_BODY = 131_072;
    private static final int MAX_DELAY_SECONDS = 3 * 24 * 3600;
    private static final int QUEUES = 32;

    private final String topic = admin.topic(QUEUES);
    private final String group = admin.group();
    private int queue;
    private long offset;

    SendLimits(Episode episode) {
        super(episode);
    }

    @Override
    public void run() {
        sizes();
        headers();
        properties();
        topics();
        batches();
    }

    private void sizes() {
        for (int size : List.of(0, 1, MAX_BODY - 1, MAX_BODY, MAX_BODY + 1)) {
            byte[] body = dice.bytes(size);
            check("send: body of " + size + " bytes", at -> plain(at).withBody(body));
        }
        // The broker adds properties of its own before it applies the limit of 32,767 bytes.
        for (int size : List.of(32_600, 32_740, 32_768, 40_000)) {
            property("a value of " + size + " bytes", "big", "v".repeat(size));
        }
    }

    private void headers() {
        check("send: first queue beyond the topic", at -> plain(QUEUES));
        for (String field : List.of("producerGroup", "topic", "queueId", "sysFlag", "bornTimestamp", "flag")) {
            check("send: no " + field, at -> plain(at).with(field, null));
        }
        for (String field : List.of("reconsumeTimes", "unitMode", "batch", "bname")) {
            check("send: no " + field, at -> plain(at).with(field, null));
        }
        check("send: largest reconsumeTimes", at -> plain(at).with("reconsumeTimes", Integer.MAX_VALUE));
        check("send: negative bornTimestamp", at -> plain(at).with("bornTimestamp", -1));
        check("send: multi-tag flag", at -> plain(at).with("sysFlag", 2));
        String single = admin.topic(1);
        write("send: any queue", Requests.send(single, -1, Messages.plain(episode)));
    }

    private void properties() {
        for (String level : List.of("0", "-1", "soon")) {
            property("DELAY=" + level, "DELAY", level);
        }
        for (int seconds : List.of(MAX_DELAY_SECONDS - 60, MAX_DELAY_SECONDS + 600)) {
            Message message = Messages.with(Messages.plain(episode), "TIMER_DELAY_SEC", seconds);
            // The offset is that of a system queue, which all episodes share.
            episode.read("send-timer: delay of " + seconds + " s",
                side -> Requests.send(topic, queue, message).toBroker(side).ignoring("header.queueOffset"));
        }
        property("TIMER_DELAY_SEC=0", "TIMER_DELAY_SEC", "0");
        property("TIMER_DELAY_MS=-5", "TIMER_DELAY_MS", "-5");
        property("TIMER_DELIVER_MS=soon", "TIMER_DELIVER_MS", "soon");
        property("an empty value", "empty", "");
        property("a blank tag", "TAGS", " ");
        property("keys with extra spaces", "KEYS", " a  b ");
        property("WAIT=false", "WAIT", "false");
        property("TRAN_MSG=false", "TRAN_MSG", "false");
        for (String reserved : List.of("POP_CK", "CLUSTER", "MSG_REGION", "TRACE_ON", "REAL_TOPIC", "MIN_OFFSET")) {
            property("its own " + reserved, reserved, "mine");
        }
        String id = episode.name("M");
        for (String text : List.of("a\1b", "a\1b\2a\1c\2", "lonely\2a\1b\2", "\2\2a\1b\1c\2")) {
            check("send: properties " + text.replace('\1', '=').replace('\2', ';'),
                at -> plain(at).with("properties", "UNIQ_KEY\1" + id + "\2" + text));
        }
    }

    private void topics() {
        for (int length : List.of(126, 127, 128)) {
            String name = episode.name("T");
            create("a topic of " + length + " characters", name + "x".repeat(length - name.length()), "TBW102", 4);
        }
        for (String character : List.of("|", "%", ".", " ", "题")) {
            create("a topic with '" + character + "'", episode.name("T") + character, "TBW102", 4);
        }
        for (int queues : List.of(1, 8, 9)) {
            create("a new topic with " + queues + " queues", episode.name("T"), "TBW102", queues);
        }
        create("an unknown default topic", episode.name("T"), "absent", 4);
        for (String name : List.of("", "SCHEDULE_TOPIC_XXXX", "RMQ_SYS_TRANS_HALF_TOPIC", "OFFSET_MOVED_EVENT")) {
            read("send: to topic '" + name + "'", Requests.send(name, 0, Messages.plain(episode)));
        }
    }

    private void batches() {
        for (int count : List.of(1, 32)) {
            List<Message> messages = Stream.generate(() -> Messages.random(episode)).limit(count).toList();
            check("send-batch: of " + count, at -> Requests.batch(topic, at, Messages.plain(episode), messages));
        }
        for (int size : List.of(MAX_BODY / 2 - 1000, MAX_BODY / 2 + 1, MAX_BODY)) {
            List<Message> messages = List.of(Messages.plain(episode), Messages.plain(episode));
            messages.forEach(message -> message.setBody(new byte[size]));
            check("send-batch: two bodies of " + size + " bytes",
                at -> Requests.batch(topic, at, Messages.plain(episode), messages));
        }
        List<Message> one = List.of(Messages.plain(episode));
        check("send-batch: with a delay level",
            at -> Requests.batch(topic, at, Messages.with(Messages.plain(episode), "DELAY", 1), one));
        admin.deleteAtEnd("%RETRY%" + group);
        read("send-batch: to a retry topic", Requests.batch("%RETRY%" + group, 0, Messages.plain(episode), one));
    }

    private void create(String label, String name, String defaultTopic, int queues) {
        admin.deleteAtEnd(name);
        Request send = Requests.send(name, 0, Messages.plain(episode))
            .with("defaultTopic", defaultTopic, "defaultTopicQueueNums", queues);
        read("send: " + label, send);
        read("send: " + label + ", to queue 7", send.with("queueId", 7));
        read("send: " + label + ", to queue 8", send.with("queueId", 8));
    }

    private void property(String label, String name, String value) {
        Message message = Messages.with(Messages.plain(episode), name, value);
        check("send: with " + label, at -> Requests.send(topic, at, message));
    }

    private Request plain(int at) {
        return Requests.send(topic, at, Messages.plain(episode));
    }

    /** After a case that only one broker accepts, the remaining cases use the next queue. */
    private void check(String operation, IntFunction<Request> toQueue) {
        Request request = toQueue.apply(queue);
        boolean stillMatches = episode.attempt(() -> {
            if (write(operation, request).apache().isSuccess()) {
                admin.awaitIndexes();
                offset += pull("pull: after " + operation, group, topic, queue, offset).size();
            }
        });
        if (!stillMatches) {
            queue++;
            offset = 0;
        }
    }
}
