package ringmq.conformance.mqadmin;

import java.io.PrintStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TimeZone;
import java.util.TreeMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.regex.MatchResult;
import java.util.regex.Pattern;
import org.apache.rocketmq.common.message.MessageClientIDSetter;
import org.apache.rocketmq.common.topic.TopicValidator;
import org.apache.rocketmq.tools.command.SubCommand;
import ringmq.conformance.Dice;
import ringmq.conformance.Pair;
import ringmq.conformance.compare.AllowList;
import ringmq.conformance.compare.Observation;
import ringmq.conformance.compare.Report;

/**
 * Runs generated command lines with each product's mqadmin on its own servers, and exits with 0 if every difference in
 * their success and effects is explained.
 *
 * <p>Arguments: the ports of Apache's {@link Site} and of RingMQ's, the path of mqadmin, the seed, and a regular
 * expression for the subcommands to run. Files go to the working directory.
 */
public final class Main {
    private interface Step<T> {
        T run(Site site) throws Exception;
    }

    /** Routes and the requests to a client follow a response. Only a difference waits this long. */
    private static final long SETTLE_MS = 5000;
    private static final Pattern BODY = Pattern.compile("body-\\w+");

    private final PrintStream out = System.out;
    private final Samples samples = Samples.load();
    private final AllowList allowList = AllowList.ofMqadmin();
    private final Report report = new Report(allowList, out);
    private final ExecutorService executor = Executors.newSingleThreadExecutor();
    private final Map<Map<String, String>, Zone> zones = new HashMap<>();
    /** The names of the stored messages, by their unique IDs. */
    private final Map<String, String> messages = new HashMap<>();
    private final Pair<Site> sites;
    private final RingmqTool ringmq;
    private final long seed;

    private Main(String[] arguments) throws Exception {
        Path apacheFiles = Files.createDirectories(Path.of("apache-files")).toAbsolutePath();
        Path ringmqFiles = Files.createDirectories(Path.of("ringmq-files")).toAbsolutePath();
        sites = new Pair<>(new Site(arguments[0], apacheFiles, samples.files),
            new Site(arguments[1], ringmqFiles, samples.files));
        ringmq = new RingmqTool(Path.of(arguments[2]), ringmqFiles);
        seed = Long.parseUnsignedLong(arguments[3]);
    }

    public static void main(String[] arguments) {
        System.setProperty("rmq.logback.configurationFile", "silent.logback.xml");
        boolean passed = false;
        try {
            passed = new Main(arguments).run(arguments[4]);
        } catch (Exception | Error failure) {
            failure.printStackTrace();
        }
        Runtime.getRuntime().halt(passed ? 0 : 1);
    }

    private boolean run(String selected) throws Exception {
        Map<String, List<Line>> commands = new TreeMap<>(Comparator
            // Apache's monitor cannot be stopped, so it runs last.
            .comparing((String name) -> name.equals("startMonitoring")).thenComparing(name -> name));
        for (SubCommand command : ApacheTool.commands()) {
            String name = command.commandName();
            commands.put(name,
                new Lines(name, ApacheTool.options(command), samples, new Dice(seed, name.hashCode())).generate());
        }
        boolean isComplete = !commands.keySet().removeIf(name -> !name.matches(selected));
        storeMessages();
        for (Map.Entry<String, List<Line>> command : commands.entrySet()) {
            try {
                compareAll(samples.command(command.getKey()), command.getValue());
            } catch (ExecutionException | RuntimeException failure) {
                report.abort(place(command.getKey(), 0), failure);
            }
        }
        report.printSummary();
        List<String> failed = new ArrayList<>(report.neverSucceeded());
        failed.removeIf(name -> samples.command(name).isUnsupported);
        return report.isClean() & report.expectNone("these commands never succeeded", failed)
            & (!isComplete || report.expectNone("remove these unused entries from differences.yaml",
                report.unusedEntries()));
    }

    /**
     * {@code {mark}} is a whole second between the first two rounds of messages, and {@code {later}} follows the
     * second.
     */
    private void storeMessages() throws Exception {
        onBoth(site -> {
            site.furnish();
            return null;
        });
        for (String mark : List.of("mark", "later", "end")) {
            for (int number = 0; number < 2 * 2 * Site.QUEUES; number++) {
                String name = mark + number;
                store(number / 4, Site.ORDERS, number / 2 % 2, name, number % 2 == 0 ? "red" : "green", "body-" + name);
            }
            long second = System.currentTimeMillis() / 1000 * 1000 + 1000;
            Site.await("the next second", () -> System.currentTimeMillis() > second);
            onBoth(site -> site.values.put(mark, Long.toString(second)));
        }
        store(0, Site.PARCELS, 0, "parcel", "red", "body-parcel");
        String id = sites.apache().values.get("id");
        String trace =
            String.join("\1", "Pub", "1700000000000", "DefaultRegion", "Senders", Site.PARCELS, id, "red", "parcel",
            "127.0.0.1:1", "11", "1", "0", "0", "true") + "\2";
        store(0, TopicValidator.RMQ_SYS_TRACE_TOPIC, 0, id, "red", trace);
    }

    private void store(int broker, String topic, int queue, String name, String tag, String body) throws Exception {
        String id = MessageClientIDSetter.createUniqID();
        messages.put(id, name);
        onBoth(site -> {
            site.store(site.masters.get(broker), topic, queue, name, id, tag, body);
            return null;
        });
    }

    private void compareAll(Samples.Command command, List<Line> lines) throws Exception {
        boolean needsReplicas = command.lines.get(0).contains("{replicas}");
        Boolean preparedMode = null;
        int step = 0;
        for (Line line : lines.stream().sorted(Comparator.comparing(Line::isOldResetMode)).toList()) {
            Zone zone = zones.computeIfAbsent(line.environment(), Zone::of);
            if (preparedMode == null || preparedMode != line.isOldResetMode()) {
                onBoth(site -> {
                    site.renew(line.isOldResetMode(), needsReplicas);
                    if (command.before != null) {
                        execute(site, List.of(command.before.split(" ")), zone, false);
                        site.accept();
                    }
                    return null;
                });
            }
            preparedMode = compare(command, line, zone, ++step) ? null : line.isOldResetMode();
        }
    }

    /** Returns whether the line has changed the state of either site. */
    private boolean compare(Samples.Command command, Line line, Zone zone, int step) throws Exception {
        boolean isEndless = command.isEndless || command.compare.equals("interval") && line.meaning().contains("-i ");
        Pair<Outcome> outcomes = onBoth(site -> execute(site, line.words(), zone, isEndless));
        boolean agree = (outcomes.apache().failure() == null) == (outcomes.ringmq().failure() == null);
        long deadline = System.currentTimeMillis() + SETTLE_MS;
        while (true) {
            Pair<Map<String, String>> changes = onBoth(Site::changes);
            Observation theirs = observe(command, line, outcomes.apache(), changes.apache(), agree);
            Observation ours = observe(command, line, outcomes.ringmq(), changes.ringmq(), agree);
            boolean isSettled = theirs.differences(ours).stream()
                .allMatch(found -> found.isDecisive() || allowList.explain(line.operation(), found) != null);
            if (isSettled || System.currentTimeMillis() > deadline) {
                String words = "mqadmin " + Line.quote(sites.ringmq().resolve(line.words(), zone.zone()));
                report.compare(place(line.command(), step), line.operation(), words, theirs, ours);
                return !changes.apache().isEmpty() || !changes.ringmq().isEmpty();
            }
            Thread.sleep(Outcome.POLL_INTERVAL_MS);
        }
    }

    private Outcome execute(Site site, List<String> words, Zone zone, boolean isEndless) throws Exception {
        TimeZone timeZone = zone.zone();
        String nameServer = site.nameServer.address();
        return site == sites.apache() ? ApacheTool.run(site.resolve(words, timeZone), nameServer, timeZone, isEndless)
            : ringmq.run(site.resolve(words, timeZone), nameServer, zone.environment(), isEndless);
    }

    /** If only one tool has failed, the code also has the cause and any change, so that a rule can name them. */
    private Observation observe(Samples.Command command, Line line, Outcome outcome, Map<String, String> changes,
        boolean agree) {
        boolean succeeded = outcome.failure() == null;
        String cause = succeeded ? null : general(outcome.cause());
        String detail = (changes.isEmpty() ? "" : " with changes") + (succeeded ? "" : ": " + cause);
        Observation observation =
            new Observation((succeeded ? "ok" : "failed") + (agree ? "" : detail), succeeded, cause);
        changes.forEach((field, value) -> observation.put(general(field), general(value)));
        if (!line.meaning().contains("-i 1")) {
            observation.without(State.SENT_QUEUE);
        }
        String output = outcome.output();
        if (succeeded && command.compare.equals("names")) {
            observation.put("names", State.names(output));
        } else if (succeeded && command.compare.matches("messages|bodies")) {
            observation.put(Observation.MESSAGES,
                messages.keySet().stream().filter(output::contains).map(messages::get).sorted().toList());
            if (command.compare.equals("bodies")) {
                observation.put("bodies", BODY.matcher(output).results().map(MatchResult::group).count());
            }
        }
        return observation;
    }

    private Report.Place place(String command, int step) {
        return new Report.Place(command, step, "cargo xtask conformance --mqadmin=" + command + " --seed " + seed);
    }

    private static String general(String text) {
        return Site.SUFFIX.matcher(text).replaceAll("");
    }

    private <T> Pair<T> onBoth(Step<T> step) throws Exception {
        Future<T> ours = executor.submit(() -> step.run(sites.ringmq()));
        try {
            return new Pair<>(step.run(sites.apache()), ours.get());
        } finally {
            // After a failure on Apache's side, the next step must not share a connection with this one.
            executor.submit(() -> {}).get();
        }
    }
}
