//! Runs every feature for consumers with every tested client, and compares the results with the manual's table.
//!
//! Each pair of a client and a feature is a *cell*, with its own topic, group and thread. A few clients run at a time.
//! `RINGMQ_TEST_CELLS` selects those whose name, such as `Go 2.1.2: Purge`, matches a regular expression.

mod cell;
mod scenarios;
mod site;
mod table;

use cell::{Cell, Stage, Subject};
use regex::Regex;
use scenarios::{FEATURES, Feature};
use std::sync::Mutex;
use std::thread;
use std::time::Instant;
use tests::harness::{Driver, Library};

/// Cells mostly wait, but the clients have fixed timeouts of 3 s, which they miss on an overloaded machine.
const ROWS_AT_ONCE: usize = 3;

#[test]
#[ignore = "long: builds and runs 20 clients"]
fn every_feature_works_with_every_client() {
    let pattern = std::env::var("RINGMQ_TEST_CELLS").unwrap_or_default();
    let selection = Regex::new(&pattern).expect("RINGMQ_TEST_CELLS is a regular expression");
    let cells_of = |library: &Library| {
        let applicable = FEATURES.iter().filter(|feature| feature.exception(library).is_none());
        let named = applicable.map(|feature| (format!("{}: {}", table::label(library), feature.name), feature));
        Vec::from_iter(named.filter(|(name, _feature)| selection.is_match(name)))
    };
    let mut libraries = Library::all();
    libraries.retain(|library| !cells_of(library).is_empty());
    assert!(!libraries.is_empty(), "no cell matches {pattern}");
    let programs = Vec::from_iter(libraries.iter().map(Library::driver));

    let stage = &Stage::start(libraries.clone());
    let mut rows = Vec::new();
    for (library, program) in libraries.into_iter().zip(programs) {
        let driver = Driver::start(&program);
        let subject = Subject { library, driver };
        scenarios::send_large_body(stage, &subject);
        rows.push(subject);
    }
    let (rows, failures) = (Mutex::new(rows), Mutex::new(Vec::new()));
    let next_row = || rows.lock().expect("no holder panics").pop();
    thread::scope(|scope| {
        for _worker in 0..ROWS_AT_ONCE {
            scope.spawn(|| {
                while let Some(subject) = next_row() {
                    let failed = run_row(stage, &subject, cells_of(&subject.library));
                    failures.lock().expect("no holder panics").extend(failed);
                }
            });
        }
    });
    let failures = failures.into_inner().expect("no holder panics");
    assert!(failures.is_empty(), "these cells failed:\n{}", failures.join("\n"));
    table::assert_is_current();
}

/// Runs the cells of one client at once, and returns the names of those that failed.
fn run_row(stage: &Stage, subject: &Subject, cells: Vec<(String, &Feature)>) -> Vec<String> {
    thread::scope(|scope| {
        let start = |(name, feature): (String, &Feature)| {
            let (cell, scenario) = (Cell::new(&name, subject, stage), feature.scenario);
            let run = move || {
                let began = Instant::now();
                scenario(&cell);
                println!("passed in {:.0?}: {}", began.elapsed(), cell.name);
            };
            let thread = thread::Builder::new().name(name.clone()).spawn_scoped(scope, run);
            (name, thread.expect("a thread starts"))
        };
        let threads = Vec::from_iter(cells.into_iter().map(start));
        let failed = threads
            .into_iter()
            .filter_map(|(name, thread)| thread.join().is_err().then_some(name));
        failed.collect()
    })
}

/// The table has no entry for a failure, so its text is known before the cells have run.
#[test]
fn the_manual_has_every_client_and_feature() {
    table::assert_is_current();
}
