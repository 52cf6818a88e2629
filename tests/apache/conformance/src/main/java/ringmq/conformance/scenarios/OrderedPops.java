package ringmq.conformance.scenarios;

import java.util.ArrayList;
import java.util.List;
import org.apache.rocketmq.common.message.MessageExt;
import ringmq.conformance.Episode;
import ringmq.conformance.Pair;
import ringmq.conformance.remoting.Messages.Filter;
import ringmq.conformance.remoting.Reply;
import ringmq.conformance.remoting.Request;
import ringmq.conformance.remoting.Requests;

/** Ordered pops from one queue, with acknowledgements in any order, expiry and repeated attempts. */
final class OrderedPops extends PopScenario {
    private final String topic = admin.topic(2);
    private final int queue = dice.below(2);
    private final Filter filter = randomFilter();
    private final OrderedBatches batches = new OrderedBatches();
    private List<Pair<MessageExt>> inFlight = new ArrayList<>();
    private List<Pair<MessageExt>> stale = List.of();
    private Request lastPop;

    OrderedPops(Episode episode) {
        super(episode);
    }

    @Override
    public void run() {
        for (int i = 0; i < 150; i++) {
            switch (dice.below(11)) {
                case 0, 1 -> fill(topic, queue, dice.between(1, 5));
                case 2, 3, 4 -> popInOrder(inFlight.isEmpty() ? "ordered-pop" : "ordered-pop: blocked", newPop());
                default -> useHandles();
            }
        }
    }

    private void useHandles() {
        if (inFlight.isEmpty()) {
            return;
        }
        switch (dice.below(12)) {
            case 0, 1, 2 -> ack("ordered-ack", inFlight.remove(0));
            case 3, 4 -> ack("ordered-ack: out of order", dice.take(inFlight));
            case 5 -> {
                batchAck("ordered-batch-ack", inFlight);
                inFlight.clear();
            }
            case 6 -> changeInvisibleTime("ordered-change-invisible-time", dice.pick(inFlight), Requests.NEVER_MS);
            case 7 -> read(named("query-offset: ordered pop", filter), Requests.queryOffset(group, topic, queue));
            case 8 -> popInOrder("ordered-pop: same attempt", lastPop);
            case 9 -> repeatRedeliveryWithNewMessages();
            default -> expire(newPop());
        }
    }

    /** Random steps rarely form this sequence, which an entry of the allow-list needs. */
    private void repeatRedeliveryWithNewMessages() {
        expire(newPop().with("maxMsgNums", 32));
        ack("ordered-ack", inFlight.remove(0));
        fill(topic, queue, 2);
        if (!inFlight.isEmpty()) {
            popInOrder("ordered-pop: same attempt", lastPop);
        }
    }

    private void expire(Request request) {
        inFlight.forEach(message -> changeInvisibleTime("ordered-change-invisible-time", message, 5));
        compare("ordered-pop: after expiry", request,
            episode.onBoth(side -> Episode.await(() -> request.toBroker(side), Reply::isSuccess)));
        // The new batch starts with the same message. Neither broker lets the old handle acknowledge it.
        if (dice.oneIn(3)) {
            episode.read("ordered-ack: late", side -> Requests.ack(group, stale.get(0).of(side)).toBroker(side));
        }
    }

    private Request newPop() {
        return Requests.pop(group, topic, dice.oneOf(queue, -1), dice.oneOf(1, 2, 3, 5, 32), filter)
            .with("order", true, "attemptId", episode.name("A"));
    }

    private void popInOrder(String operation, Request request) {
        compare(operation, request, episode.onBoth(request::toBroker));
    }

    private void compare(String operation, Request request, Pair<Reply> replies) {
        List<Long> offsets = replies.apache().messages().stream().map(MessageExt::getQueueOffset).toList();
        episode.write(batches.name(named(operation, filter), offsets), replies::of);
        if (replies.apache().isSuccess()) {
            stale = inFlight;
            inFlight = replies.zip(Reply::messages);
            lastPop = request;
        }
    }
}
