package ringmq.conformance.scenarios;

import java.util.BitSet;
import java.util.List;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import org.apache.rocketmq.remoting.protocol.body.BatchAck;
import org.apache.rocketmq.remoting.protocol.body.BatchAckMessageRequestBody;
import org.apache.rocketmq.remoting.protocol.header.ExtraInfoUtil;
import ringmq.conformance.Cluster;
import ringmq.conformance.Episode;
import ringmq.conformance.Pair;
import ringmq.conformance.remoting.Messages;
import ringmq.conformance.remoting.Reply;
import ringmq.conformance.remoting.Request;
import ringmq.conformance.remoting.Requests;

/** The operations on receipt handles, which unordered and ordered pops share. */
abstract class PopScenario extends Scenario {
    final String group = admin.group();

    PopScenario(Episode episode) {
        super(episode);
    }

    void ack(String operation, Pair<MessageExt> message) {
        episode.write(operation, side -> Requests.ack(group, message.of(side)).toBroker(side));
    }

    void batchAck(String operation, List<Pair<MessageExt>> messages) {
        episode.write(operation, side -> {
            BatchAckMessageRequestBody body = new BatchAckMessageRequestBody();
            body.setBrokerName(Cluster.BROKER_NAME);
            body.setAcks(messages.stream().map(message -> entry(message.of(side))).toList());
            return Request.of(RequestCode.BATCH_ACK_MESSAGE).withJson(body).toBroker(side);
        });
    }

    /** Changes the invisible time, and gives the message its new receipt handle as a client does. */
    void changeInvisibleTime(String operation, Pair<MessageExt> message, long invisibleMs) {
        episode.write(operation, side -> {
            MessageExt popped = message.of(side);
            Reply reply = Requests.changeInvisibleTime(group, popped, invisibleMs).toBroker(side);
            String[] old = ExtraInfoUtil.split(popped.getProperty("POP_CK"));
            if (reply.isSuccess() && reply.header("popTime") != null) {
                long offset = ExtraInfoUtil.getQueueOffset(old);
                Messages.with(popped, "POP_CK", ExtraInfoUtil.buildExtraInfo(offset, reply.number("popTime"),
                    reply.number("invisibleTime"), (int) reply.number("reviveQid"),
                    reply.request().header().get("topic"), Cluster.BROKER_NAME, ExtraInfoUtil.getQueueId(old), offset));
            }
            // An ordered message keeps its pop time, so the response includes the time since then.
            return ExtraInfoUtil.isOrder(old) ? reply.ignoring("header.invisibleTime") : reply;
        });
    }

    private BatchAck entry(MessageExt message) {
        String[] handle = ExtraInfoUtil.split(message.getProperty("POP_CK"));
        BatchAck ack = new BatchAck();
        ack.setConsumerGroup(group);
        ack.setTopic(message.getTopic());
        ack.setRetry(ExtraInfoUtil.getRetry(handle));
        ack.setStartOffset(ExtraInfoUtil.getCkQueueOffset(handle));
        ack.setQueueId(ExtraInfoUtil.getQueueId(handle));
        ack.setReviveQueueId(ExtraInfoUtil.getReviveQid(handle));
        ack.setPopTime(ExtraInfoUtil.getPopTime(handle));
        ack.setInvisibleTime(ExtraInfoUtil.getInvisibleTime(handle));
        ack.setBitSet(new BitSet());
        ack.getBitSet().set((int) (ExtraInfoUtil.getQueueOffset(handle) - ack.getStartOffset()));
        return ack;
    }
}
