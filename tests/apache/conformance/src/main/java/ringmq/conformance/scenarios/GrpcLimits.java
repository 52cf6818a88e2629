package ringmq.conformance.scenarios;

import static ringmq.conformance.grpc.GrpcMessages.resource;

import apache.rocketmq.v2.ClientType;
import apache.rocketmq.v2.HeartbeatRequest;
import apache.rocketmq.v2.Message;
import apache.rocketmq.v2.MessageType;
import apache.rocketmq.v2.MessagingServiceGrpc.MessagingServiceBlockingStub;
import apache.rocketmq.v2.QueryAssignmentRequest;
import apache.rocketmq.v2.QueryRouteRequest;
import apache.rocketmq.v2.ReceiveMessageRequest;
import apache.rocketmq.v2.SystemProperties;
import com.google.protobuf.ByteString;
import com.google.protobuf.util.Durations;
import com.google.protobuf.util.Timestamps;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.function.Consumer;
import java.util.stream.IntStream;
import ringmq.conformance.Episode;
import ringmq.conformance.Pair;
import ringmq.conformance.grpc.GrpcClient;
import ringmq.conformance.grpc.GrpcMessages;
import ringmq.conformance.remoting.Messages.Filter;

/** gRPC requests with values below, at and above each limit, and with unusual ones. */
final class GrpcLimits extends Scenario {
    /** {@code maxMessageSize} in {@code proxy.json}. */
    private static final int MAX_BODY = 65_536;
    private static final long HOUR_MS = 3_600_000;

    private final Map<MessageType, String> topics = new TreeMap<>();
    private final GrpcClient client = GrpcClient.producer(episode, null);

    GrpcLimits(Episode episode) {
        super(episode);
    }

    @Override
    public void run() {
        for (MessageType type : List.of(MessageType.NORMAL, MessageType.FIFO, MessageType.DELAY)) {
            topics.put(type, admin.routedTopic(2, type.name()));
        }
        routes();
        bodiesAndProperties();
        systemProperties();
        receives();
    }

    private void routes() {
        String group = admin.group();
        String fifoGroup = admin.group(config -> config.setConsumeMessageOrderly(true));
        Map<String, String> names = new TreeMap<>(Map.of("absent", episode.name("T"), "empty", "", "system", "TBW102",
            "too long", "t".repeat(128), "illegal", "a.b"));
        topics.forEach((type, topic) -> names.put(type.name(), topic));
        names.put("untyped", admin.routedTopic(1, null));
        names.forEach((label, topic) -> {
            episode.read("grpc-route: " + label + " topic", side -> client.call(side, QueryRouteRequest.newBuilder()
                .setTopic(resource(topic)).setEndpoints(GrpcClient.endpoints(side)).build(),
                MessagingServiceBlockingStub::queryRoute));
            for (String name : List.of(group, fifoGroup)) {
                episode.read("grpc-assignment: " + label + " topic", side -> client.call(side, QueryAssignmentRequest
                    .newBuilder().setTopic(resource(topic)).setGroup(resource(name))
                    .setEndpoints(GrpcClient.endpoints(side)).build(), MessagingServiceBlockingStub::queryAssignment));
            }
            send("to " + label + " topic", MessageType.NORMAL, message -> message.setTopic(resource(topic)));
        });
        episode.read("grpc-heartbeat: without settings", side -> client.call(side, heartbeat(group),
            MessagingServiceBlockingStub::heartbeat));
    }

    private void bodiesAndProperties() {
        episode.read("grpc-send: no message", client::send);
        for (int size : List.of(0, 1, MAX_BODY - 1, MAX_BODY, MAX_BODY + 1)) {
            send("body of " + size + " bytes", MessageType.NORMAL,
                message -> message.setBody(ByteString.copyFrom(new byte[size])));
        }
        for (int count : List.of(127, 128, 129)) {
            send(count + " properties", MessageType.NORMAL,
                message -> IntStream.range(0, count).forEach(i -> message.putUserProperties("p" + i, "v")));
        }
        for (int size : List.of(16_383, 16_384, 16_385)) {
            send("properties of " + size + " bytes", MessageType.NORMAL,
                message -> message.putUserProperties("p", "v".repeat(size - 1)));
        }
        for (String name : List.of("TAGS", "DELAY", "REAL_TOPIC", "__SHARDINGKEY", "a\tb", "")) {
            send("property named '" + name + "'", MessageType.NORMAL, message -> message.putUserProperties(name, "1"));
        }
        send("property with a line break", MessageType.NORMAL, message -> message.putUserProperties("p", "a\nb"));
    }

    private void systemProperties() {
        for (String text : List.of("", " ", "a|b", "a b", "a\tb")) {
            system("tag '" + text + "'", MessageType.NORMAL, properties -> properties.setTag(text));
            system("key '" + text + "'", MessageType.NORMAL, properties -> properties.addKeys(text));
            system("message group '" + text + "'", MessageType.FIFO, properties -> properties.setMessageGroup(text));
        }
        for (int length : List.of(63, 64, 65)) {
            system("message group of " + length + " bytes", MessageType.FIFO,
                properties -> properties.setMessageGroup("g".repeat(length)));
        }
        for (long hours : List.of(23, 25)) {
            system("delivery in " + hours + " hours", MessageType.DELAY, properties -> properties
                .setDeliveryTimestamp(Timestamps.fromMillis(System.currentTimeMillis() + hours * HOUR_MS)));
        }
        system("no message id", MessageType.NORMAL, SystemProperties.Builder::clearMessageId);
        system("no message type", MessageType.NORMAL, SystemProperties.Builder::clearMessageType);
        system("no delivery time", MessageType.DELAY, properties -> { });
        system("message group on a NORMAL topic", MessageType.NORMAL, properties -> properties.setMessageGroup("g"));
        system("transaction on a NORMAL topic", MessageType.NORMAL,
            properties -> properties.setMessageType(MessageType.TRANSACTION));
    }

    private void receives() {
        String topic = admin.routedTopic(1, "NORMAL");
        String group = admin.group();
        fill(topic, 0, 110);
        GrpcClient consumer = GrpcClient.simpleConsumer(episode, group, topic, Filter.ALL);
        episode.read("grpc-heartbeat",
            side -> consumer.call(side, heartbeat(group), MessagingServiceBlockingStub::heartbeat));
        for (int count : List.of(31, 32, 33)) {
            consumer.receive("grpc-receive: batch of " + count, consumer.receiveRequest(count));
        }
        Pair<Message> message = consumer.receive("grpc-receive", consumer.receiveRequest(1)).get(0);
        for (String handle : List.of("", "1 2")) {
            Pair<Message> invalid = message.map(original -> GrpcClient.withHandle(original, handle));
            episode.attempt(() -> consumer.ack("grpc-ack: handle '" + handle + "'", List.of(invalid)));
            episode.attempt(() -> consumer.changeInvisibleTime("grpc-change-invisible-time: handle '" + handle + "'",
                invalid, HOUR_MS));
        }
        for (long invisibleMs : List.of(-1L, 12 * HOUR_MS + 1, 12 * HOUR_MS)) {
            episode.attempt(() -> consumer.changeInvisibleTime("grpc-change-invisible-time: " + invisibleMs + " ms",
                message, invisibleMs));
        }
        for (Filter filter : List.of(new Filter("SQL92", "n >"), new Filter("TAG", "||"))) {
            receive(consumer, "filter '" + filter.expression() + "'",
                request -> request.setFilterExpression(GrpcClient.expression(filter)));
        }
        for (String name : List.of("", "a.b", "CID_RMQ_SYS_mine")) {
            receive(consumer, "group '" + name + "'", request -> request.setGroup(resource(name)));
        }
        receive(consumer, "absent topic", request -> request.getMessageQueueBuilder().setTopic(resource("absent")));
        // The shortest time comes last, so that its redelivery cannot reach another case.
        for (long invisibleMs : List.of(12 * HOUR_MS + 1, 12 * HOUR_MS, 9_999L, 10_000L)) {
            receive(consumer, "invisible for " + invisibleMs + " ms",
                request -> request.setInvisibleDuration(Durations.fromMillis(invisibleMs)));
        }
    }

    private void receive(GrpcClient consumer, String label, Consumer<ReceiveMessageRequest.Builder> change) {
        ReceiveMessageRequest.Builder request = consumer.receiveRequest(1).toBuilder();
        change.accept(request);
        episode.read("grpc-receive: " + label, side -> consumer.awaitMessages(side, request.build()));
    }

    private void system(String label, MessageType type, Consumer<SystemProperties.Builder> change) {
        send(label, type, message -> change.accept(message.getSystemPropertiesBuilder()));
    }

    /** The proxy chooses the queue at random, so the offset is not compared. */
    private void send(String label, MessageType type, Consumer<Message.Builder> change) {
        Message.Builder message = GrpcMessages.plain(episode, topics.get(type), type);
        change.accept(message);
        episode.read("grpc-send: " + label, side -> client.send(side, message.build()).ignoring("entries.*\\.offset"));
    }

    private static HeartbeatRequest heartbeat(String group) {
        return HeartbeatRequest.newBuilder().setGroup(resource(group)).setClientType(ClientType.SIMPLE_CONSUMER)
            .build();
    }
}
