//! `mqbench`: a load generator for any broker that supports RocketMQ's remoting protocol.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    if ringmq::print_version_if_requested("mqbench") {
        return ExitCode::SUCCESS;
    }
    ringmq::exit_on_signal_as_process_1();
    bench::program::main()
}
