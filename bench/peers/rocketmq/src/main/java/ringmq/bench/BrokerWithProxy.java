package ringmq.bench;

import io.grpc.netty.shaded.io.grpc.netty.NettyServerBuilder;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.util.Arrays;
import java.util.concurrent.Executors;
import org.apache.rocketmq.broker.BrokerController;
import org.apache.rocketmq.broker.BrokerStartup;
import org.apache.rocketmq.proxy.config.Configuration;
import org.apache.rocketmq.proxy.config.ConfigurationManager;
import org.apache.rocketmq.proxy.config.ProxyConfig;
import org.apache.rocketmq.proxy.grpc.interceptor.ContextInterceptor;
import org.apache.rocketmq.proxy.grpc.interceptor.GlobalExceptionInterceptor;
import org.apache.rocketmq.proxy.grpc.interceptor.HeaderInterceptor;
import org.apache.rocketmq.proxy.grpc.v2.GrpcMessagingApplication;
import org.apache.rocketmq.proxy.processor.DefaultMessagingProcessor;

/**
 * Runs Apache's broker with its proxy in local mode. Apache's own launcher would open the proxy, which has no
 * authentication here, on every interface.
 *
 * <p>Arguments: the proxy's configuration file, followed by the broker's arguments.
 */
public final class BrokerWithProxy {
    private BrokerWithProxy() {}

    public static void main(String[] arguments) {
        try {
            start(arguments[0], Arrays.copyOfRange(arguments, 1, arguments.length));
            System.out.println("boot success");
        } catch (Exception error) {
            error.printStackTrace();
            // The broker's threads would keep the process alive.
            Runtime.getRuntime().halt(1);
        }
    }

    private static void start(String proxyFile, String[] brokerArguments) throws Exception {
        System.setProperty(Configuration.CONFIG_PATH_PROPERTY, proxyFile);
        ConfigurationManager.initEnv();
        ConfigurationManager.initConfig();
        ProxyConfig config = ConfigurationManager.getProxyConfig();

        BrokerController broker = BrokerStartup.createBrokerController(brokerArguments);
        DefaultMessagingProcessor processor = DefaultMessagingProcessor.createForLocalMode(broker);
        GrpcMessagingApplication application = GrpcMessagingApplication.create(processor);
        broker.start();
        processor.start();
        application.start();
        NettyServerBuilder.forAddress(new InetSocketAddress(InetAddress.getLoopbackAddress(), config.getGrpcServerPort()))
            .executor(Executors.newFixedThreadPool(config.getGrpcThreadPoolNums()))
            .maxInboundMessageSize(config.getGrpcMaxInboundMessageSize())
            .addService(application)
            .intercept(new GlobalExceptionInterceptor())
            .intercept(new ContextInterceptor())
            .intercept(new HeaderInterceptor())
            .build()
            .start();
    }
}
