package ringmq.conformance.grpc;

import apache.rocketmq.v2.Encoding;
import apache.rocketmq.v2.Message;
import apache.rocketmq.v2.MessageType;
import apache.rocketmq.v2.Resource;
import com.google.protobuf.ByteString;
import com.google.protobuf.util.Timestamps;
import java.util.List;
import ringmq.conformance.Episode;
import ringmq.conformance.remoting.Messages;

/** Random gRPC messages, with the tags, keys and properties that {@link Messages#FILTERS} select among. */
public final class GrpcMessages {
    private GrpcMessages() {}

    public static Resource resource(String name) {
        return Resource.newBuilder().setName(name).build();
    }

    /** A message without a tag, keys or properties. */
    public static Message.Builder plain(Episode episode, String topic, MessageType type) {
        Message.Builder message = Message.newBuilder().setTopic(resource(topic))
            .setBody(ByteString.copyFrom(episode.dice.bytes(episode.dice.between(1, 200))));
        message.getSystemPropertiesBuilder().setMessageId(episode.name("M")).setMessageType(type)
            .setBodyEncoding(Encoding.IDENTITY).setBornHost("producer-host")
            .setBornTimestamp(Timestamps.fromMillis(System.currentTimeMillis()));
        return message;
    }

    public static Message.Builder random(Episode episode, String topic, MessageType type) {
        Message.Builder message = plain(episode, topic, type);
        Messages.random(episode).getProperties().forEach((name, value) -> {
            switch (name) {
                case "TAGS" -> message.getSystemPropertiesBuilder().setTag(value);
                case "KEYS" -> message.getSystemPropertiesBuilder().addAllKeys(List.of(value.split(" ")));
                case "UNIQ_KEY", "WAIT" -> { }
                default -> message.putUserProperties(name, value);
            }
        });
        if (episode.dice.oneIn(8)) {
            message.getSystemPropertiesBuilder().setTraceContext("00-trace-01");
        }
        return message;
    }
}
