package ringmq.conformance.remoting;

import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.stream.Collectors;
import org.apache.rocketmq.remoting.common.RemotingHelper;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.remoting.protocol.RemotingSerializable;
import org.apache.rocketmq.remoting.protocol.SerializeType;
import ringmq.conformance.Side;
import ringmq.conformance.compare.Observation;

/** An immutable remoting request. Its header is a plain map, so that a scenario can put any value in any field. */
public record Request(int code, Map<String, String> header, byte[] body, Class<?> responseBody) {
    /** Takes the header's names and values in turn. */
    public static Request of(int code, Object... fields) {
        return new Request(code, Map.of(), null, null).with(fields);
    }

    /** Sets header fields, given as names and values in turn. A null value removes the field. */
    public Request with(Object... fields) {
        Map<String, String> changed = new LinkedHashMap<>(header);
        for (int i = 0; i < fields.length; i += 2) {
            Object value = fields[i + 1];
            changed.compute((String) fields[i], (name, old) -> value == null ? null : value.toString());
        }
        return new Request(code, changed, body, responseBody);
    }

    public Request withCode(int other) {
        return new Request(other, header, body, responseBody);
    }

    public Request withBody(byte[] bytes) {
        return new Request(code, header, bytes, responseBody);
    }

    public Request withJson(Object value) {
        return withBody(RemotingSerializable.encode(value));
    }

    /** Names the class that Apache's client decodes the JSON body of the response into. */
    public Request returning(Class<?> type) {
        return new Request(code, header, body, type);
    }

    public Reply toBroker(Side side) {
        return new Reply(side, this, side.broker.call(this));
    }

    public Reply toNamesrv(Side side) {
        // These requests are rare, and a name server closes idle connections.
        try (Connection connection = new Connection(side.cluster.namesrvPort(), SerializeType.JSON)) {
            return new Reply(side, this, connection.call(this));
        }
    }

    RemotingCommand toCommand() {
        RemotingCommand command = RemotingCommand.createRequestCommand(code, null);
        command.setExtFields(new HashMap<>(header));
        command.setBody(body);
        return command;
    }

    @Override
    public String toString() {
        String fields = header.entrySet().stream()
            .map(field -> field.getKey() + "=" + Observation.abbreviate(field.getValue()))
            .collect(Collectors.joining(", ")).replace('\1', '=').replace('\2', ';');
        String size = body == null ? "" : " and " + body.length + " bytes";
        return RemotingHelper.getRequestCodeDesc(code).toUpperCase() + " {" + fields + "}" + size;
    }
}
