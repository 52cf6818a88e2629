//! Counts the state that a RingMQ store keeps only in metadata records, for the plan of an export.

use super::logged_tables::LoggedTables;
use super::pop_ledger;
use engine::MetaRecord;
use migration::Plan;

/// Adds users, quotas, request modes and in-flight pops to the plan. `shards` has the metadata of each shard, if it is
/// known.
pub(crate) fn report(shards: Option<&[Vec<MetaRecord>]>, plan: &mut Plan) {
    let tables = shards.and_then(|shards| LoggedTables::of(shards.first()?).ok());
    let users = tables.as_ref().map(|tables| tables.accounts.len() as u64);
    let note = "mqstore restore-users creates them on Apache's broker, with their ACLs";
    plan.migrates("users", users, note);
    let quotas = tables.as_ref().map(|tables| tables.quotas.len() as u64);
    if quotas != Some(0) {
        plan.skips("quotas", quotas, "not carried over: Apache's broker has no quotas");
    }
    let modes = tables.map(|tables| {
        let topics = tables.modes.all().message_request_mode_map.values();
        topics.map(|groups| groups.len() as u64).sum::<u64>()
    });
    plan.migrates("request-modes", modes, "");
    let pops = shards.and_then(|shards| shards.iter().map(|records| in_flight(records)).sum::<Option<u64>>());
    plan.migrates("in-flight-pops", pops, "Apache's broker redelivers them");
}

fn in_flight(records: &[MetaRecord]) -> Option<u64> {
    let ledgers = pop_ledger::replay(records)?;
    Some(ledgers.values().map(|ledger| ledger.in_flight.len() as u64).sum())
}
