package ringmq.conformance.mqadmin;

import io.netty.channel.ChannelHandlerContext;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.MessageDecoder;
import org.apache.rocketmq.remoting.netty.NettyClientConfig;
import org.apache.rocketmq.remoting.netty.NettyRemotingClient;
import org.apache.rocketmq.remoting.netty.NettyRequestProcessor;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import org.apache.rocketmq.remoting.protocol.ResponseCode;
import org.apache.rocketmq.remoting.protocol.body.CMResult;
import org.apache.rocketmq.remoting.protocol.body.ConsumeMessageDirectlyResult;
import org.apache.rocketmq.remoting.protocol.body.ConsumerRunningInfo;
import org.apache.rocketmq.remoting.protocol.body.ResetOffsetBody;
import org.apache.rocketmq.remoting.protocol.heartbeat.ConsumeType;
import org.apache.rocketmq.remoting.protocol.heartbeat.ConsumerData;
import org.apache.rocketmq.remoting.protocol.heartbeat.HeartbeatData;
import org.apache.rocketmq.remoting.protocol.heartbeat.MessageModel;
import org.apache.rocketmq.remoting.protocol.heartbeat.ProducerData;
import org.apache.rocketmq.remoting.protocol.heartbeat.SubscriptionData;
import org.apache.rocketmq.remoting.protocol.header.UnregisterClientRequestHeader;

/** A producer and push consumer that never pulls. It records what the brokers request of it. */
final class OnlineClient implements NettyRequestProcessor {
    private static final String ID = "client-1";

    /** By the names of the state's fields: the offsets of resets, and the messages to consume directly. */
    final Map<String, String> received = new ConcurrentHashMap<>();
    private final NettyRemotingClient remoting = new NettyRemotingClient(new NettyClientConfig());
    private final ExecutorService executor = Executors.newSingleThreadExecutor();
    private final List<String> brokers;

    OnlineClient(List<String> brokers) {
        this.brokers = brokers;
        for (int code : List.of(RequestCode.RESET_CONSUMER_CLIENT_OFFSET, RequestCode.GET_CONSUMER_RUNNING_INFO,
            RequestCode.CONSUME_MESSAGE_DIRECTLY)) {
            remoting.registerProcessor(code, this, executor);
        }
        remoting.start();
    }

    void leave(String group) throws Exception {
        UnregisterClientRequestHeader header = new UnregisterClientRequestHeader();
        header.setClientID(ID);
        header.setConsumerGroup(group);
        send(RequestCode.UNREGISTER_CLIENT, header, null);
        received.clear();
    }

    void join(String group) throws Exception {
        ConsumerData consumer = new ConsumerData();
        consumer.setGroupName(group);
        consumer.setConsumeType(ConsumeType.CONSUME_PASSIVELY);
        consumer.setMessageModel(MessageModel.CLUSTERING);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_LAST_OFFSET);
        consumer.getSubscriptionDataSet().add(new SubscriptionData(Site.ORDERS, "*"));
        ProducerData producer = new ProducerData();
        producer.setGroupName("Senders");
        HeartbeatData heartbeat = new HeartbeatData();
        heartbeat.setClientID(ID);
        heartbeat.getConsumerDataSet().add(consumer);
        heartbeat.getProducerDataSet().add(producer);
        send(RequestCode.HEART_BEAT, null, heartbeat.encode());
    }

    /** Returns once this client has handled the requests that the brokers have sent so far. */
    void catchUp() throws Exception {
        send(RequestCode.GET_ALL_DELAY_OFFSET, null, null);
        executor.submit(() -> {}).get();
    }

    private void send(int code, UnregisterClientRequestHeader header, byte[] body) throws Exception {
        for (String broker : brokers) {
            RemotingCommand request = RemotingCommand.createRequestCommand(code, header);
            request.setBody(body);
            Server.check(remoting.invokeSync(broker, request, Outcome.LIMIT_MS), request);
        }
    }

    @Override
    public RemotingCommand processRequest(ChannelHandlerContext context, RemotingCommand request) {
        RemotingCommand response = RemotingCommand.createResponseCommand(ResponseCode.SUCCESS, null);
        if (request.getCode() == RequestCode.RESET_CONSUMER_CLIENT_OFFSET) {
            ResetOffsetBody.decode(request.getBody(), ResetOffsetBody.class).getOffsetTable().forEach((queue, offset) ->
                received.put(State.offsetField(queue.getBrokerName(), request.getExtFields().get("group"),
                    queue.getTopic(), queue.getQueueId()), offset.toString()));
        } else if (request.getCode() == RequestCode.CONSUME_MESSAGE_DIRECTLY) {
            received.put("consumed", MessageDecoder.decode(ByteBuffer.wrap(request.getBody())).getKeys());
            ConsumeMessageDirectlyResult result = new ConsumeMessageDirectlyResult();
            result.setConsumeResult(CMResult.CR_SUCCESS);
            response.setBody(result.encode());
        } else {
            ConsumerRunningInfo info = new ConsumerRunningInfo();
            info.getProperties().putAll(Map.of(ConsumerRunningInfo.PROP_CONSUME_TYPE, "CONSUME_PASSIVELY",
                ConsumerRunningInfo.PROP_CONSUME_ORDERLY, "false",
                ConsumerRunningInfo.PROP_CONSUMER_START_TIMESTAMP, "0"));
            response.setBody(info.encode());
        }
        return response;
    }

    @Override
    public boolean rejectRequest() {
        return false;
    }
}
