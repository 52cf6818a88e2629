package ringmq.migration.kinds;

import static org.apache.rocketmq.common.sysflag.MessageSysFlag.TRANSACTION_COMMIT_TYPE;
import static org.apache.rocketmq.common.sysflag.MessageSysFlag.TRANSACTION_ROLLBACK_TYPE;
import static ringmq.migration.Connection.request;

import java.util.HashSet;
import java.util.List;
import java.util.Set;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import org.apache.rocketmq.remoting.protocol.heartbeat.HeartbeatData;
import org.apache.rocketmq.remoting.protocol.heartbeat.ProducerData;
import ringmq.migration.Await;
import ringmq.migration.Broker;

/**
 * Transactions: committed, rolled back, open, and checked without an outcome. After the migration the producer commits
 * whatever is checked, so that consumers see every transaction that is open by mistake.
 */
final class Transactions extends Kind {
    /** The broker's {@code transactionTimeOut}, less a margin for Apache's record of the outcome. */
    private static final long UNCHECKED_MS = 1000;
    private static final String RECHECKED = "Apache commits a transaction once for each of its checks";

    private final String producers = topic + "-producers";

    Transactions(Context context) {
        super(context);
    }

    @Override
    public void writeHistory() {
        create(QUEUES, "");
        register();
        for (int queue = 0; queue < QUEUES; queue++) {
            prepareAndEnd("committed-" + queue, queue, TRANSACTION_COMMIT_TYPE);
            ledger.expect(id("committed-" + queue), 0);
            prepareAndEnd("rolled-back-" + queue, queue, TRANSACTION_ROLLBACK_TYPE);
            prepare("checked-" + queue, queue);
            ledger.expect(id("checked-" + queue), 0);
        }
    }

    @Override
    public void settle() {
        Set<String> checked = new HashSet<>();
        Await.until("transaction checks", () -> {
            register();
            checks().stream().map(Transactions::labelOf).filter(label -> label.startsWith("checked"))
                .forEach(checked::add);
            return checked.size() == QUEUES;
        });
    }

    /** Ended transactions lie between the open ones, where Apache's offset in the half queue does not cover them. */
    @Override
    public void writePending() {
        for (int queue = 0; queue < QUEUES; queue++) {
            prepare("open-" + queue, queue);
            ledger.expect(id("open-" + queue), 0);
            prepareAndEnd("just-committed-" + queue, queue, TRANSACTION_COMMIT_TYPE);
            ledger.expect(id("just-committed-" + queue), 0);
            prepareAndEnd("just-rolled-back-" + queue, queue, TRANSACTION_ROLLBACK_TYPE);
        }
    }

    /** The producer ends one transaction with the position that it received before the migration. */
    @Override
    public void resume() {
        if (ledger.round() == 0) {
            broker.connection().attempt(end("open-1", TRANSACTION_COMMIT_TYPE));
        }
        register();
    }

    @Override
    public void consume() {
        pullAllQueues(message -> {
            // Apache drops the flag of a half message when it checks the transaction.
            message.setFlag(0);
            return contentAndQueue(message);
        });
        List<RemotingCommand> checks = checks();
        List<String> labels = checks.stream().map(Transactions::labelOf).toList();
        for (int i = 0; i < checks.size(); i++) {
            RemotingCommand check = checks.get(i);
            String label = labels.get(i);
            // Apache stores a new half message with each check, and only the latest one is open.
            if (side.isApache() && labels.lastIndexOf(label) > i) {
                continue;
            }
            if (side.isApache() && side.isAwaited(id(label)) && !label.contains("committed")) {
                side.excuse(id(label), RECHECKED);
            }
            RemotingCommand commit = end(label, TRANSACTION_COMMIT_TYPE, Broker.number(check, "tranStateTableOffset"),
                Broker.number(check, "commitLogOffset"));
            commit.addExtField("fromTransactionCheck", "true");
            broker.connection().attempt(commit);
        }
    }

    @Override
    public void sendSentinels() {
        for (int queue = 0; queue < QUEUES; queue++) {
            broker.send(message(sentinel(queue), "TRAN_MSG", true, "PGROUP", producers), queue);
        }
    }

    private void register() {
        ProducerData producer = new ProducerData();
        producer.setGroupName(producers);
        HeartbeatData heartbeat = new HeartbeatData();
        heartbeat.setClientID("driver");
        heartbeat.getProducerDataSet().add(producer);
        broker.call(RequestCode.HEART_BEAT, heartbeat.encode());
    }

    private List<RemotingCommand> checks() {
        return broker.connection().takeServerRequests().stream()
            .filter(request -> request.getCode() == RequestCode.CHECK_TRANSACTION_STATE).toList();
    }

    private static String labelOf(RemotingCommand check) {
        return label(Broker.messages(check).get(0));
    }

    private void prepare(String label, int queue) {
        RemotingCommand sent = broker.send(message(label, "TRAN_MSG", true, "PGROUP", producers), queue);
        String offsetId = sent.getExtFields().get("msgId");
        ledger.put(id(label + ".offset"), Broker.number(sent, "queueOffset"));
        ledger.put(id(label + ".position"), Long.parseUnsignedLong(offsetId.substring(offsetId.length() - 16), 16));
    }

    private void prepareAndEnd(String label, int queue, int outcome) {
        long start = System.currentTimeMillis();
        prepare(label, queue);
        broker.connection().call(end(label, outcome));
        if (System.currentTimeMillis() - start > UNCHECKED_MS) {
            ledger.excuse(id(label), "it ended so late that the source may have begun a check");
        }
    }

    private RemotingCommand end(String label, int outcome) {
        return end(label, outcome, ledger.number(id(label + ".offset")), ledger.number(id(label + ".position")));
    }

    /** Clients send this one-way. Both brokers also respond to it, which shows when they have finished. */
    private RemotingCommand end(String label, int outcome, long offset, long position) {
        return request(RequestCode.END_TRANSACTION, null, "topic", topic, "producerGroup", producers,
            "commitOrRollback", outcome, "fromTransactionCheck", false, "msgId", uniqueKey(label),
            "transactionId", uniqueKey(label), "tranStateTableOffset", offset, "commitLogOffset", position);
    }
}
