package ringmq.conformance.mqadmin;

import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import java.nio.charset.StandardCharsets;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import org.apache.rocketmq.remoting.protocol.ResponseCode;
import org.apache.rocketmq.remoting.protocol.SerializeType;
import ringmq.conformance.Cluster;
import ringmq.conformance.remoting.Connection;
import ringmq.conformance.remoting.Request;

/** A name server, controller or broker, with the connection that prepares and reads it. */
record Server(String name, Connection connection) {
    Server(String name, String port) {
        this(name, new Connection(Integer.parseInt(port), SerializeType.JSON));
        // RingMQ closes a new connection that stays silent. Any response will do.
        call(Request.of(RequestCode.GET_BROKER_CONFIG));
    }

    String address() {
        return Cluster.HOST + ":" + connection.port();
    }

    RemotingCommand call(Request request) {
        return connection.call(request);
    }

    RemotingCommand demand(Request request) {
        return check(call(request), request);
    }

    static RemotingCommand check(RemotingCommand response, Object request) {
        if (response.getCode() != ResponseCode.SUCCESS) {
            throw new IllegalStateException(request + " failed with " + response.getCode() + ": "
                + response.getRemark());
        }
        return response;
    }

    /** A missing body is an empty object. */
    static JsonElement json(RemotingCommand response) {
        return text(response).isEmpty() ? new JsonObject() : JsonParser.parseString(text(response));
    }

    static String text(RemotingCommand response) {
        return response.getBody() == null ? "" : new String(response.getBody(), StandardCharsets.UTF_8);
    }
}
