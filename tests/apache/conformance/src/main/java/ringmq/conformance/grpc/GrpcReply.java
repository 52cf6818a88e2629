package ringmq.conformance.grpc;

import apache.rocketmq.v2.Code;
import apache.rocketmq.v2.Digest;
import apache.rocketmq.v2.DigestType;
import apache.rocketmq.v2.Message;
import apache.rocketmq.v2.ReceiveMessageResponse;
import apache.rocketmq.v2.Status;
import com.google.protobuf.ByteString;
import com.google.protobuf.Descriptors.FieldDescriptor;
import com.google.protobuf.MapEntry;
import com.google.protobuf.MessageOrBuilder;
import com.google.protobuf.TextFormat;
import io.grpc.StatusRuntimeException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Comparator;
import java.util.List;
import java.util.function.Supplier;
import java.util.zip.CRC32;
import org.apache.rocketmq.common.utils.BinaryUtil;
import ringmq.conformance.Response;
import ringmq.conformance.Side;
import ringmq.conformance.compare.Observation;

/** A gRPC response, or all responses of a receive. Every field that the server has set is compared. */
public final class GrpcReply implements Response {
    private final Side side;
    private final MessageOrBuilder request;
    private final List<MessageOrBuilder> parts = new ArrayList<>();
    private final List<Message> messages = new ArrayList<>();
    /** A command from the proxy needs no status. */
    private String code = Code.OK.name();
    private String note;
    private String ignored = "";

    GrpcReply(Side side, MessageOrBuilder request, Supplier<List<? extends MessageOrBuilder>> call) {
        this.side = side;
        this.request = request;
        try {
            call.get().forEach(this::add);
        } catch (StatusRuntimeException failure) {
            code = "gRPC " + failure.getStatus().getCode();
            note = failure.getMessage();
        }
    }

    public boolean isSuccess() {
        return code.equals(Code.OK.name());
    }

    /** Whether this is the response to a receive that found no message. */
    public boolean isEmpty() {
        return messages.isEmpty() && (isSuccess() || code.equals(Code.MESSAGE_NOT_FOUND.name()));
    }

    public <T> T response(Class<T> type) {
        return type.cast(parts.get(0));
    }

    public List<Message> messages() {
        return messages;
    }

    /** Sorts the messages, where the protocol leaves their order open. Equal ones keep their order. */
    public GrpcReply sorted(Comparator<Message> order) {
        messages.sort(order);
        return this;
    }

    /** Leaves the fields that match a regular expression out of the comparison. */
    public GrpcReply ignoring(String fields) {
        ignored = fields;
        return this;
    }

    public static String id(Message message) {
        return message.getSystemProperties().getMessageId();
    }

    @Override
    public boolean timedOut() {
        boolean isInternal = code.equals(Code.INTERNAL_SERVER_ERROR.name());
        return code.endsWith("_TIMEOUT") || isInternal && note.matches("(?is).*time(d )?out.*");
    }

    @Override
    public Object request() {
        return new Object() {
            @Override
            public String toString() {
                String text = TextFormat.shortDebugString(request);
                return request.getDescriptorForType().getName() + " " + text.substring(0, Math.min(text.length(), 900));
            }
        };
    }

    @Override
    public Observation observation() {
        Observation observation = new Observation(code, isSuccess(), note);
        if (isSuccess()) {
            parts.forEach(part -> fields(observation, "", part));
        }
        if (!messages.isEmpty()) {
            observation.put(Observation.MESSAGES, messages.stream().map(GrpcReply::id).toList());
        }
        for (int i = 0; i < messages.size(); i++) {
            fields(observation, "message[" + i + "].", messages.get(i));
        }
        return ignored.isEmpty() ? observation : observation.without(ignored);
    }

    private void add(MessageOrBuilder part) {
        if (part instanceof ReceiveMessageResponse response && response.hasMessage()) {
            messages.add(response.getMessage());
            return;
        }
        parts.add(part);
        FieldDescriptor field = part.getDescriptorForType().findFieldByName("status");
        if (field != null && part.hasField(field)) {
            Status status = (Status) part.getField(field);
            code = status.getCode().name();
            note = status.getMessage();
        }
    }

    private void fields(Observation observation, String prefix, MessageOrBuilder message) {
        MessageOrBuilder compared = message instanceof Message delivered ? withMd5Checksum(delivered) : message;
        compared.getAllFields().forEach((field, value) -> {
            if (value instanceof List<?> items) {
                for (int i = 0; i < items.size(); i++) {
                    if (items.get(i) instanceof MapEntry<?, ?> entry) {
                        field(observation, prefix + field.getName() + "." + entry.getKey(), "", entry.getValue());
                    } else {
                        field(observation, prefix + field.getName() + "[" + i + "]", field.getName(), items.get(i));
                    }
                }
            } else {
                field(observation, prefix + field.getName(), field.getName(), value);
            }
        });
    }

    /** Replaces a CRC32 that the Java client accepts with the MD5 of the same body, so that a wrong one differs. */
    private static Message withMd5Checksum(Message message) {
        Digest digest = message.getSystemProperties().getBodyDigest();
        byte[] body = message.getBody().toByteArray();
        CRC32 crc = new CRC32();
        crc.update(body);
        if (digest.getType() != DigestType.CRC32 || !digest.getChecksum().equals("%X".formatted(crc.getValue()))) {
            return message;
        }
        Message.Builder changed = message.toBuilder();
        changed.getSystemPropertiesBuilder().getBodyDigestBuilder().setChecksum(BinaryUtil.generateMd5(body));
        return changed.build();
    }

    private void field(Observation observation, String path, String name, Object value) {
        if (value instanceof Status status) {
            observation.put(path, status.getCode());
        } else if (name.equals("store_timestamp") || path.equals("delivery_timestamp")) {
            observation.put(path, "<time>");
        } else if (value instanceof MessageOrBuilder nested) {
            fields(observation, path + ".", nested);
        } else if (value instanceof ByteString bytes) {
            observation.put(path, Arrays.hashCode(bytes.toByteArray()));
        } else if (name.equals("receipt_handle") || name.equals("recall_handle")) {
            observation.put(path, "<handle>");
        } else if (path.endsWith(".TRANSACTION_CHECK_TIMES")) {
            observation.put(path, Observation.checkCount(value.toString()));
        } else if (name.equals("port") && value.equals(side.cluster.grpcPort())) {
            observation.put(path, "<proxy port>");
        } else {
            observation.put(path, side.normalize(value.toString()));
        }
    }
}
