//! Checks that expressions evaluate as they do in Apache RocketMQ: tests/fixtures/golden/data/filters.txt.

use filter::{Incomparable, Sql};
use std::collections::BTreeMap;

/// Meaningful expressions that Apache rejects.
const ACCEPTED_HERE: &[&str] = &["a > 0.0"];

/// Apache accepts these but silently ignores the part that it cannot parse. (`--` starts a comment, even on the last
/// line.)
const REJECTED_HERE: &[&str] = &[
    "a 1 2",
    "a = 1 b = 2",
    "a = 007",
    "a = 1e",
    "a = 7d",
    "a = --7",
    "a LIKE 'x'",
    "a-b = 1",
];

#[test]
fn expressions_evaluate_as_in_apache() {
    let (mut messages, mut count, mut wrong) = (Vec::new(), 0, Vec::new());
    for line in include_str!("../../../tests/fixtures/golden/data/filters.txt").lines() {
        let (results, json) = line.split_once(' ').unwrap();
        let map: BTreeMap<String, String> = serde_json::from_str(json).unwrap();
        if results == "message" {
            messages.push(map);
            continue;
        }
        let text = map["sql"].as_str();
        let found = match Sql::parse(text) {
            Err(_error) => "refused".to_owned(),
            Ok(sql) => messages.iter().map(|message| letter(&sql, message)).collect(),
        };
        count += 1;
        let differs = if results == "refused" {
            ACCEPTED_HERE
        } else {
            REJECTED_HERE
        };
        if (found != results) != differs.contains(&text) {
            wrong.push(format!("{text}: Apache {results}, here {found}"));
        }
    }
    assert!(count > 1000 && messages.len() == 12, "{count}");
    assert!(wrong.is_empty(), "{} differ:\n{}", wrong.len(), wrong.join("\n"));
}

fn letter(sql: &Sql, message: &BTreeMap<String, String>) -> char {
    match sql.evaluate(|name| message.get(name).map(String::as_str)) {
        Ok(Some(true)) => 'T',
        Ok(Some(false)) => 'F',
        Ok(None) => 'N',
        Err(Incomparable) => 'E',
    }
}
