package ringmq.conformance;

import io.grpc.ManagedChannel;
import io.grpc.netty.shaded.io.grpc.netty.NettyChannelBuilder;
import java.net.InetSocketAddress;

/** The ports of a name server, a broker and a proxy on loopback, and the gRPC channel that all episodes share. */
public record Cluster(boolean isApache, int namesrvPort, int brokerPort, int grpcPort, ManagedChannel channel) {
    public static final String HOST = "127.0.0.1";
    public static final String BROKER_NAME = "broker-a";

    /** Takes the three ports, separated by commas. */
    static Cluster parse(boolean isApache, String list) {
        String[] ports = list.split(",");
        int grpcPort = Integer.parseInt(ports[2]);
        ManagedChannel channel =
            NettyChannelBuilder.forAddress(new InetSocketAddress(HOST, grpcPort)).usePlaintext().build();
        return new Cluster(isApache, Integer.parseInt(ports[0]), Integer.parseInt(ports[1]), grpcPort, channel);
    }
}
