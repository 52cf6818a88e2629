package ringmq.conformance.scenarios;

import apache.rocketmq.v2.Message;
import apache.rocketmq.v2.MessageType;
import apache.rocketmq.v2.ReceiveMessageRequest;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.stream.Stream;
import ringmq.conformance.Episode;
import ringmq.conformance.Pair;
import ringmq.conformance.grpc.GrpcClient;
import ringmq.conformance.grpc.GrpcMessages;
import ringmq.conformance.grpc.GrpcReply;
import ringmq.conformance.remoting.Messages.Filter;
import ringmq.conformance.remoting.Request;
import ringmq.conformance.remoting.Requests;

/** A simple consumer of messages from both protocols. The topic has one queue, because proxies choose at random. */
final class GrpcReceives extends Scenario {
    private final String topic = admin.routedTopic(1, "NORMAL");
    private final String group = admin.group();
    private final Filter filter = randomFilter();
    private final GrpcClient producer = GrpcClient.producer(episode, topic);
    private final GrpcClient consumer = GrpcClient.simpleConsumer(episode, group, topic, filter);
    private final List<Pair<Message>> inFlight = new ArrayList<>();

    GrpcReceives(Episode episode) {
        super(episode);
    }

    @Override
    public void run() {
        for (int i = 0; i < 100; i++) {
            switch (dice.below(10)) {
                case 0, 1, 2 -> send("grpc-send", 1);
                case 3 -> send("grpc-send-batch", dice.between(2, 4));
                case 4 -> fill(topic, 0, 1);
                case 5, 6 -> receive();
                default -> useHandle();
            }
        }
        String reader = admin.group();
        for (int offset = 0, count = 1; count > 0; offset += count) {
            count = pull("pull: sent over gRPC", reader, topic, 0, offset).size();
        }
        // Unlike an empty receive, an empty pop proves that no message is left.
        Request pop = Requests.pop(group, topic, 0, 32, filter);
        while (!pop(named("pop: after gRPC receives", filter), pop).isEmpty()) {
            // Afterwards a receive can return only redeliveries.
        }
        if (!inFlight.isEmpty()) {
            redeliver(inFlight.subList(0, Math.min(4, inFlight.size())));
        }
    }

    private void send(String operation, int count) {
        Message[] messages = Stream.generate(() -> GrpcMessages.random(episode, topic, MessageType.NORMAL).build())
            .limit(count).toArray(Message[]::new);
        episode.write(operation, side -> producer.send(side, messages));
        admin.awaitIndexes();
    }

    /** A proxy drops the tags that only share the filter's hash, so it may fill a smaller batch in several ways. */
    private void receive() {
        int count = filter.expression().equals("Aa") ? 32 : dice.between(1, 6);
        inFlight.addAll(consumer.receive("grpc-receive", consumer.receiveRequest(count)));
    }

    private void useHandle() {
        if (inFlight.size() < 2) {
            return;
        }
        switch (dice.below(4)) {
            case 0 -> inFlight.add(consumer.changeInvisibleTime("grpc-change-invisible-time", dice.take(inFlight),
                Requests.NEVER_MS));
            case 1 -> consumer.ack("grpc-ack: two messages", List.of(dice.take(inFlight), dice.take(inFlight)));
            default -> consumer.ack("grpc-ack", List.of(dice.take(inFlight)));
        }
    }

    private void redeliver(List<Pair<Message>> messages) {
        List<Pair<Message>> expired = messages.stream()
            .map(message -> consumer.changeInvisibleTime("grpc-change-invisible-time", message, 1)).toList();
        ReceiveMessageRequest request = consumer.receiveRequest(32);
        // Redeliveries arrive in any number of responses.
        List<Pair<Message>> again = episode.write("grpc-redelivery", side -> {
            GrpcReply all = consumer.awaitMessages(side, request);
            Episode.await(() -> all.messages().size() < expired.size()
                && all.messages().addAll(consumer.receiveOnce(side, request).messages()),
                added -> all.messages().size() >= expired.size());
            return all.sorted(Comparator.comparing(GrpcReply::id));
        }).zip(GrpcReply::messages);
        consumer.forwardToDeadLetters("grpc-dead-letter", again.get(0));
        admin.awaitLength("%DLQ%" + group, 0, 1);
        pull("pull-dead-letter: redelivered over gRPC", group, "%DLQ%" + group, 0, 0);
        again.stream().skip(1).forEach(message -> consumer.ack("grpc-ack: redelivered", List.of(message)));
        consumer.ack("grpc-ack: late", expired.subList(0, 1));
    }
}
