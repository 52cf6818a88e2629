//! `mqadmin`: questions to a cluster and changes to it.

use std::process::ExitCode;

fn main() -> ExitCode {
    if ringmq::told_version("mqadmin") {
        return ExitCode::SUCCESS;
    }
    ringmq::exit_on_signal_as_process_1();
    tools::admin::run(std::env::args_os())
}
