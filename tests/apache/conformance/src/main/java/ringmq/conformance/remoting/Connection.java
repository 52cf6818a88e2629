package ringmq.conformance.remoting;

import java.io.IOException;
import java.io.UncheckedIOException;
import org.apache.rocketmq.common.MQVersion;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.remoting.protocol.SerializeType;
import ringmq.common.RemotingConnection;
import ringmq.conformance.Episode;

/** A connection that sends {@link Request}s with a chosen header format. Several can be in flight. */
public final class Connection extends RemotingConnection {
    private final SerializeType serializer;

    public Connection(int port, SerializeType serializer) {
        super(port, Episode.PATIENCE_SECONDS * 1000);
        this.serializer = serializer;
    }

    public RemotingCommand call(Request request) {
        return response(send(request, false));
    }

    /** Sends a request without waiting, and returns the number that its response will have. */
    public int send(Request request, boolean oneWay) {
        RemotingCommand command = request.toCommand();
        command.setVersion(MQVersion.CURRENT_VERSION);
        // The binary header has 16 bits for the code, which is too few for pops.
        command.setSerializeTypeCurrentRPC(request.code() > Short.MAX_VALUE ? SerializeType.JSON : serializer);
        if (oneWay) {
            command.markOnewayRPC();
        }
        try {
            write(command);
        } catch (IOException failure) {
            throw new UncheckedIOException("cannot send " + request + " to port " + port(), failure);
        }
        return command.getOpaque();
    }

    public RemotingCommand response(int opaque) {
        return next(frame -> frame.isResponseType() && frame.getOpaque() == opaque);
    }
}
