package ringmq.migration.kinds;

import java.util.HashSet;
import java.util.Set;
import org.apache.rocketmq.common.message.MessageRequestMode;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import org.apache.rocketmq.remoting.protocol.body.QueryAssignmentRequestBody;
import org.apache.rocketmq.remoting.protocol.body.QueryAssignmentResponseBody;
import org.apache.rocketmq.remoting.protocol.body.SetMessageRequestModeRequestBody;
import org.apache.rocketmq.remoting.protocol.heartbeat.MessageModel;
import ringmq.migration.Await;

/** A group that the broker tells to pop instead of pull. */
final class Modes extends Kind {
    Modes(Context context) {
        super(context);
    }

    @Override
    public void writeHistory() {
        create(QUEUES, "");
        SetMessageRequestModeRequestBody body = new SetMessageRequestModeRequestBody();
        body.setTopic(topic);
        body.setConsumerGroup(group);
        body.setMode(MessageRequestMode.POP);
        broker.call(RequestCode.SET_MESSAGE_REQUEST_MODE, body.encode());
    }

    @Override
    public void inspect() {
        QueryAssignmentRequestBody body = new QueryAssignmentRequestBody();
        body.setTopic(topic);
        body.setConsumerGroup(group);
        body.setClientId("driver");
        body.setStrategyName("AVG");
        // This model needs no registered consumer.
        body.setMessageModel(MessageModel.BROADCASTING);
        Set<MessageRequestMode> modes = new HashSet<>();
        Await.until("an assignment", () -> {
            byte[] response = broker.call(RequestCode.QUERY_ASSIGNMENT, body.encode()).getBody();
            var assignments = QueryAssignmentResponseBody.decode(response, QueryAssignmentResponseBody.class)
                .getMessageQueueAssignments();
            if (assignments != null) {
                assignments.forEach(assignment -> modes.add(assignment.getMode()));
            }
            return !modes.isEmpty();
        });
        side.check(id("mode"), modes, Set.of(MessageRequestMode.POP));
    }
}
