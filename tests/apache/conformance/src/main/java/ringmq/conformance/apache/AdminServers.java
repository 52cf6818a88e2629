package ringmq.conformance.apache;

import java.nio.file.Files;
import java.nio.file.Path;
import org.apache.rocketmq.broker.BrokerStartup;
import org.apache.rocketmq.namesrv.NamesrvController;
import org.apache.rocketmq.namesrv.NamesrvStartup;
import ringmq.common.Launcher;

/**
 * Runs Apache's name server with its controller, and several brokers, in one JVM. The controller and replication listen
 * on all interfaces, so the JVM needs a network namespace.
 *
 * <p>Arguments: an empty directory, the configuration file of the name server, and those of the brokers.
 */
public final class AdminServers {
    private AdminServers() {}

    public static void main(String[] arguments) {
        Path home = Path.of(arguments[0]);
        Launcher.launch(home, () -> {
            NamesrvController nameServer = NamesrvStartup.main0(new String[] {"-c", arguments[1]});
            NamesrvStartup.controllerManagerMain();
            for (int i = 2; i < arguments.length; i++) {
                String settings = Servers.resource("apache-broker.conf")
                    + Servers.resource("mqadmin/apache-broker.conf") + Files.readString(Path.of(arguments[i]));
                String[] options = {"-c", Servers.write(home, "broker-" + i + ".conf", settings)};
                Servers.awaitRegistration(BrokerStartup.start(BrokerStartup.createBrokerController(options)),
                    nameServer);
            }
        });
        System.out.println("READY");
    }
}
