package ringmq.conformance.mqadmin;

import java.io.ByteArrayOutputStream;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.List;
import java.util.TimeZone;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.apache.commons.cli.CommandLine;
import org.apache.commons.cli.DefaultParser;
import org.apache.commons.cli.Options;
import org.apache.commons.lang3.exception.ExceptionUtils;
import org.apache.rocketmq.common.MQVersion;
import org.apache.rocketmq.common.MixAll;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.srvutil.ServerUtil;
import org.apache.rocketmq.tools.command.MQAdminStartup;
import org.apache.rocketmq.tools.command.SubCommand;

/** Runs Apache's subcommands in this JVM, one at a time, because a new JVM for each would take hours. */
final class ApacheTool extends MQAdminStartup {
    /**
     * Apache's mqadmin exits with 0 after most failures, and reports them only in these words. Two commands print their
     * usage after a success, and updateTopic a stack trace for a first orderConf.
     */
    private static final Pattern PRINTED_FAILURE = Pattern.compile("(?m)^(usage: (?!mqadmin update\\w+List)"
        + "|\\w+\\.[\\w.]+(Exception|Error)\\b(?!.*No config item)|Please |false$"
        + "|.*(must be|does not exist|not exist$|error[,; ]|[ _]failed|[iI]nvalid|miss dump|is empty|not master)).*");
    private static final ThreadGroup THREADS = new ThreadGroup("mqadmin");

    static {
        System.setProperty(RemotingCommand.REMOTING_VERSION_KEY, Integer.toString(MQVersion.CURRENT_VERSION));
        initCommand();
    }

    private ApacheTool() {}

    static List<SubCommand> commands() {
        return List.copyOf(SUB_COMMANDS);
    }

    static Options options(SubCommand command) {
        return command.buildCommandlineOptions(ServerUtil.buildCommandlineOptions(new Options()));
    }

    static Outcome run(List<String> words, String nameServer, TimeZone zone, boolean isEndless)
            throws InterruptedException {
        TimeZone.setDefault(zone);
        ByteArrayOutputStream out = new ByteArrayOutputStream();
        ByteArrayOutputStream errors = new ByteArrayOutputStream();
        PrintStream standardError = System.err;
        System.setOut(new PrintStream(out, true, StandardCharsets.UTF_8));
        System.setErr(new PrintStream(errors, true, StandardCharsets.UTF_8));
        FutureTask<Void> task = new FutureTask<>(() -> execute(words, nameServer));
        Thread thread = new Thread(THREADS, task);
        thread.start();
        long deadline = System.currentTimeMillis() + Outcome.LIMIT_MS;
        while (thread.isAlive() && System.currentTimeMillis() < deadline
            && !(isEndless && hasReported(out.toString(StandardCharsets.UTF_8)))) {
            pause(thread);
        }
        String output = out.toString(StandardCharsets.UTF_8);
        Matcher printed = PRINTED_FAILURE.matcher(errors.toString(StandardCharsets.UTF_8) + "\n" + output);
        String failure = printed.find() ? printed.group() : System.currentTimeMillis() < deadline ? null : "no end";
        try {
            if (task.isDone()) {
                task.get();
            }
        } catch (ExecutionException thrown) {
            Throwable cause = ExceptionUtils.getRootCause(thrown);
            failure = cause.getClass().getSimpleName() + ": " + cause.getMessage();
        }
        // Some commands catch an interrupt.
        while (thread.isAlive()) {
            thread.interrupt();
            pause(thread);
        }
        System.setErr(standardError);
        return new Outcome(failure, output);
    }

    private static boolean hasReported(String output) {
        return Outcome.hasResult(output) || PRINTED_FAILURE.matcher(output).find();
    }

    /** A client that shuts down waits for a thread that polls for 3 s, unless that is interrupted. */
    private static void pause(Thread command) throws InterruptedException {
        command.join(Outcome.POLL_INTERVAL_MS);
        if (Arrays.stream(command.getStackTrace()).noneMatch(frame -> frame.getMethodName().equals("shutdown"))) {
            return;
        }
        Thread[] threads = new Thread[THREADS.activeCount()];
        Arrays.stream(threads, 0, THREADS.enumerate(threads))
            .filter(thread -> thread.getName().equals("NettyEventExecutor")).forEach(Thread::interrupt);
    }

    /** The steps of {@code MQAdminStartup}, which would exit after a usage error. Subcommands keep state in fields. */
    private static Void execute(List<String> words, String nameServer) throws Exception {
        String name = words.get(0);
        SubCommand command = SUB_COMMANDS.stream().filter(known -> known.commandName().equalsIgnoreCase(name))
            .findFirst().orElseThrow().getClass().getConstructor().newInstance();
        Options options = options(command);
        CommandLine line = new DefaultParser().parse(options, words.stream().skip(1).toArray(String[]::new));
        System.setProperty(MixAll.NAMESRV_ADDR_PROPERTY, line.getOptionValue('n', nameServer));
        command.execute(line, options, null);
        return null;
    }
}
