package ringmq.conformance.mqadmin;

/**
 * The result of one command.
 *
 * @param failure the error, or null after a success
 * @param output the standard output
 */
record Outcome(String failure, String output) {
    /** A safeguard; the slowest command takes some seconds. */
    static final long LIMIT_MS = 120_000;
    static final long POLL_INTERVAL_MS = 5;

    /** The start of the failure, without the request and the address that RingMQ names. */
    String cause() {
        String line =
            failure.strip().lines().findFirst().orElse("").replaceAll("error: |\\S+ to \\S+ failed with ", "");
        return line.substring(0, Math.min(line.length(), 130)).strip();
    }

    /** A command that repeats until it is stopped has succeeded once it has printed a result. */
    static boolean hasResult(String output) {
        return output.endsWith("\n") && output.strip().lines().count() > 1;
    }
}
