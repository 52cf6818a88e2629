package ringmq.conformance.mqadmin;

import java.util.List;
import java.util.Map;
import java.util.Objects;
import org.apache.commons.cli.Option;
import org.yaml.snakeyaml.Yaml;

/** The contents of {@code mqadmin/samples.yaml}, which describes the format. */
public final class Samples {
    /** The values of one kind of option. */
    public static final class Kind {
        public List<String> usual;
        public List<String> odd = List.of();
        public boolean mayBeEmpty = true;
    }

    /** The samples of one subcommand. */
    public static final class Command {
        public List<String> lines;
        public Map<String, String> options = Map.of();
        public String before;
        public String compare = "";
        public boolean isUnsupported;
        public boolean isEndless;
    }

    public List<Map<String, String>> zones;
    public Map<String, String> files;
    public Map<String, Kind> kinds;
    public Map<String, String> options;
    public Map<String, Command> commands;

    static Samples load() {
        return new Yaml().loadAs(Samples.class.getResourceAsStream("/mqadmin/samples.yaml"), Samples.class);
    }

    Command command(String name) {
        return Objects.requireNonNull(commands.get(name), () -> "samples.yaml: add the command " + name);
    }

    Kind kind(String command, Option option) {
        String name = option.getLongOpt().trim();
        String kind = command(command).options.getOrDefault(name, options.get(name));
        return Objects.requireNonNull(kinds.get(kind), () -> "samples.yaml: add values for " + command + " --" + name);
    }
}
