//! Checks that the top-level modules of each broker crate have no import cycle. Cargo checks the same between the crates.

use regex::Regex;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use tests::harness::workspace;
use tests::markdown::source_files;

type Imports = BTreeMap<String, BTreeSet<String>>;

/// Returns the code of a file without its comments and tests.
fn production_code(path: &Path) -> String {
    let text = std::fs::read_to_string(path).expect("the source file is readable");
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let lines = code.lines().filter(|line| !line.trim_start().starts_with("//"));
    lines.collect::<Vec<_>>().join("\n")
}

/// Returns the first segment of each path that starts at the crate root, in a file that is `depth` modules below it.
fn root_items(code: &str, depth: usize) -> Vec<String> {
    let path = format!(r"(?:^|[^:\w])(?:crate::|(?:super::){{{depth}}})(\w+|\{{[^;]*)");
    let path = Regex::new(&path).expect("the pattern is valid");
    let first_segment = Regex::new(r"(?:^|[{,])\s*(\w+)").expect("the pattern is valid");
    let nested = Regex::new(r"::\{[^{}]*\}").expect("the pattern is valid");
    let mut items = Vec::new();
    for found in path.captures_iter(code) {
        let flat = nested.replace_all(&found[1], "");
        items.extend(first_segment.captures_iter(&flat).map(|item| item[1].to_owned()));
    }
    items
}

fn imports(source: &Path) -> Imports {
    let reexport = Regex::new(r"pub use (\w+)::([^;]*);").expect("the pattern is valid");
    let root = production_code(&source.join("lib.rs"));
    let mut origin: BTreeMap<String, String> = BTreeMap::new();
    for found in reexport.captures_iter(&root) {
        let names = found[2].split(['{', '}', ',']);
        origin.extend(names.map(|name| (name.trim().to_owned(), found[1].to_owned())));
    }
    let mut imports = Imports::new();
    for path in source_files(source, &["rs"]) {
        let relative = path
            .strip_prefix(source)
            .expect("the file is in the crate")
            .with_extension("");
        let modules: Vec<_> = relative
            .iter()
            .map(|module| module.to_string_lossy().into_owned())
            .collect();
        if modules == ["lib"] || modules.iter().any(|module| module.ends_with("tests")) {
            continue;
        }
        let items = root_items(&production_code(&path), modules.len()).into_iter();
        let used = items.map(|item| origin.get(&item).cloned().unwrap_or(item));
        imports
            .entry(modules[0].clone())
            .or_default()
            .extend(used.filter(|used| *used != modules[0]));
    }
    imports
}

/// Removes the modules that are in no cycle, and returns the rest.
fn cycles(mut imports: Imports) -> Imports {
    loop {
        let before = imports.clone();
        imports
            .values_mut()
            .for_each(|used| used.retain(|module| before.contains_key(module)));
        imports.retain(|module, used| !used.is_empty() && before.values().any(|users| users.contains(module)));
        if imports == before {
            return imports;
        }
    }
}

#[test]
fn the_modules_of_each_broker_crate_have_no_import_cycle() {
    let roots = source_files(&workspace().join("broker"), &["rs"]);
    let roots: Vec<_> = roots.iter().filter(|path| path.ends_with("src/lib.rs")).collect();
    assert!(roots.len() >= 7, "found only {roots:?}");
    for root in roots {
        let imports = imports(&root.with_file_name(""));
        assert!(
            imports.values().any(|used| !used.is_empty()),
            "found no import in {}",
            root.display()
        );
        assert_eq!(cycles(imports), Imports::new(), "import cycle in {}", root.display());
    }
}

#[test]
fn every_form_of_import_is_found() {
    let code = "use crate::a::X;\nuse crate::{b::{Y, Z}, c};\nuse super::super::d::W;\nuse super::e;\nfn f() { crate::g::h(); }";
    assert_eq!(root_items(code, 2), ["a", "b", "c", "d", "g"]);
}

#[test]
fn an_indirect_cycle_is_found() {
    let edges = [("a", "b"), ("b", "c"), ("c", "a"), ("d", "a"), ("e", "f")];
    let imports = edges.map(|(from, to)| (from.to_owned(), BTreeSet::from([to.to_owned()])));
    assert_eq!(cycles(imports.into()).into_keys().collect::<Vec<_>>(), ["a", "b", "c"]);
}
