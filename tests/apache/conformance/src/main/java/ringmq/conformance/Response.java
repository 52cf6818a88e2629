package ringmq.conformance;

import ringmq.conformance.compare.Observation;

/** A response over either protocol. */
public interface Response {
    /** The request, for the report. */
    Object request();

    Observation observation();

    /** Whether a proxy gave up waiting for its broker, which takes only seconds on a stalled machine. */
    default boolean timedOut() {
        return false;
    }
}
