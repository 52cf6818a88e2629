package ringmq.conformance.scenarios;

import java.util.List;
import java.util.function.UnaryOperator;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import ringmq.conformance.Episode;
import ringmq.conformance.Pair;
import ringmq.conformance.remoting.Admin;
import ringmq.conformance.remoting.Messages;
import ringmq.conformance.remoting.Messages.Filter;
import ringmq.conformance.remoting.Reply;
import ringmq.conformance.remoting.Request;
import ringmq.conformance.remoting.Requests;

/** Pulls, pops, acknowledgements, offsets and queries with values below, at and above each limit. */
final class ConsumeLimits extends Scenario {
    private static final int LENGTH = 34;
    private static final List<Filter> ODD_FILTERS = List.of(new Filter("TAG", ""), new Filter("TAG", "||"),
        new Filter("TAG", "red || *"), new Filter("SQL92", "n >"), new Filter("SQL92", "n > 1 n"),
        new Filter("SQL92", "TRUE"), new Filter("SQL92", "region > 1"), new Filter("OTHER", "n > 1"));

    private final String topic = admin.topic(2);
    private final String group = admin.group();
    private final String absent = episode.name("T");

    ConsumeLimits(Episode episode) {
        super(episode);
    }

    @Override
    public void run() {
        for (int i = 0; i < LENGTH; i++) {
            Message message = Messages.random(episode);
            message.setKeys("all");
            write("send", Requests.send(topic, 0, message));
        }
        admin.awaitIndexes();
        pulls();
        offsets();
        queries();
        pops();
        handles();
    }

    private void pulls() {
        Request pull = Requests.pull(group, topic, 0, 0, Filter.ALL);
        vary("pull", pull, "maxMsgNums", -1, 0, 1, 31, 32, 33);
        vary("pull", pull, "queueOffset", -1, LENGTH - 1, LENGTH, LENGTH + 1, Long.MAX_VALUE);
        vary("pull: empty queue", pull.with("queueId", 1), "queueOffset", -1, 0, 1);
        vary("pull", pull, "queueId", -1, 2);
        vary("pull", pull, "maxMsgBytes", null, 0, 1);
        read("pull: absent topic", pull.with("topic", absent));
        read("pull: no subscription", pull.with("sysFlag", 0));
        for (Filter filter : ODD_FILTERS) {
            read("pull: " + filter.type() + " '" + filter.expression() + "'",
                Requests.pull(group, topic, 0, 4, filter));
        }
    }

    private void offsets() {
        Request update = Requests.updateOffset(group, topic, 0, 1);
        for (long offset : List.of(0L, -1L, LENGTH + 1L, Long.MAX_VALUE)) {
            read("update-offset: to " + offset, update.with("commitOffset", offset));
            read("query-offset: after an update to " + offset, Requests.queryOffset(group, topic, 0));
        }
        vary("update-offset", update, "queueId", -1, 2);
        read("update-offset: absent topic", update.with("topic", absent));
        read("update-offset: absent group", update.with("consumerGroup", absent));
        read("query-offset: absent topic", Requests.queryOffset(group, absent, 0));
        read("query-offset: absent group", Requests.queryOffset(absent, topic, 0));
        vary("max-offset", Requests.maxOffset(topic, 0), "queueId", -1, 2);
        read("max-offset: absent topic", Requests.maxOffset(absent, 0));
        read("min-offset: absent topic", Requests.maxOffset(absent, 0).withCode(RequestCode.GET_MIN_OFFSET));
    }

    private void queries() {
        Request query = Requests.query(topic, "all");
        vary("query-by-key", query, "maxNum", 1, LENGTH - 1, LENGTH, 65);
        vary("query-by-key", query, "endTimestamp", 1);
        vary("query-by-key", query, "key", "", "ALL");
        read("query-by-key: absent topic", query.with("topic", absent));
        vary("view-message", Request.of(RequestCode.VIEW_MESSAGE_BY_ID, "topic", topic), "offset", 1L << 50);
        vary("send-back", Request.of(RequestCode.CONSUMER_SEND_MSG_BACK, "group", group, "delayLevel", 0,
            "unitMode", false), "offset", 1L << 50);
    }

    private void pops() {
        for (int count : List.of(0, 1, 31, 32, 33)) {
            pop("maxMsgNums=" + count, request -> request.with("maxMsgNums", count));
        }
        for (long invisibleMs : List.of(-1L, 0L, 50 * 24 * 3_600_000L)) {
            pop("invisibleTime=" + invisibleMs, request -> request.with("invisibleTime", invisibleMs));
        }
        pop("queueId=2", request -> request.with("queueId", 2));
        pop("from the newest message", request -> request.with("initMode", 1));
        pop("absent topic", request -> request.with("topic", absent));
        pop("sent long ago", request -> request.with("bornTime", 1));
        for (Filter filter : ODD_FILTERS) {
            pop(filter.type() + " '" + filter.expression() + "'",
                request -> request.with("expType", filter.type(), "exp", filter.expression()));
        }
    }

    /** Each case has a new group, which the pop creates. */
    private void pop(String label, UnaryOperator<Request> change) {
        String fresh = episode.name("G");
        read("pop: " + label, change.apply(Requests.pop(fresh, topic, 0, 2, Filter.ALL)));
        episode.onBoth(Admin.deleteGroup(fresh)::toBroker);
    }

    private void handles() {
        String popping = admin.group();
        Pair<MessageExt> popped =
            write("pop", Requests.pop(popping, topic, 0, 1, Filter.ALL)).zip(Reply::messages).get(0);
        List<List<Object>> changes = List.of(List.of("offset", -1), List.of("offset", 5), List.of("offset", LENGTH),
            List.of("offset", LENGTH + 1), List.of("queueId", -1), List.of("queueId", 2),
            List.of("topic", "absent"), List.of("extraInfo", "1 2"));
        for (List<Object> change : changes) {
            String label = change.get(0) + "=" + change.get(1);
            episode.read("ack: " + label,
                side -> Requests.ack(popping, popped.of(side)).with(change.toArray()).toBroker(side));
            episode.read("change-invisible-time: " + label,
                side -> Requests.changeInvisibleTime(popping, popped.of(side), Requests.NEVER_MS)
                    .with(change.toArray()).toBroker(side));
        }
        read("batch-ack: no body", Request.of(RequestCode.BATCH_ACK_MESSAGE));
    }

    private void vary(String operation, Request request, String field, Object... values) {
        for (Object value : values) {
            read(qualified(operation, field + "=" + value), request.with(field, value));
        }
    }
}
