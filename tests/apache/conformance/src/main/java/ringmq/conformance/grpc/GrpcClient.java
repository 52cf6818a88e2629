package ringmq.conformance.grpc;

import static ringmq.conformance.grpc.GrpcMessages.resource;

import apache.rocketmq.v2.AckMessageEntry;
import apache.rocketmq.v2.AckMessageRequest;
import apache.rocketmq.v2.Address;
import apache.rocketmq.v2.AddressScheme;
import apache.rocketmq.v2.Broker;
import apache.rocketmq.v2.ChangeInvisibleDurationRequest;
import apache.rocketmq.v2.ChangeInvisibleDurationResponse;
import apache.rocketmq.v2.ClientType;
import apache.rocketmq.v2.Endpoints;
import apache.rocketmq.v2.FilterExpression;
import apache.rocketmq.v2.FilterType;
import apache.rocketmq.v2.ForwardMessageToDeadLetterQueueRequest;
import apache.rocketmq.v2.Message;
import apache.rocketmq.v2.MessageQueue;
import apache.rocketmq.v2.MessagingServiceGrpc.MessagingServiceBlockingStub;
import apache.rocketmq.v2.ReceiveMessageRequest;
import apache.rocketmq.v2.SendMessageRequest;
import apache.rocketmq.v2.Settings;
import apache.rocketmq.v2.SubscriptionEntry;
import com.google.common.collect.Lists;
import com.google.protobuf.MessageOrBuilder;
import com.google.protobuf.util.Durations;
import java.util.List;
import java.util.function.BiFunction;
import ringmq.conformance.Cluster;
import ringmq.conformance.Episode;
import ringmq.conformance.Pair;
import ringmq.conformance.Side;
import ringmq.conformance.remoting.Messages.Filter;
import ringmq.conformance.remoting.Requests;

/** One gRPC client of one topic, connected to both proxies. */
public final class GrpcClient {
    private final Episode episode;
    private final Pair<Session> sessions;
    private final String topic;
    private final String group;
    private final Filter filter;

    private GrpcClient(Episode episode, String group, String topic, Filter filter) {
        this.episode = episode;
        this.group = group;
        this.topic = topic;
        this.filter = filter;
        String id = episode.name("C");
        sessions = episode.onBoth(side -> new Session(side, id));
        episode.atEnd(() -> List.of(sessions.apache(), sessions.ringmq()).forEach(Session::close));
    }

    /** The producer receives no transaction checks until {@link #announceProducer} is called. */
    public static GrpcClient producer(Episode episode, String topic) {
        return new GrpcClient(episode, null, topic, null);
    }

    public static GrpcClient simpleConsumer(Episode episode, String group, String topic, Filter filter) {
        return consumer(episode, ClientType.SIMPLE_CONSUMER, group, topic, filter);
    }

    public static GrpcClient consumer(Episode episode, ClientType type, String group, String topic, Filter filter) {
        GrpcClient client = new GrpcClient(episode, group, topic, filter);
        Settings.Builder settings = Settings.newBuilder().setClientType(type);
        settings.getSubscriptionBuilder().setGroup(resource(group)).setLongPollingTimeout(Durations.fromSeconds(20))
            .addSubscriptions(SubscriptionEntry.newBuilder().setTopic(resource(topic))
                .setExpression(expression(filter)));
        client.announce("grpc-settings: consumer", settings);
        return client;
    }

    public void announceProducer() {
        Settings.Builder settings = Settings.newBuilder().setClientType(ClientType.PRODUCER);
        settings.getPublishingBuilder().addTopics(resource(topic));
        announce("grpc-settings: producer", settings);
    }

    public static Endpoints endpoints(Side side) {
        return Endpoints.newBuilder().setScheme(AddressScheme.IPv4)
            .addAddresses(Address.newBuilder().setHost(Cluster.HOST).setPort(side.cluster.grpcPort())).build();
    }

    public static FilterExpression expression(Filter filter) {
        return FilterExpression.newBuilder().setType(filter.type().equals("TAG") ? FilterType.TAG : FilterType.SQL)
            .setExpression(filter.expression()).build();
    }

    public Session session(Side side) {
        return sessions.of(side);
    }

    public <Q extends MessageOrBuilder> GrpcReply call(Side side, Q request,
        BiFunction<MessagingServiceBlockingStub, Q, MessageOrBuilder> method) {
        return new GrpcReply(side, request, () -> List.of(method.apply(session(side).stub(), request)));
    }

    public GrpcReply send(Side side, Message... messages) {
        SendMessageRequest request = SendMessageRequest.newBuilder().addAllMessages(List.of(messages)).build();
        return call(side, request, MessagingServiceBlockingStub::sendMessage);
    }

    public ReceiveMessageRequest receiveRequest(int count) {
        MessageQueue.Builder queue = MessageQueue.newBuilder().setTopic(resource(topic)).setId(-1)
            .setBroker(Broker.newBuilder().setName(Cluster.BROKER_NAME));
        return ReceiveMessageRequest.newBuilder().setGroup(resource(group)).setMessageQueue(queue)
            .setFilterExpression(expression(filter)).setBatchSize(count).setAttemptId(episode.name("A"))
            .setInvisibleDuration(Durations.fromMillis(Requests.NEVER_MS))
            .setLongPollingTimeout(Durations.fromMillis(1)).build();
    }

    public GrpcReply receiveOnce(Side side, ReceiveMessageRequest request) {
        return new GrpcReply(side, request, () -> Lists.newArrayList(session(side).stub().receiveMessage(request)));
    }

    public GrpcReply awaitMessages(Side side, ReceiveMessageRequest request) {
        return Episode.await(() -> receiveOnce(side, request), reply -> !reply.isEmpty());
    }

    /**
     * Apache returns nothing to a pop that reached the broker late, so an empty response is requested again if RingMQ
     * had messages.
     */
    public Pair<GrpcReply> receiveOnBoth(ReceiveMessageRequest request) {
        Pair<GrpcReply> first = episode.onBoth(side -> receiveOnce(side, request));
        boolean isLate = first.apache().isEmpty() && !first.ringmq().messages().isEmpty();
        return isLate ? new Pair<>(awaitMessages(episode.sides.apache(), request), first.ringmq()) : first;
    }

    public List<Pair<Message>> receive(String operation, ReceiveMessageRequest request) {
        return episode.write(operation, receiveOnBoth(request)::of).zip(GrpcReply::messages);
    }

    public void ack(String operation, List<Pair<Message>> messages) {
        episode.write(operation, side -> {
            AckMessageRequest.Builder request =
                AckMessageRequest.newBuilder().setGroup(resource(group)).setTopic(resource(topic));
            messages.forEach(message -> request.addEntries(AckMessageEntry.newBuilder()
                .setMessageId(GrpcReply.id(message.of(side))).setReceiptHandle(handle(message.of(side)))));
            return call(side, request.build(), MessagingServiceBlockingStub::ackMessage);
        });
    }

    /** Returns the message with its new receipt handle. */
    public Pair<Message> changeInvisibleTime(String operation, Pair<Message> message, long invisibleMs) {
        ChangeInvisibleDurationRequest.Builder request = ChangeInvisibleDurationRequest.newBuilder()
            .setGroup(resource(group)).setTopic(resource(topic)).setMessageId(GrpcReply.id(message.apache()))
            .setInvisibleDuration(Durations.fromMillis(invisibleMs));
        Pair<GrpcReply> replies = episode.write(operation, side -> call(side,
            request.setReceiptHandle(handle(message.of(side))).build(),
            MessagingServiceBlockingStub::changeInvisibleDuration));
        return !replies.apache().isSuccess() ? message : episode.onBoth(side -> withHandle(message.of(side),
            replies.of(side).response(ChangeInvisibleDurationResponse.class).getReceiptHandle()));
    }

    public void forwardToDeadLetters(String operation, Pair<Message> message) {
        episode.write(operation, side -> call(side, ForwardMessageToDeadLetterQueueRequest.newBuilder()
            .setGroup(resource(group)).setTopic(resource(topic)).setMessageId(GrpcReply.id(message.of(side)))
            .setReceiptHandle(handle(message.of(side))).setDeliveryAttempt(1).setMaxDeliveryAttempts(1).build(),
            MessagingServiceBlockingStub::forwardMessageToDeadLetterQueue));
    }

    public static Message withHandle(Message message, String handle) {
        Message.Builder changed = message.toBuilder();
        changed.getSystemPropertiesBuilder().setReceiptHandle(handle);
        return changed.build();
    }

    private static String handle(Message message) {
        return message.getSystemProperties().getReceiptHandle();
    }

    private void announce(String operation, Settings.Builder settings) {
        settings.setRequestTimeout(Durations.fromSeconds(3));
        episode.write(operation, side -> session(side).announce(settings.setAccessPoint(endpoints(side)).build()));
    }
}
