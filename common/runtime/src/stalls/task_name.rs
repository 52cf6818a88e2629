//! Derives a readable name for a task from the type of its future.

use std::fmt;
use std::panic::Location;

const ASYNC_SUFFIX: &str = "::{{closure}}";

/// Identifies a task. Displayed as the path of its async function, or else as the place where it was spawned.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TaskName {
    future: &'static str,
    spawned_at: &'static Location<'static>,
}

impl TaskName {
    #[track_caller]
    pub(crate) fn of<F>() -> TaskName {
        TaskName {
            future: std::any::type_name::<F>(),
            spawned_at: Location::caller(),
        }
    }
}

impl fmt::Display for TaskName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match async_function(self.future) {
            Some(path) => f.write_str(path),
            None => write!(f, "{}:{}", self.spawned_at.file(), self.spawned_at.line()),
        }
    }
}

/// The last async function that a type name mentions. For a generic wrapper, that is the function that it runs.
fn async_function(type_name: &str) -> Option<&str> {
    let paths = type_name.rsplit(['<', '>', ',', ' ']);
    paths
        .filter(|path| path.ends_with(ASYNC_SUFFIX))
        .map(|path| path.trim_end_matches(ASYNC_SUFFIX).trim_start_matches(':'))
        .find(|path| !path.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrapper_is_named_after_the_function_that_it_runs() {
        let wrapped = "a::spawn_on<b::Core, c::lag::{{closure}}::{{closure}}>::{{closure}}";
        assert_eq!(async_function(wrapped), Some("c::lag"));
        assert_eq!(async_function("a::<impl b::Log>::sync::{{closure}}"), Some("sync"));
        let unnamed = TaskName::of::<std::future::Ready<()>>().to_string();
        assert!(unnamed.contains("task_name.rs:"), "{unnamed}");
    }
}
