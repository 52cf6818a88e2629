//! `mqnamesrv`: runs a name server.

use std::process::ExitCode;

fn main() -> ExitCode {
    if ringmq::print_version_if_requested("mqnamesrv") {
        return ExitCode::SUCCESS;
    }
    namesrv::program::main(std::env::args_os())
}
