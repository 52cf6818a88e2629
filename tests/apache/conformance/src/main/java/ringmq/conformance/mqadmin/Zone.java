package ringmq.conformance.mqadmin;

import java.io.IOException;
import java.io.ObjectInputStream;
import java.io.ObjectOutputStream;
import java.util.Map;
import java.util.TimeZone;

/** The time zone that a new JVM derives from an environment. */
public record Zone(Map<String, String> environment, TimeZone zone) {
    /** The JVM gets {@code JAVA_OPT} as it does from Apache's scripts. */
    static Zone of(Map<String, String> environment) {
        ProcessBuilder builder = new ProcessBuilder("sh", "-c", "exec java -Xint $JAVA_OPT -cp \"$0\" \"$1\"",
            System.getProperty("java.class.path"), Zone.class.getName());
        apply(environment, builder);
        try (ObjectInputStream in = new ObjectInputStream(builder.start().getInputStream())) {
            return new Zone(environment, (TimeZone) in.readObject());
        } catch (IOException | ClassNotFoundException failure) {
            throw new IllegalStateException("no time zone from a JVM with " + environment, failure);
        }
    }

    /** Replaces the inherited environment, which could name a zone, name servers or credentials. */
    static void apply(Map<String, String> environment, ProcessBuilder builder) {
        builder.environment().keySet().removeIf(name -> !name.equals("PATH"));
        builder.environment().putAll(environment);
    }

    public static void main(String[] arguments) throws IOException {
        try (ObjectOutputStream out = new ObjectOutputStream(System.out)) {
            out.writeObject(TimeZone.getDefault());
        }
    }
}
