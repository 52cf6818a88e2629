package ringmq.spring;

import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.IntStream;

/** Collects the deliveries to an application's listeners, and compares them with what both applications must receive. */
public final class Results {
    public static final List<String> ORDERED = IntStream.range(0, 20).mapToObj(i -> "m" + i).toList();
    public static final long DELAY_MS = 3_000;

    private static final long LIMIT_MS = 90_000;
    private static final Map<String, List<String>> EXPECTED = Map.of(
        "plain", List.of("async", "sync"),
        "ordered", ORDERED,
        "delayed", List.of("on time"),
        "transactions", List.of("check", "commit"),
        "retry_to_dead_letter", List.of("attempt 1", "attempt 2", "dead letter bad"),
        "tag_filter", List.of("m1", "m3", "m5"),
        "sql_filter", List.of("m4", "m5"));
    private static final Map<String, List<String>> RECEIVED = new ConcurrentHashMap<>();

    private Results() {
    }

    public static void add(String scenario, String delivery) {
        received(scenario).add(delivery);
    }

    /** Returns the body of a message that is about to be sent with a delay of {@link #DELAY_MS}: its earliest delivery time. */
    public static String delayedBody() {
        return Long.toString(System.currentTimeMillis() + DELAY_MS);
    }

    public static void addDelayed(String body) {
        add("delayed", System.currentTimeMillis() < Long.parseLong(body) ? "too early" : "on time");
    }

    /** Waits for all deliveries, then prints a {@code PASS} or {@code FAIL} line per scenario and the {@code TOTAL} line. */
    public static void report() throws InterruptedException {
        long start = System.currentTimeMillis();
        while (isIncomplete() && System.currentTimeMillis() - start < LIMIT_MS) {
            Thread.sleep(50);
        }
        int failed = 0;
        for (Map.Entry<String, List<String>> scenario : EXPECTED.entrySet()) {
            String name = scenario.getKey();
            List<String> got = name.equals("ordered") ? received(name) : received(name).stream().sorted().toList();
            if (got.equals(scenario.getValue())) {
                System.out.println("PASS " + name);
            } else {
                System.out.println("FAIL " + name + ": expected " + scenario.getValue() + ", got " + got);
                failed++;
            }
        }
        System.out.printf("TOTAL passed=%d failed=%d ms=%d%n", EXPECTED.size() - failed, failed, System.currentTimeMillis() - start);
    }

    private static boolean isIncomplete() {
        return EXPECTED.entrySet().stream().anyMatch(scenario -> received(scenario.getKey()).size() < scenario.getValue().size());
    }

    private static List<String> received(String scenario) {
        return RECEIVED.computeIfAbsent(scenario, name -> new CopyOnWriteArrayList<>());
    }
}
