//! Counts the table entries that an operation visits, so that tests can check that its cost does not grow with a table.
//! An output buffer that is written to a socket also counts as an entry.

#[cfg(test)]
thread_local! {
    static VISITED: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// Counts one visited entry. Does nothing outside tests.
pub(crate) fn visit() {
    #[cfg(test)]
    VISITED.set(VISITED.get() + 1);
}

/// Returns the number of entries that `operation` visits.
#[cfg(test)]
pub(crate) fn visited_by(operation: impl FnOnce()) -> usize {
    let before = VISITED.get();
    operation();
    VISITED.get() - before
}
