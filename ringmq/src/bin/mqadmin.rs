//! `mqadmin`: queries and administers a cluster.

use std::process::ExitCode;

fn main() -> ExitCode {
    if ringmq::print_version_if_requested("mqadmin") {
        return ExitCode::SUCCESS;
    }
    ringmq::exit_on_signal_as_process_1();
    mqadmin::run(std::env::args_os())
}
