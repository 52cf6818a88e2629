//! `mqstore`: the files of a store, read, checked, repaired and moved.

use std::process::ExitCode;

fn main() -> ExitCode {
    if ringmq::told_version("mqstore") {
        return ExitCode::SUCCESS;
    }
    ringmq::exit_on_signal_as_process_1();
    tools::store::run(std::env::args_os())
}
