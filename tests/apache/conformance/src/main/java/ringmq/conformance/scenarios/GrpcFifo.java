package ringmq.conformance.scenarios;

import apache.rocketmq.v2.ClientType;
import apache.rocketmq.v2.Message;
import apache.rocketmq.v2.MessageType;
import apache.rocketmq.v2.ReceiveMessageRequest;
import java.util.ArrayList;
import java.util.List;
import ringmq.conformance.Episode;
import ringmq.conformance.Pair;
import ringmq.conformance.grpc.GrpcClient;
import ringmq.conformance.grpc.GrpcMessages;
import ringmq.conformance.grpc.GrpcReply;
import ringmq.conformance.remoting.Messages.Filter;

/** FIFO topics over gRPC: the queue of each message group, and a FIFO consumer group that retries and gives up. */
final class GrpcFifo extends Scenario {
    private static final int QUEUES = 5;

    private final String topic = admin.routedTopic(QUEUES, "FIFO");
    private final String group = admin.group(config -> config.setConsumeMessageOrderly(true));
    private final GrpcClient producer = GrpcClient.producer(episode, topic);
    private final GrpcClient consumer = GrpcClient.consumer(episode,
        dice.oneOf(ClientType.SIMPLE_CONSUMER, ClientType.PUSH_CONSUMER), group, topic, Filter.ALL);
    private final OrderedBatches batches = new OrderedBatches();
    private List<Pair<Message>> inFlight = new ArrayList<>();

    GrpcFifo(Episode episode) {
        super(episode);
    }

    @Override
    public void run() {
        // One message group uses one queue, so the order of delivery is fixed.
        String messageGroup = "order-" + dice.below(1000);
        for (int i = 0; i < 80; i++) {
            switch (dice.below(10)) {
                case 0, 1, 2 -> send(messageGroup);
                case 3, 4 -> receive();
                default -> useHandles();
            }
        }
        for (int i = 0; i < 15; i++) {
            send("order-" + dice.below(1000));
        }
        for (int queue = 0; queue < QUEUES; queue++) {
            pull("pull: FIFO messages", group, topic, queue, 0);
        }
        exhaustRetries();
    }

    /** The first message fails until the proxy makes it a dead letter. Then the consumer receives the second one. */
    private void exhaustRetries() {
        int retries = dice.between(0, 2);
        String single = admin.routedTopic(1, "FIFO");
        String limited = admin.group(config -> {
            config.setConsumeMessageOrderly(true);
            config.setRetryMaxTimes(retries);
        });
        GrpcClient failing = GrpcClient.simpleConsumer(episode, limited, single, Filter.ALL);
        fill(single, 0, 2);
        pull("pull", group, single, 0, 0);
        for (int attempt = 0; attempt <= retries; attempt++) {
            failing.changeInvisibleTime("grpc-change-invisible-time: FIFO", awaitOne(failing, "attempt"), 1);
        }
        awaitOne(failing, "after a dead letter");
        admin.awaitLength("%DLQ%" + limited, 0, 1);
        pull("pull-dead-letter: retries over gRPC exhausted", limited, "%DLQ%" + limited, 0, 0);
    }

    private Pair<Message> awaitOne(GrpcClient client, String label) {
        // A repeated attempt id would return a message that is still in flight.
        ReceiveMessageRequest request = client.receiveRequest(1).toBuilder().clearAttemptId().build();
        return episode.write("grpc-receive-fifo: " + label, side -> client.awaitMessages(side, request))
            .zip(GrpcReply::messages).get(0);
    }

    private void send(String messageGroup) {
        Message.Builder message = GrpcMessages.random(episode, topic, MessageType.FIFO);
        message.getSystemPropertiesBuilder().setMessageGroup(messageGroup);
        episode.write("grpc-send-fifo", side -> producer.send(side, message.build()));
        admin.awaitIndexes();
    }

    private void receive() {
        inFlight.addAll(compare(inFlight.isEmpty() ? "grpc-receive-fifo" : "grpc-receive-fifo: blocked",
            consumer.receiveOnBoth(consumer.receiveRequest(dice.between(1, 4)))));
    }

    private List<Pair<Message>> compare(String operation, Pair<GrpcReply> replies) {
        List<Long> offsets = replies.apache().messages().stream()
            .map(message -> message.getSystemProperties().getQueueOffset()).toList();
        return episode.write(batches.name(operation, offsets), replies::of).zip(GrpcReply::messages);
    }

    private void useHandles() {
        if (inFlight.isEmpty()) {
            receive();
        } else if (dice.oneIn(4)) {
            inFlight.forEach(message -> consumer.changeInvisibleTime("grpc-change-invisible-time: FIFO", message, 1));
            ReceiveMessageRequest request = consumer.receiveRequest(dice.between(1, 4));
            inFlight = compare("grpc-receive-fifo: after expiry",
                episode.onBoth(side -> consumer.awaitMessages(side, request)));
        } else {
            consumer.ack("grpc-ack: FIFO", List.of(dice.oneIn(3) ? dice.take(inFlight) : inFlight.remove(0)));
        }
    }
}
