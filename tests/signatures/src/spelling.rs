//! Removes the differences between signatures that no caller can notice, or that cargo-semver-checks reports.

use crate::items::Types;
use regex::{Captures, Regex};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

/// A crate, its modules, and a name that starts with a capital letter.
static PATH: LazyLock<Regex> = LazyLock::new(|| compile(r"\b([a-z]\w*)::(?:[a-z]\w*::)*([A-Z]\w*)"));

/// Patterns and their replacements.
static EQUIVALENCES: LazyLock<[(Regex, &str); 4]> = LazyLock::new(|| {
    let future = r"^pub fn (.*) -> impl core::future::future::Future<Output = (.*)>$";
    [
        (compile(r"^(#\[[^\]]*\] )+"), ""),
        (compile(r"^pub const fn "), "pub fn "),
        // These fields are private.
        (compile(r"^(pub struct .*)\(_(, _)*\)$"), "$1"),
        (compile(future), "pub async fn $1 -> $2"),
    ]
});

/// The name for each public path of a type: the first of its paths that the release has too.
#[derive(Debug)]
pub(crate) struct Spelling<'a>(BTreeMap<&'a str, &'a str>);

impl<'a> Spelling<'a> {
    pub(crate) fn new(types: &'a Types, released: &Types) -> Spelling<'a> {
        let name = |(path, id): (&'a String, &u32)| {
            let first = types
                .iter()
                .find(|(other, other_id)| *other_id == id && released.contains_key(*other));
            (path.as_str(), first.map_or(path, |(other, _id)| other).as_str())
        };
        Spelling(types.iter().map(name).collect())
    }

    pub(crate) fn apply(&self, signatures: &[String]) -> BTreeSet<String> {
        let respell = |signature: &String| {
            let named = PATH.replace_all(signature, |found: &Captures<'_>| self.name(found));
            EQUIVALENCES
                .iter()
                .fold(named.into_owned(), |text, (pattern, replacement)| {
                    pattern.replace(&text, *replacement).into_owned()
                })
        };
        signatures.iter().map(respell).collect()
    }

    fn name(&self, found: &Captures<'_>) -> String {
        let (path, [owner, name]) = found.extract();
        let is_constant = !name.contains(char::is_lowercase);
        match self.0.get(path) {
            Some(&known) => known.to_owned(),
            None if is_constant || ["core", "alloc", "std"].contains(&owner) => path.to_owned(),
            // Only the module that defines this type is known, which may be private and can change.
            None => format!("{owner}::{name}"),
        }
    }
}

fn compile(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the pattern is valid")
}
