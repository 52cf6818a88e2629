//! Correlated mode: two replica groups on three servers, where several things fail at once and no operator helps.
//!
//! A seed selects a topology and [`incidents`] ([`plan`]). [`servers`] runs the processes, [`clients`] records what the
//! brokers have promised, and [`disks`] finds out what a power cut has left of that. [`verify`] checks:
//!
//! - When all servers are back, each group accepts sends and has all replicas in sync. It serves every acknowledged
//!   message at its offset, unless a power cut removed the last copy. With controllers, the same holds for every
//!   message that a consumer has seen.
//! - While servers are down, a group serves if enough replicas were not disturbed and one of them has all messages.
//! - A handover or a graceful stop of a server fails no send and leaves a master in the routes.
//! - A server that loses packets does not depose the master on another server.
//!
//! No disk is replaced or corrupted, so nothing justifies a refusal once all servers are back.

mod clients;
mod disks;
mod incidents;
mod plan;
mod servers;
mod verify;

pub(crate) use incidents::marks;

use crate::operator::logs::Logs;
use crate::plan::Options;
use crate::run::Outcome;
use plan::Plan;
use servers::Servers;

/// Runs one seed.
pub(crate) fn run(seed: u64, options: &Options) -> Outcome {
    let logs = Logs::new(options.log);
    tracing::subscriber::with_default(logs.clone(), || {
        let plan = Plan::new(seed, options);
        let mut servers = Servers::new(&plan, logs);
        let verdict = servers.set_up().and_then(|()| {
            plan.incidents.iter().try_for_each(|incident| {
                servers.suffer(*incident)?;
                servers.verify_repair()
            })
        });
        Outcome {
            world: servers.simulation.report(),
            trace_hash: servers.simulation.trace_hash(),
            popped: 0,
            waited: 0,
            messages: clients::report(&servers.groups),
            failure: verdict.err().map(|failure| format!("{failure}\n{}", servers.history())),
        }
    })
}
