package ringmq.conformance.mqadmin;

import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;

/**
 * One generated command line, with placeholders such as {@code {topic}}.
 *
 * @param meaning the options in their short form, whatever the spelling of the words; an empty value is {@code EMPTY}
 * @param variation what is special about the line, in words
 * @param isOldResetMode whether the brokers run with {@code useServerSideResetOffset=false}
 */
record Line(String command, String meaning, String variation, List<String> words, Map<String, String> environment,
    boolean isOldResetMode) {

    /** The text that the rules of {@code differences.yaml} match. */
    String operation() {
        return command + ": " + meaning + (variation.isEmpty() ? "" : " (" + variation + ")");
    }

    static String quote(List<String> words) {
        return words.stream().map(word -> word.matches("[-\\w{}.,:/=+#%@]+") ? word : "'" + word + "'")
            .collect(Collectors.joining(" "));
    }
}
