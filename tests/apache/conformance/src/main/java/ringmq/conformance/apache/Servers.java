package ringmq.conformance.apache;

import io.grpc.netty.shaded.io.grpc.netty.NettyServerBuilder;
import java.io.IOException;
import java.io.InputStream;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import org.apache.rocketmq.broker.BrokerController;
import org.apache.rocketmq.broker.BrokerStartup;
import org.apache.rocketmq.namesrv.NamesrvController;
import org.apache.rocketmq.namesrv.NamesrvStartup;
import org.apache.rocketmq.proxy.config.Configuration;
import org.apache.rocketmq.proxy.config.ConfigurationManager;
import org.apache.rocketmq.proxy.config.ProxyConfig;
import org.apache.rocketmq.proxy.grpc.interceptor.ContextInterceptor;
import org.apache.rocketmq.proxy.grpc.interceptor.GlobalExceptionInterceptor;
import org.apache.rocketmq.proxy.grpc.interceptor.HeaderInterceptor;
import org.apache.rocketmq.proxy.grpc.v2.GrpcMessagingApplication;
import org.apache.rocketmq.proxy.processor.DefaultMessagingProcessor;
import ringmq.common.Launcher;
import ringmq.conformance.Cluster;

/**
 * Runs Apache's name server, broker and proxy in one JVM, on loopback.
 *
 * <p>Arguments: an empty directory, and the ports of the name server, the broker and the proxy.
 */
public final class Servers {
    private static final String LOOPBACK = "127.0.0.1";
    private static final long HOUR_MS = 3_600_000;
    private static final long POLL_INTERVAL_MS = 100;

    private Servers() {}

    public static void main(String[] arguments) {
        Path home = Path.of(arguments[0]);
        String namesrv = LOOPBACK + ":" + arguments[1];
        System.setProperty("rocketmq.namesrv.addr", namesrv);
        Launcher.launch(home, () -> {
            String names = "bindAddress=" + LOOPBACK + "\nlistenPort=" + arguments[1];
            NamesrvController nameServer =
                NamesrvStartup.main0(new String[] {"-c", write(home, "namesrv.conf", names)});
            String broker = resource("broker.conf") + resource("apache-broker.conf") + "listenPort=" + arguments[2]
                + "\nmetricsPromExporterPort=" + (Integer.parseInt(arguments[2]) + Cluster.METRICS_PORT_DISTANCE);
            String[] options = {"-n", namesrv, "-c", write(home, "broker.conf", broker)};
            awaitRegistration(BrokerStartup.start(BrokerStartup.createBrokerController(options)), nameServer);
            startProxy(write(home, "proxy.json", resource("proxy.json")), Integer.parseInt(arguments[3]));
        });
        System.out.println("READY");
    }

    /**
     * The proxy fails to start without the cluster's route. The broker skips its first registration if its background
     * scan has not yet reached the name server, and repeats it only after ten seconds.
     */
    static void awaitRegistration(BrokerController broker, NamesrvController nameServer)
            throws InterruptedException {
        String cluster = broker.getBrokerConfig().getBrokerClusterName();
        while (nameServer.getRouteInfoManager().pickupTopicRouteData(cluster) == null) {
            Thread.sleep(POLL_INTERVAL_MS);
            broker.registerBrokerAll(true, false, true);
        }
    }

    /** Assembles the proxy in cluster mode. Apache's own launcher listens on every interface. */
    private static void startProxy(String file, int port) throws Exception {
        System.setProperty(Configuration.CONFIG_PATH_PROPERTY, file);
        ConfigurationManager.initEnv();
        ConfigurationManager.initConfig();
        ProxyConfig config = ConfigurationManager.getProxyConfig();
        config.setGrpcServerPort(port);
        config.setLocalServeAddr(LOOPBACK);
        config.setRocketmqMQClientNum(1);
        config.setEnablePrintJstack(false);
        // Brokers learn of a transactional producer from the next heartbeat.
        config.setTransactionHeartbeatPeriodSecond(1);
        // Nothing may expire between the steps of an episode on a slow machine.
        config.setTransactionDataExpireMillis(HOUR_MS);
        config.setChannelExpiredTimeout(HOUR_MS);

        DefaultMessagingProcessor processor = DefaultMessagingProcessor.createForClusterMode();
        GrpcMessagingApplication application = GrpcMessagingApplication.create(processor);
        processor.start();
        application.start();
        NettyServerBuilder.forAddress(new InetSocketAddress(LOOPBACK, port))
            .maxInboundMessageSize(config.getGrpcMaxInboundMessageSize())
            .addService(application)
            .intercept(new GlobalExceptionInterceptor())
            .intercept(new ContextInterceptor())
            .intercept(new HeaderInterceptor())
            .build()
            .start();
    }

    static String resource(String name) throws IOException {
        try (InputStream in = Servers.class.getResourceAsStream("/" + name)) {
            return new String(in.readAllBytes(), StandardCharsets.UTF_8);
        }
    }

    static String write(Path home, String name, String text) throws IOException {
        return Files.writeString(home.resolve(name), text).toString();
    }
}
