package ringmq.migration;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.FutureTask;
import java.util.function.Consumer;
import java.util.function.Function;
import ringmq.migration.kinds.Kind;

/**
 * Fills a broker with every kind of state, and compares what consumers receive from two copies of it.
 *
 * <p>It reads commands from standard input, and prints {@code DONE} after each:
 *
 * <pre>
 * history LEDGER NAME:PORT HORIZON COMMITLOG_DIR [KIND...]
 *                                             writes settled state of all kinds but the listed ones
 * pending LEDGER NAME:PORT                    adds state that stays pending for HORIZON seconds
 * copied LEDGER NAME:PORT NAME:PORT           waits until the second broker has caught up with the first
 * stopped LEDGER                              records that the filled broker has exited
 * compare LEDGER NAME:PORT [NAME:PORT]        consumes everything, and prints differences and a RESULT line
 * </pre>
 *
 * <p>NAME is {@code Apache} or {@code RingMQ}. The delay levels must be {@code 1s 5s 10s 15s} and so on up to HORIZON,
 * and Apache's {@code timerRollWindowSlot} must be HORIZON + 2. A command runs for each of several ledgers at once if
 * commas separate them.
 */
public final class Driver {
    private final Ledger ledger;

    private Driver(Ledger ledger) {
        this.ledger = ledger;
    }

    public static void main(String[] arguments) {
        System.setProperty("rmq.logback.configurationFile", "silent.logback.xml");
        try {
            serve();
        } catch (Exception failure) {
            failure.printStackTrace();
            System.exit(1);
        }
        // The threads of Apache's client would keep the JVM running.
        System.exit(0);
    }

    private static void serve() throws Exception {
        BufferedReader in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = in.readLine(); line != null; line = in.readLine()) {
            List<String> words = List.of(line.trim().split(" +"));
            inParallel(List.of(words.get(1).split(",")), file -> () -> {
                Ledger ledger = new Ledger(Path.of(file));
                new Driver(ledger).run(words.get(0), words.subList(2, words.size()));
                ledger.save();
                return ledger;
            });
            System.out.println("DONE");
        }
    }

    private void run(String command, List<String> arguments) throws Exception {
        switch (command) {
            case "history" -> {
                ledger.put("source", side(arguments.get(0)).name);
                ledger.put("horizon", arguments.get(1));
                ledger.put("commitlog", arguments.get(2));
                arguments.stream().skip(3).forEach(kind -> ledger.put("without." + kind, true));
                fill(arguments.get(0), List.of(Kind::writeExpiring, Kind::writeHistory, Kind::settle));
            }
            case "pending" -> fill(arguments.get(0), List.of(Kind::writePending));
            case "copied" -> {
                try (Connection master = connect(arguments.get(0)); Connection slave = connect(arguments.get(1))) {
                    new Broker(master).awaitCopy(new Broker(slave));
                }
            }
            case "stopped" -> ledger.put("stopped", System.currentTimeMillis());
            case "compare" -> compare(arguments);
            default -> throw new IOException("unknown command " + command);
        }
    }

    private void fill(String address, List<Consumer<Kind>> steps) {
        try (Connection connection = connect(address)) {
            Broker broker = new Broker(connection);
            broker.awaitMaster();
            List<Kind> kinds = Kind.all(new Kind.Context(broker, ledger, side(address)));
            for (Consumer<Kind> step : steps) {
                kinds.forEach(step);
                broker.awaitIndexes();
            }
        }
    }

    private void compare(List<String> addresses) throws Exception {
        List<Observed> sides = inParallel(addresses, address -> () -> drain(address));
        Comparison comparison = new Comparison(ledger);
        sides.forEach(comparison::checkAgainstLedger);
        comparison.compare(sides.get(0), sides.get(sides.size() - 1));
        comparison.print();
        ledger.put("round", ledger.round() + 1);
    }

    private Observed drain(String address) {
        Observed side = side(address);
        if (ledger.round() == 0) {
            side.awaited.addAll(ledger.expected());
        }
        try (Connection connection = connect(address)) {
            Broker broker = new Broker(connection);
            broker.awaitMaster();
            broker.awaitIndexes();
            List<Kind> kinds = new ArrayList<>(Kind.all(new Kind.Context(broker, ledger, side)));
            List<Kind> awaitingSentinels = new ArrayList<>();
            kinds.removeIf(kind -> !succeeds(side, kind, kind::resume));
            // A kind sends its sentinels once its other messages have arrived, and is finished once they have too.
            Await.isReached(() -> {
                for (Kind kind : List.copyOf(kinds)) {
                    if (!succeeds(side, kind, kind::consume)) {
                        kinds.remove(kind);
                    } else if (side.hasAll(kind.name() + "/")) {
                        boolean isLast = awaitingSentinels.contains(kind);
                        awaitingSentinels.add(kind);
                        if (!succeeds(side, kind, isLast ? kind::inspect : kind::sendSentinels) || isLast) {
                            kinds.remove(kind);
                        }
                    }
                }
                return kinds.isEmpty();
            });
        }
        return side;
    }

    /** A failed request ends only its own kind, so that one run reports the failures of all kinds. */
    private static boolean succeeds(Observed side, Kind kind, Runnable step) {
        try {
            step.run();
            return true;
        } catch (IllegalStateException failure) {
            side.failures.add(kind.name() + ": " + failure.getMessage());
            return false;
        }
    }

    private static <T> List<T> inParallel(List<String> inputs, Function<String, Callable<T>> job) throws Exception {
        List<FutureTask<T>> tasks = inputs.stream().map(job).map(FutureTask::new).toList();
        tasks.forEach(task -> new Thread(task).start());
        List<T> results = new ArrayList<>();
        for (FutureTask<T> task : tasks) {
            results.add(task.get());
        }
        return results;
    }

    private static Observed side(String address) {
        return new Observed(address.split(":")[0]);
    }

    private static Connection connect(String address) {
        return new Connection(Integer.parseInt(address.split(":")[1]));
    }
}
