package ringmq.conformance;

import java.util.HashMap;
import java.util.Map;
import java.util.Set;

/**
 * The driver's command line.
 *
 * @param operations the least number of operations to compare; every scenario runs at least once
 * @param episode the only episode to run, with every step printed, or null
 * @param scenarios a regular expression for the names of the scenarios to run
 */
record Options(Pair<Cluster> clusters, long seed, int operations, Integer episode, String scenarios) {
    private static final Set<String> NAMES =
        Set.of("--apache", "--ringmq", "--seed", "--operations", "--episode", "--scenarios");
    private static final String USAGE = "usage: --apache NAMESRV,BROKER,GRPC --ringmq NAMESRV,BROKER,GRPC (ports on"
        + " loopback) [--seed N] [--operations N] [--episode N] [--scenarios REGEX]";

    static Options parse(String[] arguments) {
        Map<String, String> given = new HashMap<>();
        for (int i = 0; i + 1 < arguments.length; i += 2) {
            given.put(arguments[i], arguments[i + 1]);
        }
        if (arguments.length % 2 != 0 || !NAMES.containsAll(given.keySet())
            || !given.keySet().containsAll(Set.of("--apache", "--ringmq"))) {
            throw new IllegalArgumentException(USAGE);
        }
        return new Options(
            new Pair<>(Cluster.parse(true, given.get("--apache")), Cluster.parse(false, given.get("--ringmq"))),
            Long.parseUnsignedLong(given.getOrDefault("--seed", "1")),
            Integer.parseInt(given.getOrDefault("--operations", "0")),
            given.containsKey("--episode") ? Integer.valueOf(given.get("--episode")) : null,
            given.getOrDefault("--scenarios", ".*"));
    }
}
