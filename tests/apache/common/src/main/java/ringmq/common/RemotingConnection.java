package ringmq.common;

import java.io.BufferedInputStream;
import java.io.DataInputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Predicate;
import org.apache.rocketmq.remoting.exception.RemotingCommandException;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;

/** A blocking remoting connection to a port on loopback. Apache's classes encode and decode the frames. */
public abstract class RemotingConnection implements AutoCloseable {
    private static final String HOST = "127.0.0.1";

    private final Socket socket;
    private final DataInputStream in;
    /** Frames that arrived while another one was awaited. */
    private final List<RemotingCommand> unread = new ArrayList<>();

    protected RemotingConnection(int port, int readTimeoutMs) {
        try {
            socket = new Socket(HOST, port);
            socket.setTcpNoDelay(true);
            socket.setSoTimeout(readTimeoutMs);
            in = new DataInputStream(new BufferedInputStream(socket.getInputStream()));
        } catch (IOException failure) {
            throw new UncheckedIOException("cannot connect to port " + port, failure);
        }
    }

    public String localAddress() {
        return HOST + ":" + socket.getLocalPort();
    }

    public int port() {
        return socket.getPort();
    }

    protected void write(RemotingCommand request) throws IOException {
        ByteBuffer frame = request.encode();
        socket.getOutputStream().write(frame.array(), 0, frame.limit());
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

    /** Removes and returns the server's requests that arrived while other frames were awaited. */
    public List<RemotingCommand> takeServerRequests() {
        List<RemotingCommand> taken = unread.stream().filter(frame -> !frame.isResponseType()).toList();
        unread.removeIf(frame -> !frame.isResponseType());
        return taken;
    }

    private RemotingCommand read() {
        try {
            byte[] frame = new byte[in.readInt()];
            in.readFully(frame);
            return RemotingCommand.decode(frame);
        } catch (IOException | RemotingCommandException failure) {
            throw new IllegalStateException("no valid frame from port " + port(), failure);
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
