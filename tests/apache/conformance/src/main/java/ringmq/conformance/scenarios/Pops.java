package ringmq.conformance.scenarios;

import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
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

/** Unordered pops with partial, repeated and late acknowledgements, changed invisible times and redeliveries. */
final class Pops extends PopScenario {
    private static final int QUEUES = 3;

    private final String topic = admin.topic(QUEUES);
    private final Filter filter = randomFilter();
    private final List<Pair<MessageExt>> inFlight = new ArrayList<>();
    private final List<Pair<MessageExt>> acknowledged = new ArrayList<>();

    Pops(Episode episode) {
        super(episode);
    }

    @Override
    public void run() {
        String expiring = popBriefly();
        popAllQueues();
        for (int i = 0; i < 150; i++) {
            step(dice.below(QUEUES));
        }
        for (int queue = 0; queue < QUEUES; queue++) {
            while (pop("pop", queue, 32) > 0) {
                // Afterwards a pop can return only redeliveries.
            }
        }
        List<Pair<MessageExt>> expired = new ArrayList<>();
        while (!inFlight.isEmpty() && expired.size() < 6) {
            expired.add(dice.take(inFlight));
            changeInvisibleTime("change-invisible-time", expired.get(expired.size() - 1), dice.oneOf(0, 1, 500));
        }
        if (!expired.isEmpty()) {
            finishRedeliveries(expired);
        }
        awaitRedeliveries(Requests.pop(group, expiring, 0, 32, new Filter("TAG", "green")), 1);
        reset();
    }

    /** Pops two messages whose invisible time passes by itself, and returns their topic. */
    private String popBriefly() {
        String expiring = admin.topic(1);
        for (String tag : List.of("red", "green")) {
            write("send", Requests.send(expiring, 0, Messages.with(Messages.plain(episode), "TAGS", tag)));
        }
        admin.awaitIndexes();
        pop("pop", Requests.pop(group, expiring, 0, 2, Filter.ALL).with("invisibleTime", 1000));
        return expiring;
    }

    private void reset() {
        write("reset-offset: of a pop consumer", Admin.resetOffsets(topic, group, dice.oneOf(0L, 0L, -1L)));
        for (int queue = 0; queue < QUEUES; queue++) {
            pop("pop: after a reset", queue, 3);
        }
    }

    private void step(int queue) {
        switch (dice.below(12)) {
            case 0, 1, 2 -> fill(topic, queue, dice.between(1, 4));
            case 3, 4, 5 -> pop("pop", queue, dice.oneOf(1, 2, 3, 32));
            case 6 -> {
                if (dice.oneIn(4)) {
                    write("update-topic", Admin.updateTopic(topic, QUEUES).with("perm", 2));
                    pop("pop: topic not readable", queue, 1);
                    write("update-topic", Admin.updateTopic(topic, QUEUES));
                } else if (!acknowledged.isEmpty()) {
                    ack("ack: repeated", dice.pick(acknowledged));
                }
            }
            case 7 -> notification(queue);
            default -> useHandle();
        }
    }

    /** Apache can read an outdated offset while it commits the last pop, so that commit is awaited. */
    private void notification(int queue) {
        Request request = Requests.pop(group, topic, dice.oneOf(queue, -1), 1, Filter.ALL)
            .withCode(RequestCode.NOTIFICATION).with("expType", null, "exp", null);
        Reply ours = request.toBroker(episode.sides.ringmq());
        episode.read("notification", side -> !side.isApache() ? ours : Episode.await(() -> request.toBroker(side),
            reply -> !"true".equals(reply.header("hasMsg")) || "true".equals(ours.header("hasMsg"))));
    }

    private void useHandle() {
        if (inFlight.size() < 2) {
            return;
        }
        switch (dice.below(4)) {
            case 0 -> changeInvisibleTime("change-invisible-time", dice.pick(inFlight), Requests.NEVER_MS + 1000);
            case 1 -> batchAck("batch-ack", List.of(dice.take(inFlight), dice.take(inFlight)));
            default -> {
                acknowledged.add(dice.take(inFlight));
                ack("ack", acknowledged.get(acknowledged.size() - 1));
            }
        }
    }

    /** A pop from all queues starts at a random one, so it is compared only when it takes every message. */
    private void popAllQueues() {
        for (int queue = 0; queue < QUEUES; queue++) {
            fill(topic, queue, dice.between(0, 8));
        }
        Request request = Requests.pop(group, topic, -1, 32, filter).with("initMode", dice.below(2));
        Comparator<MessageExt> byQueue = Comparator.comparing(MessageExt::getQueueId);
        episode.read("peek", side -> request.withCode(RequestCode.PEEK_MESSAGE).toBroker(side).sorted(byQueue));
        inFlight.addAll(episode.write(named("pop: all queues", filter), side -> request.toBroker(side).sorted(byQueue))
            .zip(Reply::messages));
    }

    private int pop(String operation, int queue, int count) {
        List<Pair<MessageExt>> popped = pop(named(operation, filter), Requests.pop(group, topic, queue, count, filter));
        inFlight.addAll(popped);
        return popped.size();
    }

    private void finishRedeliveries(List<Pair<MessageExt>> expired) {
        List<Pair<MessageExt>> again = awaitRedeliveries(Requests.pop(group, topic, -1, 32, filter), expired.size());
        expired.sort(Comparator.comparing(message -> Messages.id(message.apache())));
        for (int i = 1; i < again.size(); i++) {
            if (dice.oneIn(2)) {
                changeInvisibleTime("change-invisible-time", again.get(i), Requests.NEVER_MS);
            }
            ack("ack: redelivered", again.get(i));
        }
        inFlight.forEach(message -> ack("ack", message));
        ack("ack: late", expired.get(0));
        episode.attempt(() -> changeInvisibleTime("change-invisible-time: after a late ack", again.get(0),
            Requests.NEVER_MS));
        ack("ack: redelivered", again.get(0));
        pop("pop: all acknowledged", Requests.pop(group, topic, -1, 32, filter));
    }

    /** Redeliveries arrive in any number of responses, so only their messages are compared. */
    private List<Pair<MessageExt>> awaitRedeliveries(Request request, int count) {
        return episode.write("pop-redelivery", side -> {
            Reply all = Episode.await(() -> request.toBroker(side), Reply::isSuccess);
            Episode.await(() -> all.messages().size() < count
                && all.messages().addAll(request.toBroker(side).messages()), added -> all.messages().size() >= count);
            return all.sorted(Comparator.comparing(Messages::id)).ignoring("header\\..*");
        }).zip(Reply::messages);
    }
}
