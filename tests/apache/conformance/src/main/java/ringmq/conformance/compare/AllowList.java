package ringmq.conformance.compare;

import java.io.InputStream;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.regex.Pattern;
import org.yaml.snakeyaml.Yaml;

/** The intended differences and the known defects, from {@code differences.yaml}, which describes the format. */
public record AllowList(List<Entry> entries) {
    /** One row of the manual, with the patterns of the differences that it explains. */
    public record Entry(boolean intended, String subject, String ringmq, String apache, String reason,
        List<Rule> rules) {}

    /** Regular expressions, each of which must match the whole value. */
    public record Rule(Pattern operation, Pattern field, Pattern apache, Pattern ringmq) {
        boolean matches(String name, Difference difference) {
            return operation.matcher(name).matches() && field.matcher(difference.generalField()).matches()
                && apache.matcher(difference.apache()).matches() && ringmq.matcher(difference.ringmq()).matches();
        }
    }

    /** The differences of the responses. */
    public static AllowList load() {
        return load("intended", "defects");
    }

    /** The differences of mqadmin. It has no known defects. */
    public static AllowList ofMqadmin() {
        return load("mqadmin");
    }

    private static AllowList load(String... names) {
        InputStream file = AllowList.class.getResourceAsStream("/differences.yaml");
        Map<String, List<Map<String, Object>>> sections = new Yaml().load(file);
        List<Entry> entries = new ArrayList<>();
        for (String name : names) {
            sections.get(name).forEach(entry -> entries.add(entry(!name.equals("defects"), entry)));
        }
        return new AllowList(entries);
    }

    /** Returns the entry that explains a difference, or null. */
    public Entry explain(String operation, Difference difference) {
        for (Entry entry : entries) {
            if (entry.rules().stream().anyMatch(rule -> rule.matches(operation, difference))) {
                return entry;
            }
        }
        return null;
    }

    /** The manual's table of intended differences or of known defects; empty if there are none. */
    public String table(boolean intended) {
        StringBuilder rows = new StringBuilder();
        for (Entry entry : entries) {
            if (entry.intended() == intended) {
                List<String> cells = List.of(entry.subject(), entry.ringmq(), entry.apache(), entry.reason());
                rows.append("| ").append(String.join(" | ", cells)).append(" |\n");
            }
        }
        String head = "| Subject | RingMQ | Apache RocketMQ | " + (intended ? "Reason" : "Effect") + " |\n";
        return rows.isEmpty() ? "" : head + "|---|---|---|---|\n" + rows;
    }

    private static Entry entry(boolean intended, Map<?, ?> entry) {
        List<Rule> rules = new ArrayList<>();
        for (Object item : (List<?>) required(entry, "rules")) {
            Map<?, ?> rule = (Map<?, ?>) item;
            rules.add(new Rule(pattern(rule, "operation"), pattern(rule, "field"), pattern(rule, "apache"),
                pattern(rule, "ringmq")));
        }
        return new Entry(intended, text(entry, "subject"), text(entry, "ringmq"), text(entry, "apache"),
            text(entry, intended ? "reason" : "effect"), rules);
    }

    private static Pattern pattern(Map<?, ?> rule, String key) {
        return Pattern.compile(text(rule, key), Pattern.DOTALL);
    }

    private static String text(Map<?, ?> map, String key) {
        return required(map, key).toString();
    }

    private static Object required(Map<?, ?> map, String key) {
        return Objects.requireNonNull(map.get(key), () -> "differences.yaml: add the key " + key + " to " + map);
    }
}
