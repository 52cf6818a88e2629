package ringmq.migration;

import java.lang.reflect.Field;
import java.lang.reflect.Method;
import java.net.InetAddress;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import ringmq.common.Launcher;

/**
 * Runs Apache's name server and broker in one JVM, on loopback: {@code Servers NAMESRV_CONF BROKER_CONF}.
 *
 * <p>It uses reflection, so that it runs with the jars of 4.9 and of 5.x. The JVM needs
 * {@code --add-opens java.base/java.net=ALL-UNNAMED} and {@code -Djava.net.preferIPv4Stack=true}.
 * With only the broker's file, no name server is started.
 */
public final class Servers {
    private static final long CLEANUP_INTERVAL_MS = 500;

    private Servers() {}

    public static void main(String[] arguments) {
        String brokerFile = arguments[arguments.length - 1];
        Launcher.launch(Path.of(brokerFile).toAbsolutePath().getParent(), () -> {
            listenOnLoopbackOnly();
            if (arguments.length > 1) {
                Class.forName("org.apache.rocketmq.namesrv.NamesrvStartup").getMethod("main", String[].class)
                    .invoke(null, (Object) new String[] {"-c", arguments[0]});
            }
            Class<?> startup = Class.forName("org.apache.rocketmq.broker.BrokerStartup");
            Object broker = startup.getMethod("createBrokerController", String[].class)
                .invoke(null, (Object) new String[] {"-c", brokerFile});
            Object store = broker.getClass().getMethod("getMessageStore").invoke(broker);
            bindDledgerToLoopback(field(store, "commitLog"));
            startup.getMethod("start", broker.getClass()).invoke(null, broker);
            System.out.println("READY");
            deleteExpiredFiles(store);
        });
    }

    /** The HA port, and every port of 4.9, has no setting for its address. This redefines the JVM's wildcard. */
    private static void listenOnLoopbackOnly() throws ReflectiveOperationException {
        Field impl = InetAddress.class.getDeclaredField("impl");
        impl.setAccessible(true);
        Field wildcard = impl.get(null).getClass().getDeclaredField("anyLocalAddress");
        wildcard.setAccessible(true);
        wildcard.set(impl.get(null), InetAddress.getLoopbackAddress());
    }

    /** DLedger's server has a configuration of its own, which no key reaches. */
    private static void bindDledgerToLoopback(Object commitLog) throws ReflectiveOperationException {
        if (commitLog.getClass().getSimpleName().equals("DLedgerCommitLog")) {
            Object service = field(field(commitLog, "dLedgerServer"), "dLedgerRpcService");
            Object config = field(field(service, "remotingServer"), "nettyServerConfig");
            config.getClass().getMethod("setBindAddress", String.class).invoke(config, "127.0.0.1");
        }
    }

    private static Object field(Object owner, String name) throws ReflectiveOperationException {
        for (Class<?> type = owner.getClass(); type != null; type = type.getSuperclass()) {
            for (Field field : type.getDeclaredFields()) {
                if (field.getName().equals(name)) {
                    field.setAccessible(true);
                    return field.get(owner);
                }
            }
        }
        throw new NoSuchFieldException(name + " in " + owner.getClass());
    }

    /** Apache first runs its cleanup a minute after the start. This runs it from the start, and more often. */
    private static void deleteExpiredFiles(Object store) throws ReflectiveOperationException, InterruptedException {
        boolean isVersion4 = Arrays.stream(store.getClass().getMethods())
            .noneMatch(method -> method.getName().equals("getQueueStore"));
        List<Object> services = List.of(field(store, "cleanCommitLogService"),
            field(isVersion4 ? store : field(store, "consumeQueueStore"), "cleanConsumeQueueService"));
        while (true) {
            Thread.sleep(CLEANUP_INTERVAL_MS);
            for (Object service : services) {
                Method run = service.getClass().getMethod("run");
                run.setAccessible(true);
                run.invoke(service);
            }
        }
    }
}
