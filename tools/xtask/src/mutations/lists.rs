//! Reads the lists in `tests/mutations`, and applies their edits to source text. The parent module describes the
//! format.

use super::scripted::ScriptedTest;
use super::{Suite, VARIABLE};
use crate::run;
use std::collections::{BTreeMap, BTreeSet};

/// Each list, and the suite for its mutations that name no test.
const LISTS: [(&str, Suite); 3] = [
    ("tests/mutations/storage.txt", Suite::Storage),
    ("tests/mutations/cluster.txt", Suite::Clusters),
    ("tests/mutations/regressions.txt", Suite::Scripted),
];

#[derive(Debug)]
pub(super) struct Mutation {
    pub(super) name: String,
    pub(super) suite: Suite,
    pub(super) test: Option<ScriptedTest>,
    /// The arguments of the storage checks or the simulator, unless they are the default.
    pub(super) mode: Option<String>,
    edits: Vec<Edit>,
}

#[derive(Debug)]
struct Edit {
    path: String,
    original: Vec<String>,
    replacement: Vec<String>,
}

/// Returns the mutations that `suite` must detect.
pub(super) fn read(suite: Suite) -> Result<Vec<Mutation>, String> {
    let mut mutations = Vec::new();
    for (path, default) in LISTS {
        mutations.extend(parse(&read_source(path)?, default).map_err(|error| format!("{path}: {error}"))?);
    }
    let mut names = BTreeSet::new();
    if let Some(second) = mutations.iter().find(|mutation| !names.insert(&mutation.name)) {
        return Err(format!("two mutations are named {}; fix: rename one", second.name));
    }
    mutations.retain(|mutation| mutation.suite == suite);
    Ok(mutations)
}

fn parse(text: &str, default: Suite) -> Result<Vec<Mutation>, String> {
    let (mut mutations, mut file): (Vec<Mutation>, &str) = (Vec::new(), "");
    for (line, number) in text.lines().zip(1..) {
        let misplaced = || {
            format!("line {number}: expected ## NAME, at most one ? TEST, then @ PATH, - ORIGINAL and + REPLACEMENT")
        };
        let (sign, rest) = line.split_once(' ').unwrap_or((line, ""));
        match (sign, mutations.last_mut()) {
            ("" | "#", _) => {}
            ("##", _) => mutations.push(Mutation {
                name: rest.split(':').next().unwrap_or(rest).to_owned(),
                suite: default,
                test: None,
                mode: None,
                edits: Vec::new(),
            }),
            ("?", Some(mutation)) if mutation.test.is_none() => {
                mutation.test = Some(ScriptedTest::parse(rest).map_err(|error| format!("line {number}: {error}"))?);
                mutation.suite = Suite::Scripted;
            }
            ("!", Some(mutation)) if mutation.suite != Suite::Scripted => mutation.mode = Some(rest.to_owned()),
            ("@", Some(_)) => file = rest,
            ("-", Some(Mutation { edits, .. })) => match edits.last_mut().filter(|edit| edit.replacement.is_empty()) {
                Some(edit) => edit.original.push(rest.trim().to_owned()),
                None => edits.push(Edit {
                    path: file.to_owned(),
                    original: vec![rest.trim().to_owned()],
                    replacement: Vec::new(),
                }),
            },
            ("+", Some(Mutation { edits, .. })) => edits
                .last_mut()
                .ok_or_else(misplaced)?
                .replacement
                .push(rest.to_owned()),
            _ => return Err(misplaced()),
        }
    }
    let lacks_test = |mutation: &&Mutation| mutation.suite == Suite::Scripted && mutation.test.is_none();
    match mutations.iter().find(lacks_test) {
        Some(Mutation { name, .. }) => Err(format!("mutation {name} names no test; fix: add ? PATH::FUNCTION")),
        None => Ok(mutations),
    }
}

pub(super) fn read_source(path: &str) -> Result<String, String> {
    std::fs::read_to_string(run::workspace().join(path)).map_err(|error| format!("failed to read {path}: {error}"))
}

/// Returns the new text of each file that the mutations change.
pub(super) fn mutated_files(mutations: &[Mutation]) -> Result<BTreeMap<String, String>, String> {
    let mut files = BTreeMap::new();
    for Mutation { name, edits, .. } in mutations {
        let is_selected = format!(
            "std::convert::identity({{ static ON: std::sync::OnceLock<bool> = std::sync::OnceLock::new(); \
             *ON.get_or_init(|| std::env::var({VARIABLE:?}).is_ok_and(|name| name == {name:?})) }})"
        );
        for edit in edits {
            let text = match files.remove(&edit.path) {
                Some(text) => text,
                None => read_source(&edit.path)?,
            };
            let replacement = edit.replacement.join("\n").replace("MUTATED", &is_selected);
            let mutated = replace_once(&text, &edit.original, &replacement).ok_or_else(|| {
                format!(
                    "mutation {name}: {:?} does not occur exactly once in {}; fix: update tests/mutations",
                    edit.original, edit.path
                )
            })?;
            files.insert(edit.path.clone(), mutated);
        }
    }
    Ok(files)
}

/// Replaces the only place where the `parts` follow each other with nothing but whitespace between them.
fn replace_once(text: &str, parts: &[String], replacement: &str) -> Option<String> {
    let mut places = text.match_indices(parts.first()?).filter_map(|(start, _first)| {
        let after = parts
            .iter()
            .try_fold(&text[start..], |rest, part| rest.trim_start().strip_prefix(part))?;
        Some([&text[..start], replacement, after].concat())
    });
    places.next().filter(|_first| places.next().is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_mutation_applies_to_the_current_sources() {
        for ((path, suite), count_min) in LISTS.into_iter().zip([16, 10, 23]) {
            let text = read_source(path).unwrap();
            let mutations = read(suite).unwrap();
            assert!(mutations.len() >= count_min, "{suite:?} has lost mutations");
            let files = mutated_files(&mutations).unwrap();
            for test in text.lines().filter_map(|line| line.strip_prefix("? ")) {
                let (file, function) = test.split_once("::").unwrap();
                assert!(
                    read_source(file).unwrap().contains(&format!("fn {function}()")),
                    "{test} does not exist"
                );
            }
            for Mutation { name, .. } in &mutations {
                assert!(
                    files.values().any(|text| text.contains(&format!("name == {name:?}"))),
                    "{name} changes nothing"
                );
            }
        }
    }

    #[test]
    fn a_mutation_is_scripted_exactly_if_it_names_one_test() {
        let test = "? engine/src/log.rs::some_test\n";
        let mutations = parse(&format!("## A: a\n{test}## B: b\n"), Suite::Storage).unwrap();
        assert_eq!(
            [mutations[0].suite, mutations[1].suite],
            [Suite::Scripted, Suite::Storage]
        );
        assert!(parse("## A: a\n", Suite::Scripted).is_err());
        assert!(parse(&format!("## A: a\n{test}{test}"), Suite::Scripted).is_err());
        assert!(parse(test, Suite::Scripted).is_err());
    }

    #[test]
    fn text_is_replaced_only_if_it_occurs_exactly_once() {
        let parts = ["a();".to_owned(), "b();".to_owned()];
        assert_eq!(
            replace_once("a();\n  a();\n  b(); c", &parts, "x").unwrap(),
            "a();\n  x c"
        );
        assert_eq!(replace_once("a(); b(); a(); b();", &parts, "x"), None);
        assert_eq!(replace_once("a(); c(); b();", &parts, "x"), None);
    }
}
