package ringmq.migration;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;

/** Compares the deliveries of two brokers with the ledger and with each other, and prints the report. */
final class Comparison {
    private final Ledger ledger;
    private final List<String> differences = new ArrayList<>();
    /** The number of duplicates, by broker, kind and reason. */
    private final Map<String, Integer> duplicates = new TreeMap<>();
    private int messages;
    /** Compared messages that were still delayed or invisible when the source had stopped. */
    private int pending;
    private int facts;

    Comparison(Ledger ledger) {
        this.ledger = ledger;
    }

    /** Every awaited message must arrive once, and no other message at all, unless there is a known reason. */
    void checkAgainstLedger(Observed side) {
        side.failures.forEach(failure -> differences.add(side.name + ": " + failure));
        side.awaited.stream().filter(id -> !side.deliveries.containsKey(id))
            .forEach(id -> differences.add(side.name + " did not deliver " + id));
        side.deliveries.forEach((id, deliveries) -> {
            int additional = deliveries.size() - (side.awaited.contains(id) ? 1 : 0);
            String reason = side.excuses.getOrDefault(id, ledger.excuseFor(id, side.firstStoredMs.get(id)));
            if (reason == null && side.isApache() && ledger.round() == 0 && side.name.equals(ledger.get("source"))) {
                reason = "Apache repeats it on its own store, without any migration";
            }
            if (additional > 0 && reason == null) {
                differences.add(side.name + " delivered " + id + " " + additional + " times too often: " + deliveries);
            } else if (additional > 0) {
                duplicates.merge(side.name + ", " + id.split("/")[0] + ": " + reason, additional, Integer::sum);
            }
        });
    }

    void compare(Observed one, Observed other) {
        for (String id : one.awaited) {
            if (one.deliveries.containsKey(id) && other.deliveries.containsKey(id)) {
                messages++;
                pending += ledger.dueMs(id) > 0 && one.firstStoredMs.get(id) > ledger.number("stopped") ? 1 : 0;
                compare(id, one, one.deliveries.get(id).get(0), other, other.deliveries.get(id).get(0));
            }
        }
        Set<String> names = new TreeSet<>(one.facts.keySet());
        names.addAll(other.facts.keySet());
        facts += names.size();
        names.forEach(name -> compare(name, one, one.facts.get(name), other, other.facts.get(name)));
    }

    private void compare(String what, Observed one, String first, Observed other, String second) {
        if (!Objects.equals(first, second)) {
            differences.add(what + ": " + one.name + " has " + first + ", but " + other.name + " has " + second);
        }
    }

    void print() {
        differences.forEach(difference -> System.out.println("DIFFERENCE in " + ledger.prefix() + ": " + difference));
        duplicates.forEach((reason, count) -> System.out.println("DUPLICATES " + count + " on " + reason));
        System.out.printf("RESULT ledger=%s messages=%d pending=%d facts=%d duplicates=%d differences=%d%n",
            ledger.prefix(), messages, pending, facts, duplicates.values().stream().mapToInt(n -> n).sum(),
            differences.size());
    }
}
