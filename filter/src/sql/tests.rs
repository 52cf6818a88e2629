//! Mistakes and their places, bounds, and the logic of three values.

use super::{DEPTH_MAX, EXPRESSION_MAX, Sql};
use proptest::prelude::*;

fn mistake(text: &str) -> String {
    Sql::parse(text).unwrap_err().to_string()
}

#[test]
fn a_mistake_is_told_with_its_place_and_what_would_be_right() {
    for (text, told) in [
        (
            "a > > 1",
            "character 5: > stands where a property, a text, a number or ( should",
        ),
        ("a = 1 b = 2", "character 7: b stands where AND, OR or the end should"),
        (
            "名 = 1",
            "character 1: '名' has no meaning here; names of properties have letters, digits, _ and $",
        ),
        (
            "b = '名' AND c != 1",
            "character 15: '!' has no meaning here; unequal is <>",
        ),
        (
            "b = \"x\"",
            "character 5: '\"' has no meaning here; texts stand between straight single quotes: 'text'",
        ),
        (
            "b LIKE 'x%'",
            "character 3: LIKE stands where AND, OR or the end should",
        ),
        (
            "b = 'x",
            "character 5: a text that does not end; close it with ', and write a quote inside it as ''",
        ),
        (
            "a = NULL",
            "character 5: nothing equals NULL; write IS NULL or IS NOT NULL",
        ),
        ("a IN (1)", "character 7: 1 stands where a text such as 'paid' should"),
        (
            "a BETWEEN 7 AND 1",
            "character 11: the lower bound lies above the upper one",
        ),
        ("a > 'x'", "character 5: only numbers and properties have an order"),
        (
            "1",
            "character 1: a value stands where a condition should, such as a = 1",
        ),
        (
            "",
            "character 1: the end stands where a property, a text, a number or ( should",
        ),
    ] {
        assert_eq!(mistake(text), format!("SQL92 expression, {told}"), "{text}");
    }
}

#[test]
fn what_is_nested_too_deep_is_refused() {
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
        let told = mistake(&text);
        assert!(told.ends_with("nested more than 100 deep"), "{told}");
    }
    assert!(mistake(&" ".repeat(EXPRESSION_MAX + 1)).contains("too long"));
}

#[test]
fn long_lists_and_what_people_nest_are_taken() {
    let longest = format!("a = '0'{}", " OR a = '1'".repeat(5_000));
    assert!(Sql::parse(&longest).unwrap().matches(|_name| Some("1")));
    let nested = format!("{}a = 1{}", "(".repeat(DEPTH_MAX), ")".repeat(DEPTH_MAX));
    assert!(Sql::parse(&nested).unwrap().matches(|_name| Some("1")));
}

/// Conditions whose value is known, joined.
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

    /// As people write it: parentheses only where they are needed.
    fn text(&self, rank: u8) -> String {
        let (own, text) = match self {
            Logic::Known(Some(true)) => (3, "b = 'x'".to_owned()),
            Logic::Known(Some(false)) => (3, "b IN ('y', 'z')".to_owned()),
            Logic::Known(None) => (3, "missing > 1".to_owned()),
            // NOT binds closer than a comparison.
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
    fn and_or_not_are_the_logic_of_three_values(logic in logic()) {
        let text = logic.text(0);
        let sql = Sql::parse(&text).unwrap();
        let found = sql.evaluate(|name| (name == "b").then_some("x"));
        prop_assert_eq!(found, Ok(logic.value()), "{}", text);
    }

    #[test]
    fn any_row_of_words_is_an_expression_or_a_mistake_with_a_place(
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
            Err(mistake) => prop_assert!((1..=text.chars().count() + 1).contains(&mistake.at), "{}: {}", text, mistake),
        }
    }
}
