package ringmq.conformance.compare;

import java.io.PrintStream;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;

/** Counts the compared operations, and prints the first unexplained difference of each operation and field. */
public final class Report {
    /** An operation's place in the run, with the command that runs its episode again. */
    public record Place(String episode, int step, String command) {}

    private static final class Counts {
        int compared;
        int succeeded;
        int explained;
        int unexplained;
    }

    private final AllowList allowList;
    private final PrintStream out;
    private final Map<String, Counts> kinds = new TreeMap<>();
    private final Map<AllowList.Entry, Integer> explained = new HashMap<>();
    private final Map<String, Integer> unexplained = new TreeMap<>();
    private int compared;
    private int aborted;

    public Report(AllowList allowList, PrintStream out) {
        this.allowList = allowList;
        this.out = out;
    }

    /**
     * Compares two responses, and returns all of their differences.
     *
     * @param operation a kind, optionally followed by a colon and the case, such as {@code send: empty body}
     */
    public List<Difference> compare(Place place, String operation, Object request, Observation apache,
        Observation ringmq) {
        List<Difference> differences = apache.differences(ringmq);
        synchronized (this) {
            Counts counts = kinds.computeIfAbsent(operation.split(":", 2)[0], kind -> new Counts());
            compared++;
            counts.compared++;
            counts.succeeded += apache.succeeded() && ringmq.succeeded() ? 1 : 0;
            List<Difference> first = new ArrayList<>();
            boolean allExplained = true;
            for (Difference difference : differences) {
                AllowList.Entry entry = allowList.explain(operation, difference);
                allExplained &= entry != null;
                if (entry != null) {
                    explained.merge(entry, 1, Integer::sum);
                } else if (unexplained.merge(signature(operation, difference), 1, Integer::sum) == 1) {
                    first.add(difference);
                }
            }
            counts.explained += allExplained && !differences.isEmpty() ? 1 : 0;
            counts.unexplained += allExplained ? 0 : 1;
            if (!first.isEmpty()) {
                out.printf("DIFFERENCE in %s, step %d, %s%n", place.episode(), place.step(), operation);
                first.forEach(difference -> out.println("  field     " + difference));
                out.printf("  request   %s%n  Apache    %s%n  RingMQ    %s%n  reproduce %s%n", request, apache, ringmq,
                    place.command());
            }
        }
        return differences;
    }

    /** Records an episode that could not continue, for example after a lost connection. */
    public synchronized void abort(Place place, Throwable cause) {
        aborted++;
        out.printf("ABORTED %s at step %d%n  reproduce %s%n", place.episode(), place.step(), place.command());
        cause.printStackTrace(out);
    }

    public synchronized int compared() {
        return compared;
    }

    public synchronized boolean hasAborted() {
        return aborted > 0;
    }

    public synchronized boolean isClean() {
        return unexplained.isEmpty() && aborted == 0;
    }

    /** The kinds of operation that never succeeded on both clusters, so that only their errors were compared. */
    public synchronized List<String> neverSucceeded() {
        return kinds.keySet().stream().filter(kind -> kinds.get(kind).succeeded == 0).toList();
    }

    /** The subjects of the entries that explained nothing. */
    public synchronized List<String> unusedEntries() {
        return allowList.entries().stream().filter(entry -> !explained.containsKey(entry))
            .map(AllowList.Entry::subject).toList();
    }

    /** Prints the items as a failure, and returns whether there are none. */
    public boolean expectNone(String problem, List<String> items) {
        if (!items.isEmpty()) {
            out.println("FAILED: " + problem + ": " + items);
        }
        return items.isEmpty();
    }

    public synchronized void printSummary() {
        String row = "%-32s %9s %9s %9s %11s%n";
        out.printf(row, "operation", "compared", "succeeded", "explained", "unexplained");
        Counts total = new Counts();
        kinds.forEach((kind, counts) -> {
            out.printf(row, kind, counts.compared, counts.succeeded, counts.explained, counts.unexplained);
            total.succeeded += counts.succeeded;
            total.explained += counts.explained;
            total.unexplained += counts.unexplained;
        });
        for (AllowList.Entry entry : allowList.entries()) {
            out.printf("%s: %s (%d fields)%n", entry.intended() ? "intended" : "KNOWN DEFECT", entry.subject(),
                explained.getOrDefault(entry, 0));
        }
        unexplained.forEach((signature, count) -> out.printf("UNEXPLAINED: %s (%d fields)%n", signature, count));
        out.printf("TOTAL compared=%d succeeded=%d explained=%d unexplained=%d aborted=%d%n", compared,
            total.succeeded, total.explained, total.unexplained, aborted);
    }

    private static String signature(String operation, Difference difference) {
        boolean isCode = difference.field().equals(Observation.CODE);
        return operation + ", " + (isCode ? difference : difference.generalField());
    }
}
