//! `mqbroker`: runs a broker.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    if ringmq::print_version_if_requested("mqbroker") {
        return ExitCode::SUCCESS;
    }
    broker::startup::start::main(std::env::args_os(), ringmq::http::start_in_background)
}
