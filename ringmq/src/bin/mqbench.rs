//! `mqbench`: load on any broker that speaks RocketMQ's remoting protocol.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    if ringmq::told_version("mqbench") {
        return ExitCode::SUCCESS;
    }
    ringmq::exit_on_signal_as_process_1();
    bench::program::main()
}
