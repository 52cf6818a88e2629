package ringmq.conformance.remoting;

import com.google.gson.ExclusionStrategy;
import com.google.gson.FieldAttributes;
import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import com.google.gson.JsonElement;
import java.net.InetSocketAddress;
import java.net.SocketAddress;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import org.apache.rocketmq.common.message.MessageClientExt;
import org.apache.rocketmq.common.message.MessageExt;
import ringmq.conformance.Side;
import ringmq.conformance.compare.Observation;

/** Turns the parts of a remoting response into fields, and replaces the values that each cluster chooses by itself. */
record Normalizer(Side side, Observation observation) {
    /** Apache's class for a broker's addresses also holds a random generator. */
    private static final Gson GSON = new GsonBuilder().setExclusionStrategies(new ExclusionStrategy() {
        @Override
        public boolean shouldSkipField(FieldAttributes field) {
            return false;
        }

        @Override
        public boolean shouldSkipClass(Class<?> type) {
            return type == Random.class;
        }
    }).create();
    /** Names of values that come from a server's clock. */
    private static final Pattern CLOCK =
        Pattern.compile(".*[tT]imestamp|.*TimeStamp|popTime|TIMER_(OUT|ENQUEUE|DEQUEUE)_MS");
    private static final Pattern OFFSET_IDS = Pattern.compile("[0-9A-F]{32}(,[0-9A-F]{32})*");

    void header(Map<String, String> header) {
        // Clients treat an empty field as absent; the binary header cannot even tell the two apart.
        header.forEach((name, value) -> observation.put("header." + name, value.isEmpty() ? null : switch (name) {
            case "msgId", "offsetMsgId" -> OFFSET_IDS.matcher(value).replaceAll(ids -> countIds(ids.group()));
            case "recallHandle" -> "<handle>";
            // Every value but this one is the number of an internal queue.
            case "reviveQid" -> value.equals("999") ? "<ordered>" : "<unordered>";
            case "commitLogOffset", "tranStateTableOffset", "indexLastUpdatePhyoffset" -> "<position>";
            // A pop visits the queues from a random one. The counts of single offsets ("qo") are compared as the
            // messages' reconsumeTimes, because Apache also lists offsets that are not in the response.
            case "startOffsetInfo", "msgOffsetInfo", "orderCountInfo" -> Arrays.stream(value.split(";"))
                .filter(entry -> !entry.contains("qo")).sorted().collect(Collectors.joining(";"));
            default -> value(name, value);
        }));
    }

    void messages(List<MessageExt> messages, String popTime) {
        if (!messages.isEmpty()) {
            observation.put(Observation.MESSAGES, messages.stream().map(Messages::id).toList());
        }
        for (int i = 0; i < messages.size(); i++) {
            message("message[" + i + "].", messages.get(i), popTime);
        }
    }

    void body(Object body) {
        json("body", "", GSON.toJsonTree(body));
    }

    private void message(String prefix, MessageExt message, String popTime) {
        String offsetId = message instanceof MessageClientExt popped ? popped.getOffsetMsgId() : message.getMsgId();
        side.alias(offsetId, "<offset id of " + Messages.id(message) + ">");
        observation.put(prefix + "topic", message.getTopic())
            .put(prefix + "queueId", message.getQueueId())
            .put(prefix + "queueOffset", message.getQueueOffset())
            .put(prefix + "flag", message.getFlag())
            .put(prefix + "sysFlag", message.getSysFlag())
            .put(prefix + "reconsumeTimes", message.getReconsumeTimes())
            .put(prefix + "body", message.getBody() == null ? null : Arrays.hashCode(message.getBody()))
            .put(prefix + "bodyCRC", message.getBodyCRC())
            .put(prefix + "bornTimestamp", message.getBornTimestamp())
            .put(prefix + "bornHost", address(message.getBornHost()))
            .put(prefix + "storeTimestamp", time(Long.toString(message.getStoreTimestamp())))
            .put(prefix + "storeHost", address(message.getStoreHost()));
        message.getProperties().forEach((name, value) -> observation.put(prefix + "property." + name, switch (name) {
            case "POP_CK" -> "<handle>";
            case "1ST_POP_TIME" -> value.equals(popTime) ? "<this pop>" : time(value);
            case "TRANSACTION_CHECK_TIMES" -> Observation.checkCount(value);
            default -> value(name, value);
        }));
    }

    private void json(String path, String name, JsonElement element) {
        if (element.isJsonObject()) {
            element.getAsJsonObject().entrySet().forEach(entry -> {
                String key = entry.getKey();
                boolean isField = key.matches("[a-zA-Z.]+");
                json(path + (isField ? "." + key : "[" + key.replaceAll("[\\[\\]]", "") + "]"), key, entry.getValue());
            });
        } else if (element.isJsonArray()) {
            // The arrays in the compared bodies are sets.
            List<JsonElement> items = new ArrayList<>();
            element.getAsJsonArray().forEach(items::add);
            items.sort(Comparator.comparing(JsonElement::toString));
            for (int i = 0; i < items.size(); i++) {
                json(path + "[" + i + "]", name, items.get(i));
            }
        } else if (!element.isJsonNull()) {
            observation.put(path, value(name, element.getAsString()));
        }
    }

    private String value(String name, String value) {
        return CLOCK.matcher(name).matches() ? time(value) : side.normalize(value);
    }

    private String address(SocketAddress address) {
        InetSocketAddress socket = (InetSocketAddress) address;
        String host = socket.getAddress().getHostAddress();
        // The remaining ports are those of a proxy's connections.
        return side.normalize(host + ":" + socket.getPort()).replaceFirst(":\\d+$", ":<port>");
    }

    /** Keeps values such as 0 and -1, and times in another unit. */
    private static String time(String value) {
        return value.length() == 13 ? "<time>" : value;
    }

    private static String countIds(String ids) {
        return "<" + ids.split(",").length + " offset ids>";
    }
}
