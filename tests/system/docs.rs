//! Runs the documentation: the README's failover, the quick start with its examples, and every configuration snippet.

mod quick_start;
mod shell;
mod snippets;
