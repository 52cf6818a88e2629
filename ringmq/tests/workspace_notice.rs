//! Explains that a plain `cargo test` runs only this package, the workspace's default member. Cargo runs this file last.
#![expect(clippy::print_stderr, reason = "the notice is its only purpose")]

fn main() {
    if !std::env::args().any(|argument| argument == "--list") {
        eprintln!(
            "\nnote: without --workspace, `cargo test` runs only the tests of the package ringmq, a small part of all.\n      \
             Run `cargo xtask test` to test RingMQ.\n"
        );
    }
}
