package ringmq.conformance.mqadmin;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;

/** Runs RingMQ's mqadmin as a process, in a directory of its own. */
record RingmqTool(Path program, Path directory) {
    Outcome run(List<String> words, String nameServer, Map<String, String> environment, boolean isEndless)
            throws IOException, InterruptedException {
        List<String> command = new ArrayList<>(words);
        command.add(0, program.toString());
        Path out = directory.resolve("stdout");
        Path errors = directory.resolve("stderr");
        ProcessBuilder builder = new ProcessBuilder(command).directory(directory.toFile()).redirectOutput(out.toFile())
            .redirectError(errors.toFile());
        Zone.apply(environment, builder);
        builder.environment().putAll(Map.of("NAMESRV_ADDR", nameServer, "HOME", directory.toString()));
        Process process = builder.start();
        try {
            long deadline = System.currentTimeMillis() + Outcome.LIMIT_MS;
            while (!process.waitFor(Outcome.POLL_INTERVAL_MS, TimeUnit.MILLISECONDS)) {
                if (isEndless && Outcome.hasResult(read(out))) {
                    return new Outcome(null, read(out));
                }
                if (System.currentTimeMillis() > deadline) {
                    return new Outcome("no end", read(out));
                }
            }
        } finally {
            process.destroyForcibly().waitFor();
        }
        String cause = read(errors).replaceAll("(?m)^warning: .*\n", "");
        return new Outcome(process.exitValue() == 0 ? null : "exit " + process.exitValue() + ", " + cause, read(out));
    }

    private static String read(Path file) throws IOException {
        return new String(Files.readAllBytes(file), StandardCharsets.UTF_8);
    }
}
