package ringmq.conformance;

import java.io.ByteArrayOutputStream;
import java.io.PrintStream;
import java.util.List;
import java.util.function.Function;
import org.apache.rocketmq.common.message.Message;
import ringmq.conformance.compare.AllowList;
import ringmq.conformance.compare.Report;
import ringmq.conformance.grpc.GrpcClient;
import ringmq.conformance.remoting.Admin;
import ringmq.conformance.remoting.Messages;
import ringmq.conformance.remoting.Messages.Filter;
import ringmq.conformance.remoting.Requests;

/**
 * Tests the comparison before each run. It sends different messages to the two clusters, and requires the report to
 * name each difference although the real allow-list is in force.
 */
final class Canary {
    private final ByteArrayOutputStream printed = new ByteArrayOutputStream();
    private final Report report = new Report(AllowList.load(), new PrintStream(printed, true));
    private final Episode episode;
    private final Admin admin;

    private Canary(Options options) {
        episode = new Episode(options, report, -1, "canary");
        admin = new Admin(episode);
    }

    static void check(Options options) {
        Canary canary = new Canary(options);
        try (Episode episode = canary.episode) {
            canary.run();
        }
    }

    private void run() {
        String topic = admin.routedTopic(3, "NORMAL");
        String group = admin.group();
        Message one = Messages.plain(episode);
        Message two = Messages.plain(episode);
        Message altered = Messages.with(Messages.plain(episode), "UNIQ_KEY", Messages.id(one));
        Messages.with(altered, "extra", 1);

        send(topic, 0, new Pair<>(one, altered));
        expect("pull", side -> Requests.pull(group, topic, 0, 0, Filter.ALL).toBroker(side),
            "message[0].body:", "message[0].property.extra: Apache <absent>, RingMQ 1");
        GrpcClient consumer = GrpcClient.simpleConsumer(episode, group, topic, Filter.ALL);
        expect("grpc-receive", side -> consumer.awaitMessages(side, consumer.receiveRequest(1)),
            "message[0].body:", "message[0].user_properties.extra: Apache <absent>, RingMQ 1");

        send(topic, 1, new Pair<>(one, two));
        send(topic, 1, new Pair<>(two, one));
        expect("pull", side -> Requests.pull(group, topic, 1, 0, Filter.ALL).toBroker(side), "messages: Apache");
        expect("max-offset", side -> Requests.maxOffset(topic, side.isApache() ? 1 : 2).toBroker(side),
            "header.offset: Apache 2, RingMQ 0");
        expect("send", side -> Requests.send(topic, side.isApache() ? 2 : 3, one).toBroker(side), "code: Apache 0");
    }

    private void send(String topic, int queue, Pair<Message> messages) {
        episode.onBoth(side -> Requests.send(topic, queue, messages.of(side)).toBroker(side));
        admin.awaitIndexes();
    }

    private void expect(String operation, Function<Side, Response> call, String... fields) {
        printed.reset();
        episode.read(operation, call);
        String text = printed.toString();
        if (report.isClean() || !List.of(fields).stream().allMatch(text::contains) || !text.contains("--seed")) {
            throw new IllegalStateException("the comparison missed one of " + List.of(fields) + ":\n" + text);
        }
    }
}
