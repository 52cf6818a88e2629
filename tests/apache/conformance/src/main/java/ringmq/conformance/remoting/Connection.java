package ringmq.conformance.remoting;

import java.io.BufferedInputStream;
import java.io.DataInputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Predicate;
import org.apache.rocketmq.common.MQVersion;
import org.apache.rocketmq.remoting.exception.RemotingCommandException;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.remoting.protocol.SerializeType;
import ringmq.conformance.Cluster;
import ringmq.conformance.Episode;

/** A blocking remoting connection. Apache's classes encode and decode the frames. */
public final class Connection implements AutoCloseable {
    private final Socket socket;
    private final DataInputStream in;
    private final SerializeType serializer;
    /** Frames that arrived while another one was awaited. */
    private final List<RemotingCommand> unread = new ArrayList<>();

    public Connection(int port, SerializeType serializer) {
        this.serializer = serializer;
        try {
            socket = new Socket(Cluster.HOST, port);
            socket.setTcpNoDelay(true);
            socket.setSoTimeout(Episode.PATIENCE_SECONDS * 1000);
            in = new DataInputStream(new BufferedInputStream(socket.getInputStream()));
        } catch (IOException failure) {
            throw new UncheckedIOException("cannot connect to port " + port, failure);
        }
    }

    public String localAddress() {
        return Cluster.HOST + ":" + socket.getLocalPort();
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
        ByteBuffer frame = command.encode();
        try {
            socket.getOutputStream().write(frame.array(), 0, frame.limit());
        } catch (IOException failure) {
            throw new UncheckedIOException("cannot send " + request + " to port " + socket.getPort(), failure);
        }
        return command.getOpaque();
    }

    public RemotingCommand response(int opaque) {
        return next(frame -> frame.isResponseType() && frame.getOpaque() == opaque);
    }

    /** Waits for a matching frame, such as a request from the server. */
    public RemotingCommand next(Predicate<RemotingCommand> awaited) {
        for (int i = 0;; i++) {
            if (i == unread.size()) {
                unread.add(read());
            }
            if (awaited.test(unread.get(i))) {
                return unread.remove(i);
            }
        }
    }

    private RemotingCommand read() {
        try {
            byte[] frame = new byte[in.readInt()];
            in.readFully(frame);
            return RemotingCommand.decode(frame);
        } catch (IOException | RemotingCommandException failure) {
            throw new IllegalStateException("no valid frame from port " + socket.getPort(), failure);
        }
    }

    @Override
    public void close() {
        try {
            socket.close();
        } catch (IOException failure) {
            throw new UncheckedIOException(failure);
        }
    }
}
