package ringmq.conformance;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import ringmq.conformance.compare.AllowList;

/** Checks the tables that a page of the manual takes from the allow-list. With {@code --update}, rewrites them. */
public final class Manual {
    private static final String END = "<!-- end of the generated table -->";

    private Manual() {}

    public static void main(String[] arguments) throws IOException {
        Path page = Path.of(arguments[0]);
        AllowList allowList = AllowList.load();
        String text = Files.readString(page);
        String expected = fill(fill(text, "intended", allowList.table(true)), "defects", allowList.table(false));
        expected = fill(expected, "mqadmin", AllowList.ofMqadmin().table(true));
        if (arguments.length > 1 && arguments[1].equals("--update")) {
            Files.writeString(page, expected);
        } else if (!text.equals(expected)) {
            System.out.println(page + " is out of date; fix: cargo xtask conformance --update-manual");
            System.exit(1);
        }
    }

    private static String fill(String text, String section, String table) {
        String marker = "<!-- generated from `" + section + "` in differences.yaml -->\n";
        int start = text.indexOf(marker);
        int end = text.indexOf(END, start);
        if (start < 0 || end < 0) {
            throw new IllegalArgumentException("the page needs the lines " + marker + END);
        }
        return text.substring(0, start) + marker + "\n" + table + "\n" + text.substring(end);
    }
}
