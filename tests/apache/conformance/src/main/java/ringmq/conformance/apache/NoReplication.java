package ringmq.conformance.apache;

import org.apache.rocketmq.store.ha.DefaultHAService;

/** Replaces Apache's replication service, whose port cannot be restricted to loopback. The broker has no slave. */
public final class NoReplication extends DefaultHAService {
    @Override
    public void start() {
        // Listens on no port.
    }
}
