package ringmq.conformance;

import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;
import java.util.SplittableRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Function;
import java.util.function.Predicate;
import java.util.function.Supplier;
import org.apache.rocketmq.remoting.protocol.SerializeType;
import ringmq.conformance.compare.Difference;
import ringmq.conformance.compare.Observation;
import ringmq.conformance.compare.Report;

/**
 * One run of a scenario, on its own topics, groups and connections. Each operation goes to both clusters before the
 * next one is chosen.
 *
 * <p>The operations depend only on the seed and the episode's number. No comparison depends on how long a step takes:
 * a scenario awaits the state that it needs, and only a real difference lets such a wait expire.
 */
public final class Episode implements AutoCloseable {
    /** The clusters' states no longer match, so that further operations on the same topics would all differ. */
    public static final class Diverged extends RuntimeException {
        private static final long serialVersionUID = 1;
    }

    /** Apache's proxy timed out, so there is no response to compare with. The episode is run again. */
    static final class Stalled extends RuntimeException {
        private static final long serialVersionUID = 1;

        Stalled(String operation, Pair<Observation> responses) {
            super("Apache's proxy timed out in " + operation + ": " + responses);
        }
    }

    /** The limit of every wait, and of every request. */
    public static final int PATIENCE_SECONDS = Integer.getInteger("conformance.patience", 90);

    /** Seeds of ids that differ even across runs. Consecutive ids would make names with equal hash codes. */
    private static final AtomicLong IDS = new AtomicLong(System.currentTimeMillis());

    public final Dice dice;
    public final Pair<Side> sides;
    private final Options options;
    private final Report report;
    private final int number;
    private final String scenario;
    private final Deque<Runnable> cleanups = new ArrayDeque<>();
    private final String id = "%012x".formatted(new SplittableRandom(IDS.incrementAndGet()).nextLong() >>> 16);
    private int step;
    private int names;

    Episode(Options options, Report report, int number, String scenario) {
        this.options = options;
        this.report = report;
        this.number = number;
        this.scenario = scenario;
        dice = new Dice(options.seed(), number);
        SerializeType serializer = dice.oneOf(SerializeType.values());
        sides = options.clusters().map(cluster -> new Side(cluster, serializer));
    }

    /** Returns a name that no other episode uses. Names with the same prefix sort in the order of creation. */
    public String name(String prefix) {
        return "%s%s-%04d".formatted(prefix, id, names++);
    }

    public <T> Pair<T> onBoth(Function<Side, T> action) {
        return sides.map(action);
    }

    /** Compares an operation that leaves both clusters in the same state, whatever its responses are. */
    public <R extends Response> Pair<R> read(String operation, Function<Side, R> call) {
        Pair<R> responses = onBoth(call);
        compare(operation, responses);
        return responses;
    }

    /** Compares an operation that changes state. Throws {@link Diverged} if the outcomes differ, even as intended. */
    public <R extends Response> Pair<R> write(String operation, Function<Side, R> call) {
        Pair<R> responses = onBoth(call);
        if (compare(operation, responses).stream().anyMatch(Difference::isDecisive)) {
            throw new Diverged();
        }
        return responses;
    }

    /** Runs one of several independent cases, and returns whether the clusters' states still match. */
    public boolean attempt(Runnable operations) {
        try {
            operations.run();
            return true;
        } catch (Diverged reported) {
            return false;
        }
    }

    /** Repeats a call until its result is the awaited one or the wait expires. Returns the last result. */
    public static <T> T await(Supplier<T> call, Predicate<T> awaited) {
        long end = System.nanoTime() + TimeUnit.SECONDS.toNanos(PATIENCE_SECONDS);
        for (long pauseMs = 1;; pauseMs = Math.min(2 * pauseMs, 300)) {
            T result = call.get();
            if (awaited.test(result) || System.nanoTime() > end) {
                return result;
            }
            LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(pauseMs));
        }
    }

    /** Registers the removal of something that the episode has created. The last one registered runs first. */
    public void atEnd(Runnable cleanup) {
        cleanups.push(cleanup);
    }

    Report.Place place() {
        return place(options, number, scenario, step);
    }

    static Report.Place place(Options options, int number, String scenario, int step) {
        String episode = "seed %d, episode %d (%s)".formatted(options.seed(), number, scenario);
        String command = "cargo xtask conformance --seed %d --episode %d".formatted(options.seed(), number);
        return new Report.Place(episode, step, command);
    }

    private List<Difference> compare(String operation, Pair<? extends Response> responses) {
        step++;
        Observation apache = responses.apache().observation();
        Observation ringmq = responses.ringmq().observation();
        if (responses.apache().timedOut()) {
            throw new Stalled(operation, new Pair<>(apache, ringmq));
        }
        Object request = responses.apache().request();
        if (options.episode() != null) {
            System.out.printf("step %d, %s: %s%n  Apache %s%n  RingMQ %s%n", step, operation, request, apache, ringmq);
        }
        return report.compare(place(), operation, request, apache, ringmq);
    }

    @Override
    public void close() {
        try {
            cleanups.forEach(Runnable::run);
        } finally {
            sides.apache().close();
            sides.ringmq().close();
        }
    }
}
