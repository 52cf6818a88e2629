package ringmq.conformance.remoting;

import java.lang.reflect.Method;
import java.util.List;
import org.apache.rocketmq.client.ClientConfig;
import org.apache.rocketmq.client.consumer.PopResult;
import org.apache.rocketmq.client.impl.MQClientAPIImpl;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.CommandCustomHeader;
import org.apache.rocketmq.remoting.netty.NettyClientConfig;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.remoting.protocol.header.PopMessageRequestHeader;
import ringmq.conformance.Cluster;

/** Lets Apache's client derive receipt handles and delivery counts from a pop response. The client is never started. */
final class PopDecoder {
    private static final MQClientAPIImpl CLIENT;
    private static final Method DECODE;

    static {
        ClientConfig config = new ClientConfig();
        config.setDecodeDecompressBody(false);
        CLIENT = new MQClientAPIImpl(new NettyClientConfig(), null, null, config);
        try {
            DECODE = MQClientAPIImpl.class.getDeclaredMethod("processPopResponse", String.class, RemotingCommand.class,
                String.class, CommandCustomHeader.class);
        } catch (NoSuchMethodException failure) {
            throw new IllegalStateException("this version of Apache's client decodes pops elsewhere", failure);
        }
        DECODE.setAccessible(true);
    }

    private PopDecoder() {}

    static List<MessageExt> decode(Request request, RemotingCommand response) {
        PopMessageRequestHeader header = new PopMessageRequestHeader();
        header.setOrder(Boolean.parseBoolean(request.header().get("order")));
        try {
            Object result = DECODE.invoke(CLIENT, Cluster.BROKER_NAME, response, request.header().get("topic"), header);
            return ((PopResult) result).getMsgFoundList();
        } catch (ReflectiveOperationException failure) {
            throw new IllegalStateException("Apache's client cannot decode " + response, failure);
        }
    }
}
