package ringmq.conformance.mqadmin;

import java.util.ArrayList;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.apache.commons.cli.Option;
import org.apache.commons.cli.Options;
import ringmq.conformance.Dice;

/**
 * Generates the command lines of one subcommand from Apache's table of its options. Every seed has the lines that vary
 * one option of a sample. The seed decides the lines that combine options and spellings.
 */
final class Lines {
    /** The forms in which commons-cli reads an option. */
    private enum Spelling { SHORT, LONG, LONG_EQUALS, ONE_DASH, ATTACHED, SHORT_EQUALS, PREFIX }

    private static final int COMBINATIONS = 4;
    private static final List<String> NAME_SERVERS = List.of("{namesrv}", "{namesrv};", "{namesrv};{namesrv}");

    private final String command;
    private final Options table;
    private final Samples samples;
    private final Dice dice;
    private final List<Option> options;
    /** The sample lines. The value of a switch is null. */
    private final List<Map<Option, String>> bases;
    private final Map<List<Object>, Line> lines = new LinkedHashMap<>();

    Lines(String command, Options table, Samples samples, Dice dice) {
        this.command = command;
        this.table = table;
        this.samples = samples;
        this.dice = dice;
        options = table.getOptions().stream().filter(option -> !List.of("-h", "-n").contains(name(option))).toList();
        bases = samples.command(command).lines.stream().map(this::parse).toList();
    }

    List<Line> generate() {
        bases.forEach(base -> add(base, null));
        if (!samples.command(command).isUnsupported) {
            options.forEach(this::varyValue);
            bases.forEach(this::varyPresence);
            varyHabits(bases.get(0));
            for (int i = 0; i < COMBINATIONS; i++) {
                combine();
            }
        }
        return List.copyOf(lines.values());
    }

    private Map<Option, String> parse(String line) {
        Map<Option, String> given = new LinkedHashMap<>();
        var words = List.of(line.isEmpty() ? new String[0] : line.split(" ")).iterator();
        while (words.hasNext()) {
            Option option = table.getOption(words.next());
            given.put(option, option.hasArg() ? words.next() : null);
        }
        return given;
    }

    private void varyValue(Option option) {
        Map<Option, String> base =
            bases.stream().filter(line -> line.containsKey(option)).findFirst().orElse(bases.get(0));
        if (!option.hasArg()) {
            add(with(base, option, null), option);
            return;
        }
        Samples.Kind kind = samples.kind(command, option);
        add(with(base, option, base.getOrDefault(option, kind.usual.get(0))), option);
        kind.usual.forEach(value -> add(with(base, option, value), null));
        kind.odd.forEach(value -> add(with(base, option, value), null));
        if (kind.mayBeEmpty) {
            add(with(base, option, ""), null);
        }
        if (kind.usual.contains("{date}")) {
            Map<Option, String> dated = with(base, option, "{date}");
            samples.zones.forEach(zone -> add(dated, zone.toString(), words(dated, null), zone, false));
        }
    }

    private void varyPresence(Map<Option, String> base) {
        for (Option option : base.keySet()) {
            Map<Option, String> fewer = new LinkedHashMap<>(base);
            fewer.remove(option);
            // Without a path, both tools would write outside the test's directory.
            if (!option.isRequired() && (!option.hasArg() || samples.kind(command, option).mayBeEmpty)) {
                add(fewer, null);
            }
        }
    }

    /** Applies the habits of scripts to the first sample. */
    private void varyHabits(Map<Option, String> base) {
        for (Map<Option, String> other : bases) {
            Map<Option, String> both = new LinkedHashMap<>(base);
            other.forEach(both::putIfAbsent);
            add(both, null);
        }
        List<String> repeated = words(base, null);
        base.keySet().forEach(option ->
            repeated.addAll(spell(option, usual(option, values -> values.get(values.size() - 1)), Spelling.SHORT)));
        add(base, "repeat", repeated, Map.of(), false);
        add(base, "extra word", Stream.concat(words(base, null).stream(), Stream.of("extra")).toList(), Map.of(),
            false);
        Map<Option, String> padded = new LinkedHashMap<>(base);
        padded.replaceAll((option, value) -> value == null ? null : " " + value + " ");
        add(base, "values between spaces", words(padded, null), Map.of(), false);
    }

    /** Adds options with usual values to a sample, in any order and spelling, with one more habit of scripts. */
    private void combine() {
        Map<Option, String> given = new LinkedHashMap<>(dice.pick(bases));
        for (Option option : options) {
            if (bases.stream().noneMatch(base -> base.containsKey(option)) && dice.oneIn(3)) {
                given.put(option, usual(option, dice::pick));
            }
        }
        List<List<String>> parts = new ArrayList<>();
        given.forEach((option, value) -> parts.add(spell(option, value, dice.oneOf(Spelling.values()))));
        Collections.copy(parts, dice.shuffled(parts));
        Consumer<List<String>> insert = part -> parts.add(dice.between(0, parts.size()), part);
        String name = command;
        String habit =
            dice.oneOf("extra word", "repeat", "letter case", "name servers", "end of options", "unknown option");
        switch (habit) {
            case "extra word" -> insert.accept(List.of(dice.oneOf("extra", "true", "topicList", "", "-")));
            case "repeat" ->
                given.keySet().forEach(option -> parts.add(spell(option, usual(option, dice::pick), Spelling.SHORT)));
            case "letter case" -> name = dice.oneOf(name.toUpperCase(Locale.ROOT), name.toLowerCase(Locale.ROOT));
            case "name servers" ->
                insert.accept(spell(table.getOption("n"), dice.pick(NAME_SERVERS), dice.oneOf(Spelling.values())));
            case "end of options" -> parts.add(List.of("--", "-x"));
            default -> insert.accept(List.of("--unknown"));
        }
        List<String> words = new ArrayList<>(List.of(name));
        parts.forEach(words::addAll);
        add(given, habit, words, Map.of(), dice.oneIn(2));
    }

    private String usual(Option option, Function<List<String>, String> choice) {
        return option.hasArg() ? choice.apply(samples.kind(command, option).usual) : null;
    }

    /** Adds a line in which only the option {@code spelledOut} has its long name. A reset runs in both modes. */
    private void add(Map<Option, String> given, Option spelledOut) {
        String variation = spelledOut == null ? "" : "--" + spelledOut.getLongOpt().trim();
        add(given, variation, words(given, spelledOut), Map.of(), false);
        if (spelledOut == null) {
            add(given, variation, words(given, null), Map.of(), true);
        }
    }

    private void add(Map<Option, String> given, String variation, List<String> words, Map<String, String> environment,
        boolean prefersOldMode) {
        boolean isOld = prefersOldMode && samples.command(command).compare.equals("modes");
        String meaning = options.stream().filter(given::containsKey)
            .map(option -> Line.quote(spell(option, given.get(option), Spelling.SHORT)))
            .collect(Collectors.joining(" ")).replace("''", "EMPTY");
        String text = isOld ? (variation.isEmpty() ? "" : variation + ", ") + "old mode" : variation;
        lines.putIfAbsent(List.of(words, environment, isOld),
            new Line(command, meaning, text, words, environment, isOld));
    }

    private List<String> words(Map<Option, String> given, Option spelledOut) {
        List<String> words = new ArrayList<>(List.of(command));
        given.forEach((option, value) ->
            words.addAll(spell(option, value, option == spelledOut ? Spelling.LONG : Spelling.SHORT)));
        return words;
    }

    private static List<String> spell(Option option, String value, Spelling spelling) {
        String longName = option.getLongOpt().trim();
        String name = switch (spelling) {
            case SHORT, ATTACHED, SHORT_EQUALS -> name(option);
            case LONG, LONG_EQUALS -> "--" + longName;
            case ONE_DASH -> "-" + longName;
            case PREFIX -> "--" + (longName.contains(" ") ? longName : longName.substring(0, longName.length() - 1));
        };
        if (value == null) {
            return List.of(name);
        }
        return switch (spelling) {
            case LONG_EQUALS -> List.of(name + "=" + value);
            // commons-cli attaches no value to a short name such as -bn.
            case SHORT_EQUALS, ATTACHED -> name.length() > 2 ? List.of(name, value)
                : List.of(name + (spelling == Spelling.ATTACHED ? "" : "=") + value);
            default -> List.of(name, value);
        };
    }

    private static String name(Option option) {
        return option.getOpt() == null ? "--" + option.getLongOpt() : "-" + option.getOpt();
    }

    private static Map<Option, String> with(Map<Option, String> base, Option option, String value) {
        Map<Option, String> changed = new LinkedHashMap<>(base);
        changed.put(option, value);
        return changed;
    }
}
