package ringmq.migration.kinds;

import java.util.List;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import org.apache.rocketmq.remoting.protocol.statictopic.LogicQueueMappingItem;
import org.apache.rocketmq.remoting.protocol.statictopic.TopicQueueMappingDetail;
import ringmq.migration.Broker;

/** A static topic whose logical queue IDs and offsets differ from the physical ones, so that a lost mapping shows. */
final class Static extends Kind {
    private static final long FIRST_OFFSET = 1000;
    private static final int MESSAGES = 3;

    Static(Context context) {
        super(context);
    }

    @Override
    public void writeHistory() {
        TopicQueueMappingDetail mapping = new TopicQueueMappingDetail(topic, QUEUES, Broker.NAME, 1);
        for (int queue = 0; queue < QUEUES; queue++) {
            mapping.getHostedQueues().put(queue, List.of(
                new LogicQueueMappingItem(0, (queue + 1) % QUEUES, Broker.NAME, FIRST_OFFSET, 0, -1, -1, -1)));
        }
        RemotingCommand request = Broker.topicRequest(RequestCode.UPDATE_AND_CREATE_STATIC_TOPIC, topic, QUEUES, "");
        request.setBody(mapping.encode());
        broker.connection().call(request);
        broker.createGroup(group);
        for (int i = 0; i < MESSAGES * QUEUES; i++) {
            broker.send(message("message-" + i), i % QUEUES);
            if (i >= QUEUES) {
                ledger.expect(id("message-" + i), 0);
            }
        }
    }

    @Override
    public void settle() {
        for (int queue = 0; queue < QUEUES; queue++) {
            broker.commit(group, topic, queue, FIRST_OFFSET + 1);
        }
    }

    @Override
    public void consume() {
        pullAllQueues(Kind::stored);
    }

    @Override
    public void sendSentinels() {
        for (int queue = 0; queue < QUEUES; queue++) {
            long offset = Broker.number(broker.send(message(sentinel(queue)), queue), "queueOffset");
            side.check(id("next offset of queue " + queue), offset, FIRST_OFFSET + MESSAGES + ledger.round());
        }
    }
}
