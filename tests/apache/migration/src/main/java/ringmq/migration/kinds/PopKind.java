package ringmq.migration.kinds;

import static ringmq.migration.Connection.request;

import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.List;
import org.apache.rocketmq.client.ClientConfig;
import org.apache.rocketmq.client.consumer.PopResult;
import org.apache.rocketmq.client.impl.MQClientAPIImpl;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.CommandCustomHeader;
import org.apache.rocketmq.remoting.netty.NettyClientConfig;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import org.apache.rocketmq.remoting.protocol.ResponseCode;
import org.apache.rocketmq.remoting.protocol.header.ExtraInfoUtil;
import org.apache.rocketmq.remoting.protocol.header.PopMessageRequestHeader;
import ringmq.migration.Await;
import ringmq.migration.Broker;

/** The requests of a pop consumer. */
abstract class PopKind extends Kind {
    /** An invisible time that no run outlasts. */
    static final long NEVER_MS = 6 * 3600 * 1000;
    static final int ANY_QUEUE = -1;
    /** Apache's client derives the receipt handles from a response. It is never started. */
    private static final MQClientAPIImpl CLIENT =
        new MQClientAPIImpl(new NettyClientConfig(), null, null, new ClientConfig());

    private final boolean isOrdered;

    PopKind(Context context, boolean isOrdered) {
        super(context);
        this.isOrdered = isOrdered;
    }

    /** The request's time lies in the future, because Apache rejects a pop that took 500 ms to reach it. */
    final List<MessageExt> pop(int queue, int count, long invisibleMs) {
        RemotingCommand response = broker.connection().call(request(RequestCode.POP_MESSAGE, null,
                "consumerGroup", group, "topic", topic, "queueId", queue, "maxMsgNums", count,
                "invisibleTime", invisibleMs, "pollTime", 0, "bornTime", System.currentTimeMillis() + NEVER_MS,
                "initMode", 0, "expType", "TAG", "exp", "*", "order", isOrdered),
            ResponseCode.POLLING_TIMEOUT, ResponseCode.PULL_NOT_FOUND);
        if (response.getCode() != ResponseCode.SUCCESS) {
            return List.of();
        }
        PopMessageRequestHeader header = new PopMessageRequestHeader();
        header.setOrder(isOrdered);
        try {
            Method decode = MQClientAPIImpl.class.getDeclaredMethod("processPopResponse", String.class,
                RemotingCommand.class, String.class, CommandCustomHeader.class);
            decode.setAccessible(true);
            return ((PopResult) decode.invoke(CLIENT, Broker.NAME, response, topic, header)).getMsgFoundList();
        } catch (ReflectiveOperationException failure) {
            throw new IllegalStateException("Apache's client cannot decode " + response, failure);
        }
    }

    final List<MessageExt> popSome(int queue, int count, long invisibleMs) {
        List<MessageExt> popped = new ArrayList<>();
        Await.until("a pop", () -> popped.addAll(pop(queue, count, invisibleMs)));
        return popped;
    }

    final void acknowledge(MessageExt popped) {
        broker.connection().call(handleRequest(RequestCode.ACK_MESSAGE, popped));
    }

    final RemotingCommand handleRequest(int code, MessageExt popped) {
        String handle = popped.getProperty("POP_CK");
        String[] parts = ExtraInfoUtil.split(handle);
        return request(code, null, "consumerGroup", group, "topic", ExtraInfoUtil.getRealTopic(parts, topic, group),
            "queueId", ExtraInfoUtil.getQueueId(parts), "offset", ExtraInfoUtil.getQueueOffset(parts),
            "extraInfo", handle);
    }
}
