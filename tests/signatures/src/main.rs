//! `signatures RELEASED.json CURRENT.json` prints each public signature of a released crate that the current one lacks.
//! The files are rustdoc's output. This is not a part of xtask, because every task would wait for its dependencies.
#![expect(clippy::print_stdout, reason = "a command-line tool prints its results")]

use regex::Regex;
use std::collections::{BTreeSet, HashSet};
use std::sync::LazyLock;

/// Patterns and their replacements, which remove the differences that no caller can notice or that cargo-semver-checks
/// reports.
const EQUIVALENCES: [(&str, &str); 5] = [
    // A type may move to another module of its crate. Those of the standard library do not move, and share names.
    (
        r"\b((?:core|alloc|std)::[\w:]+)|\b([a-z]\w*::)(?:[a-z]\w*::)+([A-Z]+[a-z])",
        "$1$2$3",
    ),
    (r"^(#\[[^\]]*\] )+", ""),
    (r"^pub const fn ", "pub fn "),
    // These fields are private.
    (r"^(pub struct .*)\(_(, _)*\)$", "$1"),
    (
        r"^pub fn (.*) -> impl core::future::future::Future<Output = (.*)>$",
        "pub async fn $1 -> $2",
    ),
];

fn main() -> Result<(), String> {
    let [_program, released, current] = &std::env::args().collect::<Vec<String>>()[..] else {
        return Err("usage: signatures RELEASED.json CURRENT.json".to_owned());
    };
    for signature in signatures(released)?.difference(&signatures(current)?) {
        println!("{signature}");
    }
    Ok(())
}

fn signatures(file: &str) -> Result<BTreeSet<String>, String> {
    let api = public_api::Builder::from_rustdoc_json(file)
        .omit_blanket_impls(true)
        .omit_auto_trait_impls(true)
        .build()
        .map_err(|error| format!("failed to read {file}: {error}"))?;
    let is_trait_impl = |text: &str| text.starts_with("impl") && text.contains(" for ");
    let trait_impls = api.items().filter(|item| is_trait_impl(&item.to_string()));
    let trait_impls: HashSet<_> = trait_impls.map(|item| Some(item.id())).collect();
    let mut signatures = BTreeSet::new();
    for item in api.items() {
        let signature = normalize(&item.to_string());
        // A trait determines the signatures of its methods, however an implementation spells them.
        if !trait_impls.contains(&item.parent_id()) || signature.starts_with("pub type ") {
            signatures.insert(signature);
        }
    }
    Ok(signatures)
}

fn normalize(signature: &str) -> String {
    static RULES: LazyLock<[(Regex, &str); EQUIVALENCES.len()]> = LazyLock::new(|| {
        EQUIVALENCES.map(|(pattern, replacement)| (Regex::new(pattern).expect("the pattern is valid"), replacement))
    });
    RULES.iter().fold(signature.to_owned(), |text, (pattern, replacement)| {
        pattern.replace_all(&text, *replacement).into_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_that_callers_cannot_notice_keeps_the_signature() {
        for (released, current) in [
            ("pub a::Run::first: a::b::Entry", "pub a::c::Run::first: a::Entry"),
            ("pub fn a::f() -> u8", "pub const fn a::f() -> u8"),
            ("#[repr(transparent)] pub struct a::Id(_)", "pub struct a::Id"),
            (
                "pub async fn a::f() -> bool",
                "pub fn a::f() -> impl core::future::future::Future<Output = bool>",
            ),
        ] {
            assert_eq!(normalize(released), normalize(current));
        }
    }

    #[test]
    fn another_type_or_item_has_another_signature() {
        for (released, current) in [
            ("pub a::View::text: &'a str", "pub a::View::text: &'a [u8]"),
            ("pub fn a::f() -> a::Error", "pub fn a::f() -> b::Error"),
            ("pub fn a::f(alloc::rc::Weak<u8>)", "pub fn a::f(alloc::sync::Weak<u8>)"),
            ("pub fn a::f() -> u8", "pub async fn a::f() -> u8"),
            ("pub struct a::Id(pub u8)", "pub struct a::Id(pub u16)"),
            ("pub const a::b::MAX: u8", "pub const a::c::MAX: u8"),
            ("pub fn a::b::f()", "pub fn a::c::f()"),
        ] {
            assert_ne!(normalize(released), normalize(current));
        }
    }
}
