package ringmq.conformance.scenarios;

import java.util.List;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import org.apache.rocketmq.remoting.protocol.statictopic.TopicConfigAndQueueMapping;
import ringmq.conformance.Episode;
import ringmq.conformance.Pair;
import ringmq.conformance.remoting.Messages;
import ringmq.conformance.remoting.Request;
import ringmq.conformance.remoting.Requests;

/** A pull consumer sends messages back until they are dead letters. */
final class Retries extends Scenario {
    private final int groupLimit = dice.between(1, 2);
    private final String topic = admin.topic(2);
    private final String group = admin.group(config -> config.setRetryMaxTimes(groupLimit));
    private final String retryTopic = "%RETRY%" + group;
    private final String deadLetterTopic = "%DLQ%" + group;
    private int retries;

    Retries(Episode episode) {
        super(episode);
    }

    @Override
    public void run() {
        int queue = dice.below(2);
        fill(topic, queue, 12);
        List<Pair<MessageExt>> failing = pull("pull", group, topic, queue, 0);
        while (!failing.isEmpty()) {
            // One delay level per round keeps the order of the retries fixed.
            int level = dice.oneOf(0, 1, 6, 7);
            int before = retries;
            failing.forEach(message -> sendBack(message, level));
            admin.awaitLength(retryTopic, 0, retries);
            failing = pull("pull-retry", group, retryTopic, 0, before);
        }
        for (int times = groupLimit - 1; times <= groupLimit + 1; times++) {
            sendToRetryTopic(times);
        }
        admin.awaitIndexes();
        pull("pull-retry", group, retryTopic, 0, retries);
        pull("pull-dead-letter", group, deadLetterTopic, 0, 0);
        for (String name : List.of(retryTopic, deadLetterTopic)) {
            read("topic-config: created by a retry",
                Request.of(RequestCode.GET_TOPIC_CONFIG, "topic", name).returning(TopicConfigAndQueueMapping.class));
        }
    }

    private void sendBack(Pair<MessageExt> message, int roundLevel) {
        int level = dice.oneIn(8) ? -1 : roundLevel;
        Integer clientLimit = dice.oneOf(null, null, 0, 1, 2, 2);
        episode.write("send-back",
            side -> Requests.sendBack(group, message.of(side), level, clientLimit).toBroker(side));
        int limit = clientLimit == null ? groupLimit : clientLimit;
        retries += level >= 0 && message.apache().getReconsumeTimes() < limit ? 1 : 0;
    }

    /** Clients do this when a send-back fails. */
    private void sendToRetryTopic(int reconsumeTimes) {
        Message message = Messages.with(Messages.random(episode), "RETRY_TOPIC", topic);
        write("send-retry", Requests.compact(Requests.send(retryTopic, 0, message)
            .with("reconsumeTimes", reconsumeTimes, "maxReconsumeTimes", dice.oneOf(null, groupLimit))));
    }
}
