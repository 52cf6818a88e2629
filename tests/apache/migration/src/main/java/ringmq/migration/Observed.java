package ringmq.migration;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;

/** What the clients of one broker saw after a migration. */
public final class Observed {
    /** A description of each delivery, by message. */
    final Map<String, List<String>> deliveries = new TreeMap<>();
    /** The time at which each message first entered a consumer's queue. */
    final Map<String, Long> firstStoredMs = new HashMap<>();
    /** Responses that must be the same on both brokers. */
    final Map<String, String> facts = new TreeMap<>();
    /** Messages that this broker must deliver, including sentinels. */
    final Set<String> awaited = new TreeSet<>();
    /** Reasons for additional deliveries that apply only to this broker, by message. */
    final Map<String, String> excuses = new HashMap<>();
    final List<String> failures = new ArrayList<>();
    final String name;

    Observed(String name) {
        this.name = name;
    }

    public boolean isApache() {
        return name.equals("Apache");
    }

    public void deliver(String id, String description, long storedMs) {
        firstStoredMs.merge(id, storedMs, Math::min);
        deliveries.computeIfAbsent(id, unused -> new ArrayList<>()).add(description);
    }

    public void await(String id) {
        awaited.add(id);
    }

    public boolean isAwaited(String id) {
        return awaited.contains(id);
    }

    public void excuse(String id, String reason) {
        excuses.put(id, reason);
    }

    /** Records a response, and a failure if it is not the correct one. */
    public void check(String fact, Object value, Object correct) {
        record(fact, value);
        if (!value.toString().equals(correct.toString())) {
            failures.add(fact + " is " + value + " instead of " + correct);
        }
    }

    public void record(String fact, Object value) {
        facts.put(fact, value.toString());
    }

    boolean hasAll(String prefix) {
        return awaited.stream().filter(id -> id.startsWith(prefix)).allMatch(deliveries::containsKey);
    }
}
