//! `mqstore`: inspects, verifies, repairs and migrates the files of a store.

use std::process::ExitCode;

fn main() -> ExitCode {
    if ringmq::print_version_if_requested("mqstore") {
        return ExitCode::SUCCESS;
    }
    ringmq::exit_on_signal_as_process_1();
    mqstore::run(std::env::args_os())
}
