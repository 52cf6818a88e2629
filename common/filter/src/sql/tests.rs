//! Tests of error messages and positions, limits, and three-valued logic.

use super::{DEPTH_MAX, EXPRESSION_MAX, Sql};
use proptest::prelude::*;

fn parse_error(text: &str) -> String {
    Sql::parse(text).unwrap_err().to_string()
}

#[test]
fn errors_report_the_position_and_the_fix() {
    for (text, message) in [
        (
            "a > > 1",
            "character 5: found >, expected a property, a string, a number or (",
        ),
        ("a = 1 b = 2", "character 7: found b, expected AND, OR or end of input"),
        (
            "名 = 1",
            "character 1: unexpected character '名'; property names consist of letters, digits, _ and $",
        ),
        (
            "b = '名' AND c != 1",
            "character 15: unexpected character '!'; use <> for inequality",
        ),
        (
            "b = \"x\"",
            "character 5: unexpected character '\"'; enclose strings in straight single quotes: 'text'",
        ),
        (
            "b LIKE 'x%'",
            "character 3: found LIKE, expected AND, OR or end of input",
        ),
        (
            "b = 'x",
            "character 5: unterminated string; close it with ', and write a quote inside it as ''",
        ),
        (
            "a = NULL",
            "character 5: cannot compare with NULL; use IS NULL or IS NOT NULL",
        ),
        ("a IN (1)", "character 7: found 1, expected a string such as 'paid'"),
        (
            "a BETWEEN 7 AND 1",
            "character 11: the lower bound is greater than the upper bound",
        ),
        ("a > 'x'", "character 5: only numbers and properties can be ordered"),
        ("1", "character 1: found a value, expected a condition such as a = 1"),
        (
            "",
            "character 1: found end of input, expected a property, a string, a number or (",
        ),
    ] {
        assert_eq!(parse_error(text), format!("SQL92 expression, {message}"), "{text}");
    }
}

#[test]
fn excessive_nesting_is_rejected() {
    let many = 10_000;
    for text in [
        format!("{}a = 1{}", "(".repeat(many), ")".repeat(many)),
        format!("{}a = 1", "NOT ".repeat(many)),
        format!("a = {}1", "- ".repeat(many)),
        format!("a = {}1", "+ ".repeat(many)),
        format!("a{}", " IS NULL".repeat(many / 2)),
        format!("a = 1{}", " = TRUE".repeat(many / 2)),
        format!("a{}", " CONTAINS 'x'".repeat(many / 4)),
        format!("{}a{}", "(".repeat(DEPTH_MAX), " IS NULL)".repeat(DEPTH_MAX)),
    ] {
        let message = parse_error(&text);
        assert!(message.ends_with("nested more than 100 levels deep"), "{message}");
    }
    assert!(parse_error(&" ".repeat(EXPRESSION_MAX + 1)).contains("too long"));
}

#[test]
fn long_lists_and_maximum_nesting_are_accepted() {
    let longest = format!("a = '0'{}", " OR a = '1'".repeat(5_000));
    assert!(Sql::parse(&longest).unwrap().matches(|_name| Some("1")));
    let nested = format!("{}a = 1{}", "(".repeat(DEPTH_MAX), ")".repeat(DEPTH_MAX));
    assert!(Sql::parse(&nested).unwrap().matches(|_name| Some("1")));
}

#[test]
fn nested_ranges_cannot_grow_exponentially() {
    let nested = |levels| {
        format!(
            "{}a BETWEEN 1 AND 2{}",
            "-(".repeat(levels),
            ") BETWEEN 1 AND 2".repeat(levels)
        )
    };
    assert!(Sql::parse(&nested(1)).is_ok());
    assert!(parse_error(&nested(12)).ends_with("nested more than 8 levels deep"));
}

/// A combination of conditions with known values.
#[derive(Clone, Debug)]
enum Logic {
    Known(Option<bool>),
    Not(Box<Logic>),
    And(Box<Logic>, Box<Logic>),
    Or(Box<Logic>, Box<Logic>),
}

impl Logic {
    fn value(&self) -> Option<bool> {
        match self {
            Logic::Known(value) => *value,
            Logic::Not(of) => of.value().map(|truth| !truth),
            Logic::And(left, right) => match (left.value(), right.value()) {
                (Some(false), _) | (_, Some(false)) => Some(false),
                (Some(true), Some(true)) => Some(true),
                _ => None,
            },
            Logic::Or(left, right) => match (left.value(), right.value()) {
                (Some(true), _) | (_, Some(true)) => Some(true),
                (Some(false), Some(false)) => Some(false),
                _ => None,
            },
        }
    }

    /// Formats the expression with only the necessary parentheses.
    fn text(&self, rank: u8) -> String {
        let (own, text) = match self {
            Logic::Known(Some(true)) => (3, "b = 'x'".to_owned()),
            Logic::Known(Some(false)) => (3, "b IN ('y', 'z')".to_owned()),
            Logic::Known(None) => (3, "missing > 1".to_owned()),
            // NOT binds tighter than a comparison.
            Logic::Not(of) => (3, format!("NOT ({})", of.text(0))),
            Logic::And(left, right) => (2, format!("{} and {}", left.text(2), right.text(3))),
            Logic::Or(left, right) => (1, format!("{} OR {}", left.text(1), right.text(2))),
        };
        if own < rank { format!("({text})") } else { text }
    }
}

fn logic() -> impl Strategy<Value = Logic> {
    let known = any::<Option<bool>>().prop_map(Logic::Known);
    known.prop_recursive(6, 40, 2, |inner| {
        let pair = || (inner.clone(), inner.clone());
        prop_oneof![
            inner.clone().prop_map(|of| Logic::Not(Box::new(of))),
            pair().prop_map(|(left, right)| Logic::And(Box::new(left), Box::new(right))),
            pair().prop_map(|(left, right)| Logic::Or(Box::new(left), Box::new(right))),
        ]
    })
}

proptest! {
    #[test]
    fn and_or_not_follow_three_valued_logic(logic in logic()) {
        let text = logic.text(0);
        let sql = Sql::parse(&text).unwrap();
        let found = sql.evaluate(|name| (name == "b").then_some("x"));
        prop_assert_eq!(found, Ok(logic.value()), "{}", text);
    }

    #[test]
    fn any_token_sequence_parses_or_fails_with_a_valid_position(
        words in prop::collection::vec(
            prop::sample::select(vec![
                "a", "b", "1", "2.5", "'x'", "''''", "NULL", "TRUE", "NOT", "AND", "OR", "IS", "IN", "(", ")", ",", "=", "<>", "<", "+",
                "-", "BETWEEN", "CONTAINS", "ENDSWITH", "--", "\n", "/*", "*/", "ü", "'", "9e9",
            ]),
            0..12,
        ),
        value in ".{0,6}",
    ) {
        let text = words.join(" ");
        match Sql::parse(&text) {
            Ok(sql) => drop(sql.evaluate(|_name| Some(&value))),
            Err(parse_error) => prop_assert!((1..=text.chars().count() + 1).contains(&parse_error.at), "{}: {}", text, parse_error),
        }
    }
}
