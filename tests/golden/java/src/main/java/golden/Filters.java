package golden;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.rocketmq.filter.expression.BooleanExpression;
import org.apache.rocketmq.filter.expression.EvaluationContext;
import org.apache.rocketmq.filter.expression.MQFilterException;
import org.apache.rocketmq.filter.parser.SelectorParser;
import org.apache.rocketmq.remoting.protocol.RemotingSerializable;

/** The results of Apache's SQL92 evaluator for many expressions and a few messages. */
final class Filters {
    private static final String[] VALUES = {
        "a", "b", "1", "3000000000", "1.5", "'x'", "'7'", "TRUE", "NULL", "-a", "-1", "(b = 'x')", "(b > 1)",
    };
    private static final String[] OPERATORS = {"=", "<>", ">", ">=", "<", "<="};
    private static final String[] WORDS = {"CONTAINS", "STARTSWITH", "ENDSWITH", "NOT CONTAINS", "NOT STARTSWITH", "NOT ENDSWITH"};
    private static final String[] OTHERS = {
        "", " ", "a", "NOT a", "TRUE", "FALSE", "NULL", "1", "'x'", "NOT 1", "NOT NOT TRUE", "TRUE AND a", "a OR TRUE", "a AND b",
        "a = 1 AND b = 'x'", "a = 1 OR b = 'x' AND b = 'y'", "(a = 1 OR b = 'x') AND b = 'y'", "NOT a = 1", "NOT (a = 1)",
        "NOT a IS NULL", "NOT (a IS NULL)", "a > 1 OR b = 'x'", "b = 'x' OR a > 1", "a > 1 AND b = 'x'", "b = 'x' AND a > 1",
        "a > 1 OR b > 1", "a = 7 OR NULL = 1", "TRUE OR NULL", "NULL OR TRUE", "FALSE AND NULL", "NULL AND FALSE", "NULL AND TRUE", "NOT NULL",
        "a IS NULL", "a IS NOT NULL", "1 IS NULL", "NULL IS NULL", "TRUE IS NOT NULL", "-a IS NULL", "a IS NULL IS NULL", "(a = 1) IS NULL",
        "a IS TRUE", "a BETWEEN 1 AND 7", "a BETWEEN 7 AND 1", "a BETWEEN 7 AND 7", "a BETWEEN 1.5 AND 7", "a BETWEEN 1 AND 7.5",
        "a BETWEEN -1 AND 7", "a BETWEEN 7 AND -1", "a BETWEEN b AND 9", "a BETWEEN 1 AND b", "a BETWEEN 'x' AND 'y'", "a BETWEEN NULL AND 1",
        "a BETWEEN TRUE AND 1", "a BETWEEN 1 AND 3000000000", "a NOT BETWEEN 1 AND 6", "a NOT BETWEEN 6 AND 1", "a NOT BETWEEN NULL AND 1",
        "a NOT BETWEEN 'x' AND 'y'", "NOT a BETWEEN 1 AND 7", "5 BETWEEN 1 AND a", "a BETWEEN 1 AND 7 AND b = 'x'",
        "b IN ('x')", "b IN ('x', 'y')", "b IN ('p','q','r','s','t','x')", "b IN ()", "b IN (1)", "b IN ('1', 2)", "b NOT IN ('x', 'y')",
        "b NOT IN ('p','q','r','s','t','x')", "(b) IN ('x')", "1 IN ('1')", "'x' IN ('x')", "-b IN ('x')", "b IN ('it''s')", "NOT b IN ('x')",
        "b IN ('x') = TRUE", "b NOT IN ('x') IS NULL", "b in ('x') or a not between 1 and 3",
        "b = 'it''s'", "b = ''", "b = ''''", "b = 'a''''b'", "b = 'line\nbreak'", "b = 'x", "b = x'", "b = \"x\"", "b = 'X'", "B = 'x'",
        "b CONTAINS 'x' CONTAINS 'x'", "b CONTAINS b", "b CONTAINS 1", "NOT b CONTAINS 'x'", "NOT (b CONTAINS 'q')", "b CONTAINS 'x' = TRUE",
        "'text' CONTAINS 'ex'", "1 CONTAINS '1'", "b CONTAINS '\u4e2d'", "b STARTSWITH '\u4e2d'", "b ENDSWITH '\u6587'",
        "a > 0.0", "a = 1 b = 2", "a = 007", "a > 1 > 1", "a = 1 = TRUE", "a = 7 = 'true'", "a = b = TRUE", "a <> b <> TRUE", "a = a", "b = b", "a > a", "a >= a",
        "a = 2147483647", "a = 2147483648", "a = -2147483648", "a = 9223372036854775807", "a = 9223372036854775808", "a = -9223372036854775808",
        "a = -9223372036854775807", "a > 7L", "a = 7l", "a = 0", "a = 0L", "a = 0.5", "a = .5", "a = 5.", "a = 7.0", "a = 7e0", "a = 70E-1", "a = 7.e0",
        "a = 1e999", "a > 1e308", "a < 1e-300", "a = 1e", "a = 7d", "a = +7", "a = +-7", "a = --7", "a = - -7", "a > -7", "-a = 7", "-a < 7",
        "-7 < a", "-(7) < a", "+a = 7", "-'7' = 7", "-TRUE = 1", "a = -1.5", "a > -1.5", "-0.5 < a",
        "a == 1", "a != 1", "a =", "= 1", "a 1 2", "AND", "a AND", "OR a", "a AND OR b", "NOT", "(", ")", "()", "(a", "(a = 1", "a = (1)", "a = ((7))",
        "a LIKE 'x'", "a IS", "a IS NOT", "a NOT NULL", "a NOT", "a NOT 1", "a BETWEEN 1", "a BETWEEN 1 OR 2", "a BETWEEN AND 2", "a IN", "a IN 'x'",
        "a IN ('x'", "a IN ('x',)", "a @ 1", "a.b = 1", "a-b = 1", "\u4e2d = 1", "_a = 1", "$a IS NULL", "a$b1 IS NULL", "nothing = 1",
        "a = 7 /* a comment */ AND b = 'x'", "/**/ a = 7", "/* * / ** */ a = 7", "a = 7 -- the rest\n AND b = 'x'", "a = 7 /* open",
        "a=7AND b='x'", "a=7\tAND\r\nb='x'\f", "a>1AND(b='x')", "Between = 1", "true1 IS NULL", "TAGS = 'TagA'", "TAGS IS NOT NULL AND a > 5",
        "(a > 1 AND a < 9) OR (b NOT CONTAINS 'z' AND NOT (a = 3 OR b IN ('q')))", "((((((((((a = 7))))))))))", "a = 7 AND (b = 'x' OR (b = 'y'))",
    };

    private Filters() {
    }

    private static List<Map<String, String>> messages() {
        List<Map<String, String>> messages = new ArrayList<>();
        messages.add(Map.of());
        messages.add(Map.of("a", "7", "b", "x", "TAGS", "TagA"));
        messages.add(Map.of("a", "1", "b", "true"));
        messages.add(Map.of("a", "-7", "b", "7"));
        messages.add(Map.of("a", "word"));
        messages.add(Map.of("b", "it's"));
        messages.add(Map.of("a", "7.0", "b", "7.0"));
        messages.add(Map.of("a", "3000000000", "b", "TRUE"));
        messages.add(Map.of("a", " 7 ", "b", "\u4e2d\u6587"));
        messages.add(Map.of("a", "NaN", "b", "1e1"));
        messages.add(Map.of("a", "+7", "b", "-0.0"));
        messages.add(Map.of("a", "1.5f", "b", "Infinity"));
        return messages;
    }

    /**
     * The messages, then one line per expression, both as JSON. The result is T, F, N (null) or E (exception) for each
     * message, or "refused".
     */
    static List<String> lines() {
        Set<String> expressions = new LinkedHashSet<>();
        for (String left : VALUES) {
            for (String right : VALUES) {
                for (String operator : OPERATORS) {
                    expressions.add(left + " " + operator + " " + right);
                }
            }
            for (String word : WORDS) {
                for (String text : new String[] {"'x'", "'7'", "''"}) {
                    expressions.add(left + " " + word + " " + text);
                }
            }
        }
        expressions.addAll(List.of(OTHERS));
        List<String> lines = new ArrayList<>();
        for (Map<String, String> message : messages()) {
            lines.add("message " + RemotingSerializable.toJson(new java.util.TreeMap<>(message), false));
        }
        for (String expression : expressions) {
            lines.add(results(expression) + " " + RemotingSerializable.toJson(Map.of("sql", expression), false));
        }
        return lines;
    }

    private static String results(String expression) {
        BooleanExpression compiled;
        try {
            compiled = SelectorParser.parse(expression);
        } catch (MQFilterException e) {
            return "refused";
        }
        StringBuilder results = new StringBuilder();
        for (Map<String, String> message : messages()) {
            results.append(result(compiled, message));
        }
        return results.toString();
    }

    private static char result(BooleanExpression compiled, Map<String, String> message) {
        try {
            Object value = compiled.evaluate(new EvaluationContext() {
                @Override
                public Object get(String name) {
                    return message.get(name);
                }

                @Override
                public Map<String, Object> keyValues() {
                    return new LinkedHashMap<>(message);
                }
            });
            return value == null ? 'N' : (Boolean) value ? 'T' : 'F';
        } catch (Exception e) {
            return 'E';
        }
    }
}
