package ringmq.conformance.mqadmin;

import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.apache.rocketmq.common.MixAll;
import org.apache.rocketmq.common.message.MessageDecoder;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import org.apache.rocketmq.remoting.protocol.ResponseCode;
import ringmq.conformance.remoting.Messages.Filter;
import ringmq.conformance.remoting.Request;
import ringmq.conformance.remoting.Requests;

/**
 * Reads the state of a site as fields named {@code SERVER KIND NAME PROPERTY}, with the same requests for both
 * products.
 */
final class State {
    static final List<String> NAMESPACES = List.of("ORDER_TOPIC_CONFIG", "Space");
    /** The queue of a sent message, which is random unless the command line names one. */
    static final String SENT_QUEUE = "sent queue";
    private static final Pattern NAMES = Pattern.compile("(?<![\\w%])([a-z]\\w+_\\d+_|Orders|Parcels|broker-[abc])");
    /** The tools create their own topics and groups as they start. */
    private static final Pattern OF_TOOLS = Pattern.compile("TOOLS_CONSUMER|MONITOR_CONSUMER");

    private final Site site;
    /** The offset of the first message that counts as sent, by queue. */
    private final Map<String, Long> firstSent = new HashMap<>();
    private Map<String, String> fields;

    State(Site site) {
        this.site = site;
    }

    static String offsetField(String broker, String group, String topic, int queue) {
        return broker + " offset " + group + " " + topic + "/" + queue;
    }

    /** The names of the test's objects in a text. */
    static String names(String text) {
        // The offsets of replaced groups can remain.
        return NAMES.matcher(text).results().map(found -> Site.SUFFIX.matcher(found.group()).replaceAll(""))
            .distinct().sorted().toList().toString();
    }

    /** The messages that the next read finds do not count as sent. */
    void skipMessages() {
        firstSent.clear();
    }

    Map<String, String> read() throws IOException {
        fields = new TreeMap<>();
        // The keys that the samples change. The products have different sets of other keys.
        site.brokers.forEach(broker -> readSettings(broker, RequestCode.GET_BROKER_CONFIG, "fileReservedTime",
            "slaveReadEnable", "deleteWhen", "useServerSideResetOffset", "timerStopEnqueue"));
        readSettings(site.nameServer, RequestCode.GET_NAMESRV_CONFIG, "orderMessageEnable");
        readSettings(site.controller, RequestCode.GET_CONTROLLER_CONFIG, "scanNotActiveBrokerInterval",
            "enableElectUncleanMaster");
        for (Server broker : site.masters) {
            readTables(broker);
            readOffsets(broker);
        }
        readMessages();
        readNameServer();
        readReplicas();
        Path directory = Path.of(site.values.get("dir"));
        try (Stream<Path> paths = Files.walk(directory)) {
            for (Path file : paths.filter(Files::isRegularFile).toList()) {
                fields.put("file " + directory.relativize(file), names(Files.readString(file)));
            }
        }
        // A consumer continues at the offsets of a reset that it has received.
        fields.putAll(site.client.received);
        fields.keySet().removeIf(field -> OF_TOOLS.matcher(field).find());
        return fields;
    }

    private void readSettings(Server server, int code, String... keys) {
        var settings = MixAll.string2Properties(Server.text(server.demand(Request.of(code))));
        Stream.of(keys).filter(settings::containsKey)
            .forEach(key -> fields.put(server.name() + " config " + key, settings.getProperty(key)));
    }

    private void readTables(Server broker) {
        String name = broker.name();
        JsonObject topics = object(broker, Request.of(RequestCode.GET_ALL_TOPIC_CONFIG));
        put(name + " topic", topics.get("topicConfigTable"));
        if (topics.get("topicQueueMappingDetailMap") instanceof JsonObject mappings) {
            mappings.entrySet().forEach(entry ->
                put(name + " topic " + entry.getKey() + " totalQueues",
                    entry.getValue().getAsJsonObject().get("totalQueues")));
        }
        put(name + " group",
            object(broker, Request.of(RequestCode.GET_ALL_SUBSCRIPTIONGROUP_CONFIG)).get("subscriptionGroupTable"));
        put(name + " mode",
            object(broker, Request.of(RequestCode.GET_ALL_MESSAGE_REQUEST_MODE)).get("messageRequestModeMap"));
        put(name + " coldReads",
            object(broker, Request.of(RequestCode.GET_COLD_DATA_FLOW_CTR_INFO)).get("configTable"));
        list(broker, RequestCode.AUTH_LIST_USER)
            .forEach(user -> put(name + " user " + user.get("username").getAsString(), user));
        for (JsonObject acl : list(broker, RequestCode.AUTH_LIST_ACL)) {
            for (JsonObject policy : objects(acl.get("policies"))) {
                objects(policy.get("entries")).forEach(entry ->
                    put(name + " acl " + acl.get("subject").getAsString() + " " + entry.get("resource").getAsString(),
                        entry));
            }
        }
    }

    private void readOffsets(Server broker) {
        for (String kind : List.of("group", "online", "newGroup")) {
            String group = site.values.get(kind);
            for (int queue = -1; queue < Site.QUEUES; queue++) {
                String topic = queue < 0 ? Site.PARCELS : Site.ORDERS;
                RemotingCommand response =
                    broker.call(Requests.queryOffset(group, topic, Math.max(queue, 0))
                        .with("setZeroIfNotFound", false));
                if (response.getCode() == ResponseCode.SUCCESS) {
                    fields.put(offsetField(broker.name(), group, topic, Math.max(queue, 0)),
                        response.getExtFields().get("offset"));
                }
            }
        }
    }

    private void readMessages() {
        Map<String, Integer> sent = new TreeMap<>();
        for (Server broker : site.masters) {
            for (String topic : List.of(site.values.get("topic"), Site.PARCELS)) {
                for (int queue = 0; queue < Site.QUEUES; queue++) {
                    String place = broker.name() + " " + topic + "/" + queue;
                    long end =
                        Long.parseLong(broker.demand(Requests.maxOffset(topic, queue)).getExtFields().get("offset"));
                    for (long offset = firstSent.computeIfAbsent(place, key -> end); offset < end; offset++) {
                        Request pull = Requests.pull(MixAll.TOOLS_CONSUMER_GROUP, topic, queue, offset, Filter.ALL);
                        MessageExt message =
                            MessageDecoder.decode(ByteBuffer.wrap(broker.demand(pull.with("bname", null)).getBody()));
                        byte[] bytes = Objects.requireNonNullElse(message.getBody(), new byte[0]);
                        // The probes send no key, and any text.
                        String body = message.getKeys() == null ? bytes.length + " bytes"
                            : new String(bytes, StandardCharsets.UTF_8);
                        sent.merge(topic + " tags=" + message.getTags() + " keys=" + message.getKeys() + " '" + body
                            + "'", 1, Integer::sum);
                        fields.put(SENT_QUEUE, place);
                    }
                }
            }
        }
        if (!sent.isEmpty()) {
            fields.put("sent", sent.toString());
        }
    }

    private void readNameServer() {
        Server server = site.nameServer;
        for (String namespace : NAMESPACES) {
            RemotingCommand table =
                server.call(Request.of(RequestCode.GET_KVLIST_BY_NAMESPACE, "namespace", namespace));
            put("namesrv kv " + namespace, Server.json(table).getAsJsonObject().get("table"));
        }
        JsonObject topics = object(server, Request.of(RequestCode.GET_ALL_TOPIC_LIST_FROM_NAMESERVER));
        for (JsonElement listed : topics.getAsJsonArray("topicList")) {
            String topic = listed.getAsString();
            if (topic.equals(Site.ORDERS) || Site.SUFFIX.matcher(topic).find()) {
                RemotingCommand route = server.call(Request.of(RequestCode.GET_ROUTEINFO_BY_TOPIC, "topic", topic));
                for (JsonObject queues : objects(Server.json(route).getAsJsonObject().get("queueDatas"))) {
                    fields.put("namesrv route " + topic + " " + queues.get("brokerName").getAsString(),
                        "read=%s write=%s perm=%s".formatted(queues.get("readQueueNums"), queues.get("writeQueueNums"),
                            queues.get("perm")));
                }
            }
        }
    }

    private void readReplicas() {
        String name = site.values.get("replicas");
        JsonObject table =
            object(site.controller, Request.of(RequestCode.CONTROLLER_GET_SYNC_STATE_DATA).withJson(List.of(name)));
        if (table.getAsJsonObject("replicasInfoTable").get(name) instanceof JsonObject group) {
            put("controller master", group.get("masterBrokerId"));
            fields.put("controller members", Stream.of("inSyncReplicas", "notInSyncReplicas")
                .flatMap(kind -> objects(group.get(kind)).stream()).map(member -> member.get("brokerId").getAsInt())
                    .sorted().toList().toString());
        }
    }

    private static JsonObject object(Server server, Request request) {
        return Server.json(server.demand(request)).getAsJsonObject();
    }

    private static List<JsonObject> list(Server server, int code) {
        return objects(Server.json(server.demand(Request.of(code))));
    }

    private static List<JsonObject> objects(JsonElement array) {
        List<JsonObject> objects = new ArrayList<>();
        if (array != null && array.isJsonArray()) {
            array.getAsJsonArray().forEach(element -> objects.add(element.getAsJsonObject()));
        }
        return objects;
    }

    /**
     * Adds one field for each value in the JSON. An empty list adds none. The order of a list and the case of its
     * actions are open.
     */
    private void put(String field, JsonElement json) {
        if (json instanceof JsonObject object) {
            object.entrySet().forEach(entry -> put(field + " " + entry.getKey(), entry.getValue()));
        } else if (json != null && json.isJsonPrimitive()) {
            fields.put(field, json.getAsString());
        } else if (json != null && json.isJsonArray() && !json.getAsJsonArray().isEmpty()) {
            List<String> items = new ArrayList<>();
            json.getAsJsonArray().forEach(item -> items.add(item.toString().toLowerCase(Locale.ROOT)));
            fields.put(field, items.stream().sorted().toList().toString());
        }
    }
}
