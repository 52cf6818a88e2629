package ringmq.conformance.grpc;

import apache.rocketmq.v2.MessagingServiceGrpc;
import apache.rocketmq.v2.MessagingServiceGrpc.MessagingServiceBlockingStub;
import apache.rocketmq.v2.Settings;
import apache.rocketmq.v2.TelemetryCommand;
import io.grpc.Channel;
import io.grpc.ClientInterceptors;
import io.grpc.Metadata;
import io.grpc.Status;
import io.grpc.stub.MetadataUtils;
import io.grpc.stub.StreamObserver;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.TimeUnit;
import ringmq.conformance.Episode;
import ringmq.conformance.Side;

/** A client's identity and telemetry stream at one proxy. */
public final class Session implements StreamObserver<TelemetryCommand> {
    private final Side side;
    private final Channel channel;
    private final Queue<TelemetryCommand> commands = new ConcurrentLinkedQueue<>();
    private StreamObserver<TelemetryCommand> telemetry;
    private volatile Status end;

    Session(Side side, String clientId) {
        this.side = side;
        Metadata headers = new Metadata();
        Map.of("x-mq-client-id", clientId, "x-mq-language", "JAVA", "x-mq-client-version", "5.2.0")
            .forEach((name, value) -> headers.put(Metadata.Key.of(name, Metadata.ASCII_STRING_MARSHALLER), value));
        channel =
            ClientInterceptors.intercept(side.cluster.channel(), MetadataUtils.newAttachHeadersInterceptor(headers));
    }

    MessagingServiceBlockingStub stub() {
        return MessagingServiceGrpc.newBlockingStub(channel)
            .withDeadlineAfter(Episode.PATIENCE_SECONDS, TimeUnit.SECONDS);
    }

    /** Opens the stream with the client's settings, and returns the proxy's response. */
    GrpcReply announce(Settings settings) {
        telemetry = MessagingServiceGrpc.newStub(channel).telemetry(this);
        telemetry.onNext(TelemetryCommand.newBuilder().setSettings(settings).build());
        return nextCommand();
    }

    /** Waits for the next command from the proxy. */
    public GrpcReply nextCommand() {
        return new GrpcReply(side, TelemetryCommand.getDefaultInstance(), () -> {
            Episode.await(commands::peek, command -> command != null || end != null);
            if (commands.isEmpty()) {
                throw (end == null ? Status.DEADLINE_EXCEEDED : end).asRuntimeException();
            }
            return List.of(commands.remove());
        });
    }

    void close() {
        if (telemetry != null) {
            telemetry.onCompleted();
        }
    }

    @Override
    public void onNext(TelemetryCommand command) {
        commands.add(command);
    }

    @Override
    public void onError(Throwable failure) {
        end = Status.fromThrowable(failure);
    }

    @Override
    public void onCompleted() {
        end = Status.OK;
    }
}
