//! Runs the documentation: the README's failover, the quick start with its examples, and every configuration snippet.

#[path = "docs/quick_start.rs"]
mod quick_start;
#[path = "docs/shell.rs"]
mod shell;
#[path = "docs/snippets.rs"]
mod snippets;
