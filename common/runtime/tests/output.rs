//! Queued log lines reach standard error when the process exits or panics. The test runs itself as that process.
#![expect(clippy::unwrap_used, reason = "an unexpected error fails the test")]

use std::process::Command;

const ENDING: &str = "RINGMQ_TEST_ENDING";
const LINES: usize = 2_000;

fn log_and_end(ending: &str) -> ! {
    runtime::output::start().unwrap();
    for number in 0..LINES {
        runtime::output::print_error(&format!("line {number}\n"));
    }
    if ending == "exit" {
        std::process::exit(3);
    }
    let _panicked = std::panic::catch_unwind(|| panic!("an invariant is broken"));
    // Release builds abort after the panic hook, without running exit handlers.
    rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::KILL).unwrap();
    unreachable!("the process was killed");
}

#[test]
fn queued_lines_are_flushed_at_exit_and_on_a_panic() {
    if let Ok(ending) = std::env::var(ENDING) {
        log_and_end(&ending);
    }
    for ending in ["exit", "panic"] {
        let mut command = Command::new(std::env::current_exe().unwrap());
        let errors = String::from_utf8(command.env(ENDING, ending).output().unwrap().stderr).unwrap();
        let logged = errors.lines().filter(|line| line.starts_with("line "));
        assert_eq!(logged.count(), LINES, "{ending}");
        assert_eq!(errors.contains("an invariant is broken"), ending == "panic");
    }
}
