package ringmq.migration;

import java.io.IOException;
import java.util.HashMap;
import java.util.Map;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.common.MQVersion;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.remoting.protocol.ResponseCode;
import ringmq.common.RemotingConnection;

/** A connection that signs every request, and has one in flight at a time. */
public final class Connection extends RemotingConnection {
    private final AclClientRPCHook signer;

    /** Connects as the super user of the test's configuration. */
    public Connection(int port) {
        this(port, "admin", "admin-secret");
    }

    public Connection(int port, String user, String password) {
        super(port, Await.PATIENCE_MS);
        signer = new AclClientRPCHook(new SessionCredentials(user, password));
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

    /** Returns the response, whatever its code. */
    public RemotingCommand attempt(RemotingCommand request) {
        signer.doBeforeRequest("", request);
        try {
            write(request);
            return next(RemotingCommand::isResponseType);
        } catch (IOException | IllegalStateException failure) {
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
}
