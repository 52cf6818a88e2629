package ringmq.conformance;

import java.util.HashMap;
import java.util.Map;
import org.apache.rocketmq.remoting.protocol.SerializeType;
import ringmq.conformance.remoting.Connection;

/** One episode's connection to one cluster, and its names for values that only this cluster uses. */
public final class Side implements AutoCloseable {
    public final Cluster cluster;
    public final Connection broker;
    private final Map<String, String> aliases = new HashMap<>();

    Side(Cluster cluster, SerializeType serializer) {
        this.cluster = cluster;
        broker = new Connection(cluster.brokerPort(), serializer);
        alias(Cluster.HOST + ":" + cluster.brokerPort(), "<broker>");
        alias(broker.localAddress(), "<client>");
    }

    public boolean isApache() {
        return cluster.isApache();
    }

    /** Names a value, such as an offset message id, so that its later uses can be compared. The first name stays. */
    public void alias(String value, String name) {
        aliases.putIfAbsent(value, name);
    }

    public String normalize(String value) {
        return aliases.getOrDefault(value, value);
    }

    @Override
    public void close() {
        broker.close();
    }
}
