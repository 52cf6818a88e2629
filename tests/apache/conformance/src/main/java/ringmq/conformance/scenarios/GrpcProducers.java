package ringmq.conformance.scenarios;

import static ringmq.conformance.grpc.GrpcMessages.resource;

import apache.rocketmq.v2.EndTransactionRequest;
import apache.rocketmq.v2.Message;
import apache.rocketmq.v2.MessageType;
import apache.rocketmq.v2.MessagingServiceGrpc.MessagingServiceBlockingStub;
import apache.rocketmq.v2.RecallMessageRequest;
import apache.rocketmq.v2.ReceiveMessageRequest;
import apache.rocketmq.v2.SendMessageResponse;
import apache.rocketmq.v2.SendResultEntry;
import apache.rocketmq.v2.TelemetryCommand;
import apache.rocketmq.v2.TransactionResolution;
import apache.rocketmq.v2.TransactionSource;
import com.google.protobuf.util.Timestamps;
import ringmq.conformance.Episode;
import ringmq.conformance.Pair;
import ringmq.conformance.grpc.GrpcClient;
import ringmq.conformance.grpc.GrpcMessages;
import ringmq.conformance.grpc.GrpcReply;
import ringmq.conformance.remoting.Messages.Filter;

/** Timer messages, recall, transactions and transaction checks over gRPC. */
final class GrpcProducers extends Scenario {
    /** The offset of a pending message is that of a system queue, which all episodes share. */
    private static final String OFFSET = "entries.*\\.offset";

    private final String group = admin.group();

    GrpcProducers(Episode episode) {
        super(episode);
    }

    @Override
    public void run() {
        episode.attempt(this::timers);
        episode.attempt(this::transactions);
    }

    private void timers() {
        String topic = admin.routedTopic(1, "DELAY");
        GrpcClient producer = GrpcClient.producer(episode, topic);
        Message distant = timer(topic, 12 * 3_600_000);
        Pair<SendResultEntry> pending = episode.write("grpc-send-timer",
            side -> producer.send(side, distant).ignoring(OFFSET)).map(GrpcProducers::entry);
        episode.read("grpc-recall", side -> producer.call(side, RecallMessageRequest.newBuilder()
            .setTopic(resource(topic)).setRecallHandle(pending.of(side).getRecallHandle()).build(),
            MessagingServiceBlockingStub::recallMessage));

        GrpcClient consumer = GrpcClient.simpleConsumer(episode, group, topic, Filter.ALL);
        for (int delayMs : new int[] {-60_000, 1500}) {
            Message message = timer(topic, delayMs);
            // On a slow machine the time has passed on arrival, and then there is no handle.
            episode.write("grpc-send-timer",
                side -> producer.send(side, message).ignoring(OFFSET + "|.*recall_handle"));
            ReceiveMessageRequest request = consumer.receiveRequest(32);
            episode.write("grpc-receive-timer", side -> consumer.awaitMessages(side, request));
        }
    }

    private Message timer(String topic, int delayMs) {
        Message.Builder message = GrpcMessages.random(episode, topic, MessageType.DELAY);
        message.getSystemPropertiesBuilder()
            .setDeliveryTimestamp(Timestamps.fromMillis(System.currentTimeMillis() + delayMs));
        return message.build();
    }

    private void transactions() {
        String topic = admin.routedTopic(1, "TRANSACTION");
        GrpcClient producer = GrpcClient.producer(episode, topic);
        GrpcClient consumer = GrpcClient.simpleConsumer(episode, group, topic, Filter.ALL);
        for (int i = 0; i < 10; i++) {
            Pair<SendResultEntry> half = prepare(producer, topic);
            TransactionResolution outcome =
                dice.oneIn(3) ? TransactionResolution.ROLLBACK : TransactionResolution.COMMIT;
            end(producer, topic, half.apache().getMessageId(), half.map(SendResultEntry::getTransactionId), outcome,
                TransactionSource.SOURCE_CLIENT);
            if (outcome == TransactionResolution.COMMIT) {
                awaitCommitted(consumer, "grpc-receive-committed");
            }
        }
        // A new topic has no earlier transaction that could still be checked.
        String checked = admin.routedTopic(1, "TRANSACTION");
        GrpcClient checker = GrpcClient.producer(episode, checked);
        checker.announceProducer();
        String id = prepare(checker, checked).apache().getMessageId();
        Pair<String> transaction = episode.write("grpc-transaction-check",
            side -> checker.session(side).nextCommand().ignoring(".*\\.queue_offset"))
            .map(reply -> reply.response(TelemetryCommand.class).getRecoverOrphanedTransactionCommand())
            .map(command -> command.getTransactionId());
        end(checker, checked, id, transaction, TransactionResolution.COMMIT, TransactionSource.SOURCE_SERVER_CHECK);
        awaitCommitted(GrpcClient.simpleConsumer(episode, group, checked, Filter.ALL),
            "grpc-receive-committed: after a check");
    }

    private Pair<SendResultEntry> prepare(GrpcClient producer, String topic) {
        Message message = GrpcMessages.random(episode, topic, MessageType.TRANSACTION).build();
        return episode.write("grpc-send-half", side -> producer.send(side, message).ignoring(OFFSET))
            .map(GrpcProducers::entry);
    }

    private void end(GrpcClient producer, String topic, String messageId, Pair<String> transaction,
        TransactionResolution outcome, TransactionSource source) {
        episode.write("grpc-end-transaction", side -> producer.call(side, EndTransactionRequest.newBuilder()
            .setTopic(resource(topic)).setMessageId(messageId).setTransactionId(transaction.of(side))
            .setResolution(outcome).setSource(source).build(), MessagingServiceBlockingStub::endTransaction));
    }

    /** The proxy ends a transaction one-way, so its message is awaited before the next one is committed. */
    private void awaitCommitted(GrpcClient consumer, String operation) {
        ReceiveMessageRequest request = consumer.receiveRequest(32);
        episode.write(operation, side -> consumer.awaitMessages(side, request));
    }

    private static SendResultEntry entry(GrpcReply reply) {
        return reply.response(SendMessageResponse.class).getEntries(0);
    }
}
