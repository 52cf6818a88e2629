package ringmq.conformance.scenarios;

import static org.apache.rocketmq.common.sysflag.MessageSysFlag.TRANSACTION_COMMIT_TYPE;
import static org.apache.rocketmq.common.sysflag.MessageSysFlag.TRANSACTION_NOT_TYPE;
import static org.apache.rocketmq.common.sysflag.MessageSysFlag.TRANSACTION_PREPARED_TYPE;
import static org.apache.rocketmq.common.sysflag.MessageSysFlag.TRANSACTION_ROLLBACK_TYPE;

import java.net.UnknownHostException;
import java.util.ArrayList;
import java.util.List;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageDecoder;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import org.apache.rocketmq.remoting.protocol.heartbeat.HeartbeatData;
import org.apache.rocketmq.remoting.protocol.heartbeat.ProducerData;
import ringmq.conformance.Episode;
import ringmq.conformance.Pair;
import ringmq.conformance.remoting.Messages;
import ringmq.conformance.remoting.Reply;
import ringmq.conformance.remoting.Request;
import ringmq.conformance.remoting.Requests;

/** Half messages that a producer commits or rolls back, in any order, or ends in response to a check. */
final class Transactions extends Scenario {
    private final String topic = admin.topic(2);
    private final String group = admin.group();
    /** It sends no heartbeat, so it receives no checks. */
    private final String producers = episode.name("P");
    private final List<Pair<Reply>> open = new ArrayList<>();

    Transactions(Episode episode) {
        super(episode);
    }

    @Override
    public void run() {
        for (int i = 0; i < 40; i++) {
            if (open.isEmpty() || dice.oneIn(2)) {
                open.add(prepare(producers, dice.below(2)));
            } else if (dice.oneIn(5)) {
                // Apache does not respond to an unknown outcome. The later pulls show that it had no effect.
                Pair<Reply> half = dice.pick(open);
                episode.onBoth(side -> side.broker.send(endRequest(half.of(side), TRANSACTION_NOT_TYPE), true));
            } else {
                end("end-transaction", dice.take(open),
                    dice.oneIn(3) ? TRANSACTION_ROLLBACK_TYPE : TRANSACTION_COMMIT_TYPE);
            }
        }
        open.forEach(half -> end("end-transaction", half, TRANSACTION_ROLLBACK_TYPE));
        admin.awaitIndexes();
        int length = pull("pull-committed", group, topic, 0, 0).size();
        pull("pull-committed", group, topic, 1, 0);
        commitAfterCheck();
        pull("pull-committed: after a check", group, topic, 0, length);

        Pair<Reply> half = prepare(producers, 0);
        boolean isRepeat = dice.oneIn(2);
        end("end-transaction", half, isRepeat ? TRANSACTION_COMMIT_TYPE : TRANSACTION_ROLLBACK_TYPE);
        end("end-transaction: already ended", half, TRANSACTION_COMMIT_TYPE);
        admin.awaitIndexes();
        pull("pull-committed: ended twice", group, topic, 0, length + 1);
    }

    private Pair<Reply> prepare(String producerGroup, int queue) {
        Message message = Messages.with(Messages.random(episode), "TRAN_MSG", true);
        Request request = Requests.compact(Requests.send(topic, queue, Messages.with(message, "PGROUP", producerGroup))
            .with("producerGroup", producerGroup, "sysFlag", TRANSACTION_PREPARED_TYPE));
        // The offset is that of a system queue, which all episodes share.
        return episode.write("send-half", side -> request.toBroker(side).ignoring("header.queueOffset"));
    }

    /** Clients send this one-way. Both brokers also respond to it, which shows when they have finished. */
    private void end(String operation, Pair<Reply> half, int outcome) {
        episode.read(operation, side -> endRequest(half.of(side), outcome).toBroker(side));
    }

    private void commitAfterCheck() {
        ProducerData producer = new ProducerData();
        producer.setGroupName(episode.name("P"));
        HeartbeatData heartbeat = new HeartbeatData();
        heartbeat.setClientID(episode.name("C"));
        heartbeat.getProducerDataSet().add(producer);
        write("heartbeat", Request.of(RequestCode.HEART_BEAT).withJson(heartbeat));
        prepare(producer.getGroupName(), 0);
        Pair<Reply> checks = episode.write("transaction-check", side -> {
            RemotingCommand check = side.broker.next(
                frame -> !frame.isResponseType() && frame.getCode() == RequestCode.CHECK_TRANSACTION_STATE);
            // A check has the form of a successful response with one message.
            check.setCode(0);
            return new Reply(side, Request.of(RequestCode.CHECK_TRANSACTION_STATE), check)
                .ignoring("message.*\\.queueOffset");
        });
        episode.write("end-transaction: after a check", side -> {
            Reply check = checks.of(side);
            return endRequest(producer.getGroupName(), TRANSACTION_COMMIT_TYPE, check.header("transactionId"))
                .with("tranStateTableOffset", check.header("tranStateTableOffset"),
                    "commitLogOffset", check.header("commitLogOffset"), "fromTransactionCheck", true)
                .toBroker(side);
        });
        admin.awaitIndexes();
    }

    private Request endRequest(Reply sent, int outcome) {
        return endRequest(producers, outcome, sent.header("transactionId"))
            .with("tranStateTableOffset", sent.header("queueOffset"), "commitLogOffset", position(sent));
    }

    private Request endRequest(String producerGroup, int outcome, String id) {
        return Request.of(RequestCode.END_TRANSACTION, "topic", topic, "producerGroup", producerGroup,
            "commitOrRollback", outcome, "fromTransactionCheck", false, "msgId", id, "transactionId", id);
    }

    private static long position(Reply sent) {
        try {
            return MessageDecoder.decodeMessageId(sent.header("msgId")).getOffset();
        } catch (UnknownHostException failure) {
            throw new IllegalStateException("malformed offset id " + sent.header("msgId"), failure);
        }
    }
}
