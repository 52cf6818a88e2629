package ringmq.migration.kinds;

import com.alibaba.fastjson2.JSON;
import com.alibaba.fastjson2.JSONObject;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Stream;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageDecoder;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import ringmq.migration.Broker;

/** Single and batch messages, their keys, a group at a different offset in each queue, and the settings of both. */
final class Plain extends Kind {
    private static final int SINGLE = 10;
    private static final int BATCH = 5;

    Plain(Context context) {
        super(context);
    }

    /** The first queue has no offset, and the last one is consumed completely. */
    private static int consumed(int queue) {
        return queue * (SINGLE + BATCH) / (QUEUES - 1);
    }

    @Override
    public void writeHistory() {
        create(QUEUES, "");
        for (int queue = 0; queue < QUEUES; queue++) {
            List<Message> batch = new ArrayList<>();
            for (int i = 0; i < SINGLE + BATCH; i++) {
                String label = queue + "-" + i;
                if (i < SINGLE) {
                    broker.send(message(label), queue);
                } else {
                    batch.add(message(label));
                }
                if (i >= consumed(queue)) {
                    ledger.expect(id(label), 0);
                }
            }
            Message envelope = new Message(topic, MessageDecoder.encodeMessages(batch));
            RemotingCommand request = Broker.sendRequest(envelope, queue);
            request.addExtField("batch", "true");
            broker.connection().call(request);
        }
    }

    @Override
    public void writePending() {
        for (int queue = 1; queue < QUEUES; queue++) {
            broker.commit(group, topic, queue, consumed(queue));
        }
    }

    @Override
    public void consume() {
        pullAllQueues(Kind::stored);
    }

    @Override
    public void sendSentinels() {
        for (int queue = 0; queue < QUEUES; queue++) {
            broker.send(message(sentinel(queue)), queue);
        }
    }

    @Override
    public void inspect() {
        for (String label : List.of("0-0", "2-7", "3-" + SINGLE)) {
            side.check(id("query by key " + label), query("key-" + label, false), List.of(label));
            side.check(id("query by ID " + label), query(uniqueKey(label), true), List.of(label));
        }
        JSONObject topics = table(RequestCode.GET_ALL_TOPIC_CONFIG, "topicConfigTable", "topicSeq", "maxTopicNum");
        side.check(id("topic"), fields(topics, topic, "readQueueNums", "writeQueueNums", "perm"), List.of(4, 4, 6));
        JSONObject groups = table(RequestCode.GET_ALL_SUBSCRIPTIONGROUP_CONFIG, "subscriptionGroupTable", "groupSeq",
            "maxGroupNum");
        side.check(id("group"), fields(groups, group, "retryMaxTimes", "consumeEnable"), List.of(7, true));
    }

    private List<String> query(String key, boolean isUnique) {
        RemotingCommand response = broker.call(RequestCode.QUERY_MESSAGE, null, "topic", topic, "key", key,
            "maxNum", 32, "beginTimestamp", 0, "endTimestamp", Long.MAX_VALUE, "_UNIQUE_KEY_QUERY", isUnique);
        return Broker.messages(response).stream().map(Kind::label).distinct().toList();
    }

    private JSONObject table(int code, String name, String firstField, String limitField) {
        return JSON.parseObject(broker.call(code, null, firstField, 0, limitField, 1000).getBody()).getJSONObject(name);
    }

    private static List<Object> fields(JSONObject table, String entry, String... names) {
        return table.containsKey(entry) ? Stream.of(names).map(table.getJSONObject(entry)::get).toList() : List.of();
    }
}
