package ringmq.common;

import java.nio.file.Path;

/** Prepares this JVM for Apache's servers. It refers to none of their classes, so it also works with 4.9. */
public final class Launcher {
    /** Starts servers, and may keep running beside them. */
    public interface Startup {
        void run() throws Exception;
    }

    private Launcher() {}

    /** The servers keep their files in {@code home} and offer no TLS. They log only with {@code -Dlog=LOGBACK_FILE}. */
    public static void launch(Path home, Startup startup) {
        System.setProperty("user.home", home.toString());
        System.setProperty("rocketmq.home.dir", home.toString());
        System.setProperty("rmq.logback.configurationFile", System.getProperty("log", "silent.logback.xml"));
        System.setProperty("tls.server.mode", "disabled");
        try {
            startup.run();
        } catch (Exception failure) {
            // The threads of the servers that did start would keep the JVM running.
            failure.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
    }
}
