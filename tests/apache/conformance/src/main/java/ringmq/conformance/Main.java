package ringmq.conformance;

import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;
import ringmq.conformance.compare.AllowList;
import ringmq.conformance.compare.Report;
import ringmq.conformance.scenarios.Scenario;

/** The driver: runs episodes against two running clusters, and exits with 0 if every difference is explained. */
public final class Main {
    /** Episodes spend most of their time waiting for Apache's timers, so many run at once. */
    private static final int THREADS = 16;
    /** A timeout that recurs in each attempt is a failure. No other failure is retried. */
    private static final int ATTEMPTS = 3;
    /** A run of this length exercises every entry of the allow-list. */
    private static final int EXHAUSTIVE_OPERATIONS = 20_000;

    private final Options options;
    private final Report report;
    private final AtomicInteger nextEpisode = new AtomicInteger();

    private Main(Options options, Report report) {
        this.options = options;
        this.report = report;
    }

    public static void main(String[] arguments) {
        System.setProperty("rmq.logback.configurationFile", "silent.logback.xml");
        boolean passed = false;
        try {
            passed = new Main(Options.parse(arguments), new Report(AllowList.load(), System.out)).run();
        } catch (InterruptedException | RuntimeException failure) {
            failure.printStackTrace();
        }
        System.exit(passed ? 0 : 1);
    }

    private boolean run() throws InterruptedException {
        if (options.episode() != null) {
            runEpisode(options.episode(), ATTEMPTS);
            report.printSummary();
            return report.isClean();
        }
        Canary.check(options);
        List<Thread> threads = Stream.generate(() -> new Thread(this::runEpisodes)).limit(THREADS).toList();
        threads.forEach(Thread::start);
        for (Thread thread : threads) {
            thread.join();
        }
        report.printSummary();
        boolean isExhaustive = options.operations() >= EXHAUSTIVE_OPERATIONS && options.scenarios().equals(".*");
        return report.isClean()
            & report.expectNone("these operations never succeeded", report.neverSucceeded())
            & (!isExhaustive
                || report.expectNone("remove these unused entries from differences.yaml", report.unusedEntries()));
    }

    private void runEpisodes() {
        while (true) {
            int number = nextEpisode.getAndIncrement();
            boolean hasRunAll = number >= Scenario.ALL.size();
            if (hasRunAll && (report.compared() >= options.operations() || report.hasAborted())) {
                return;
            }
            runEpisode(number, ATTEMPTS);
        }
    }

    private void runEpisode(int number, int attempts) {
        Scenario.Kind kind = Scenario.ALL.get(number % Scenario.ALL.size());
        if (!kind.name().matches(options.scenarios())) {
            return;
        }
        Episode episode = null;
        try (Episode opened = new Episode(options, report, number, kind.name())) {
            episode = opened;
            opened.attempt(() -> kind.create().apply(opened).run());
        } catch (RuntimeException | Error failure) {
            if (failure instanceof Episode.Stalled && attempts > 1) {
                System.out.println("repeating episode " + number + ", because " + failure.getMessage());
                runEpisode(number, attempts - 1);
                return;
            }
            report.abort(episode == null ? Episode.place(options, number, kind.name(), 0) : episode.place(), failure);
        }
    }
}
