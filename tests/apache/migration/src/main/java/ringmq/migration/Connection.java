package ringmq.migration;

import java.io.BufferedInputStream;
import java.io.DataInputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.common.MQVersion;
import org.apache.rocketmq.remoting.exception.RemotingCommandException;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.remoting.protocol.ResponseCode;

/** A blocking remoting connection to a port on loopback. It signs every request. */
public final class Connection implements AutoCloseable {
    private final Socket socket;
    private final DataInputStream in;
    private final AclClientRPCHook signer;
    private final List<RemotingCommand> serverRequests = new ArrayList<>();

    /** Connects as the super user of the test's configuration. */
    public Connection(int port) {
        this(port, "admin", "admin-secret");
    }

    public Connection(int port, String user, String password) {
        signer = new AclClientRPCHook(new SessionCredentials(user, password));
        try {
            socket = new Socket("127.0.0.1", port);
            socket.setTcpNoDelay(true);
            socket.setSoTimeout(Await.PATIENCE_MS);
            in = new DataInputStream(new BufferedInputStream(socket.getInputStream()));
        } catch (IOException failure) {
            throw new UncheckedIOException("cannot connect to port " + port, failure);
        }
    }

    /** Takes the names and values of the header fields in turn. Like Java's client, it also names the broker. */
    public static RemotingCommand request(int code, byte[] body, Object... fields) {
        RemotingCommand command = RemotingCommand.createRequestCommand(code, null);
        command.setVersion(MQVersion.CURRENT_VERSION);
        command.setExtFields(new HashMap<>(Map.of("bname", Broker.NAME)));
        for (int i = 0; i < fields.length; i += 2) {
            command.addExtField((String) fields[i], fields[i + 1].toString());
        }
        command.setBody(body);
        return command;
    }

    public int port() {
        return socket.getPort();
    }

    /** Returns the response, whatever its code. */
    public RemotingCommand attempt(RemotingCommand request) {
        signer.doBeforeRequest("", request);
        try {
            ByteBuffer encoded = request.encode();
            socket.getOutputStream().write(encoded.array(), 0, encoded.limit());
            while (true) {
                byte[] bytes = new byte[in.readInt()];
                in.readFully(bytes);
                RemotingCommand frame = RemotingCommand.decode(bytes);
                if (frame.isResponseType()) {
                    return frame;
                }
                serverRequests.add(frame);
            }
        } catch (IOException | RemotingCommandException failure) {
            throw new IllegalStateException("no response to request " + request.getCode() + " at " + port(), failure);
        }
    }

    /** Returns the response, which must report success or have one of the other codes. */
    public RemotingCommand call(RemotingCommand request, int... otherCodes) {
        RemotingCommand response = attempt(request);
        boolean isAccepted = response.getCode() == ResponseCode.SUCCESS;
        for (int code : otherCodes) {
            isAccepted |= response.getCode() == code;
        }
        if (!isAccepted) {
            throw new IllegalStateException("request " + request.getCode() + " " + request.getExtFields()
                + " failed with code " + response.getCode() + ": " + response.getRemark());
        }
        return response;
    }

    /** Removes and returns the server's requests that arrived ahead of the last response. */
    public List<RemotingCommand> takeServerRequests() {
        List<RemotingCommand> taken = List.copyOf(serverRequests);
        serverRequests.clear();
        return taken;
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
