//! `mqproxy`: the gRPC service in front of a cluster.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    if ringmq::print_version_if_requested("mqproxy") {
        return ExitCode::SUCCESS;
    }
    ringmq::proxy_program::main(std::env::args_os())
}
