//! Verification after the faults: the cluster must recover within a bounded time, and all messages are read back.

use crate::cluster::{CONTROLLERS, Cluster};
use crate::consumers::drain;
use crate::plan::Plan;
use crate::producers::{TOPIC, new_client, queues_of, send_to_every_queue};
use crate::recorder::Shared;
use crate::{applications, popping, waiting};
use client::Admin;
use std::rc::Rc;
use std::time::Duration;

/// Virtual time within which healthy brokers must be ready again.
const START_LIMIT: Duration = Duration::from_secs(30);
/// Virtual time within which every queue must accept messages again. Clients cache routes for 30 s.
const SEND_LIMIT: Duration = Duration::from_secs(60);
/// Number of polls during which exited brokers are restarted, and the interval between polls.
const SETTLE_POLLS: u32 = 20;
const SETTLE_PAUSE: Duration = Duration::from_millis(500);
/// Number of polls for all brokers to be in sync, in controller mode.
const IN_SYNC_POLLS: u32 = 120;
/// Virtual time allowed for reading one queue.
const DRAIN_LIMIT: Duration = Duration::from_secs(60);

/// Waits for the cluster to recover and reads all messages back.
///
/// # Errors
/// Describes the violation.
pub fn heal_and_drain(cluster: &Cluster, plan: &Plan, recorder: &Shared) -> Result<(), String> {
    let simulation = &cluster.simulation;
    let healthy = |corrupt: bool| move |broker: &&crate::cluster::BrokerNode| broker.plan.corrupt() == corrupt;
    let up = || {
        cluster
            .brokers
            .iter()
            .filter(healthy(false))
            .all(crate::cluster::BrokerNode::is_readable)
    };
    if cluster.elects {
        // A deposed master exits and must be restarted.
        for _poll in 0..SETTLE_POLLS {
            if simulation.run_until(&up, SETTLE_PAUSE).is_ok() {
                break;
            }
            restart_exited(cluster);
        }
    }
    simulation.run_until(up, START_LIMIT).map_err(|stopped| {
        let failures: Vec<_> = cluster
            .brokers
            .iter()
            .map(|broker| (broker.name.clone(), broker.state.failure.borrow().clone()))
            .collect();
        format!("the brokers are not ready {START_LIMIT:?} after all faults ended: {failures:?}; {stopped}")
    })?;
    settle(cluster);
    if plan.brokers.iter().any(crate::plan::BrokerPlan::corrupt) {
        // A broker with a corrupt store may refuse to start, but must report why.
        simulation.run_for(Duration::from_secs(5));
        for broker in cluster.brokers.iter().filter(healthy(true)) {
            let silent = !broker.state.ready.get() && broker.state.failure.borrow().is_none();
            if silent {
                return Err(format!(
                    "{} has a corrupt store and neither starts nor reports an error",
                    broker.name
                ));
            }
        }
    }
    let names: Vec<String> = cluster
        .brokers
        .iter()
        .filter(healthy(false))
        .filter(|broker| !broker.is_lost())
        .map(|broker| broker.name.clone())
        .collect();
    let sending = send_to_every_queue(Rc::clone(recorder), names, SEND_LIMIT);
    let unwritable = simulation
        .block_on(cluster.producers, sending, SEND_LIMIT * 3)
        .map_err(|stopped| format!("sends after the faults did not complete: {stopped}"))?;
    if !unwritable.is_empty() {
        return Err(format!(
            "these queues accept no messages {SEND_LIMIT:?} after all faults ended: {unwritable:?}"
        ));
    }
    if cluster.elects {
        all_in_sync(cluster)?;
    }
    recorder.stopping.set(true);
    // Lets in-flight requests complete or time out.
    simulation.run_for(Duration::from_secs(10));
    read_back(cluster, recorder)?;
    verify_applications(cluster, recorder)?;
    if plan.waiting {
        verify_deliveries(cluster, recorder)?;
    }
    Ok(())
}

/// Verifies the properties in [`applications`].
fn verify_applications(cluster: &Cluster, recorder: &Shared) -> Result<(), String> {
    let (simulation, seen) = (&cluster.simulation, &recorder.applications);
    let _may_time_out = simulation.run_until(|| seen.borrow_mut().missing().is_empty(), DRAIN_LIMIT);
    if let missing @ [first, ..] = seen.borrow_mut().missing() {
        return Err(format!(
            "running consumers never received {} stored messages; the first is {first:?}",
            missing.len()
        ));
    }
    let mut dense = cluster.brokers.iter().filter(|broker| !broker.plan.makes_gaps);
    if let Some(broker) = dense.find(|broker| seen.borrow().skipping.contains(&broker.name)) {
        return Err(format!(
            "{} skipped queue offsets without offsetGapAfterLoss",
            broker.name
        ));
    }
    // These machines have no boot ID, so with async flush a kill counts as a power failure.
    let syncing = cluster
        .brokers
        .iter()
        .filter(|broker| broker.plan.flush != engine::FlushMode::Async);
    let is_unexplained = |name: &&String| {
        !cluster.elects && !recorder.losses.borrow().contains_key(*name) && seen.borrow().skipping.contains(*name)
    };
    if let Some(name) = syncing.map(|broker| &broker.name).find(is_unexplained) {
        return Err(format!(
            "{name} skipped queue offsets, although it cannot have lost data"
        ));
    }
    let names = cluster.brokers.iter().map(|broker| broker.name.clone()).collect();
    simulation
        .block_on(
            cluster.consumers,
            applications::check_copies(Rc::clone(recorder), names),
            DRAIN_LIMIT,
        )
        .map_err(|stopped| format!("reading the dead letters did not complete: {stopped}"))
}

/// Verifies the delivery of popped, timer and transactional messages on brokers that are neither corrupt nor lost.
fn verify_deliveries(cluster: &Cluster, recorder: &Shared) -> Result<(), String> {
    let simulation = &cluster.simulation;
    let whole = |broker: &&crate::cluster::BrokerNode| !broker.plan.corrupt() && !broker.is_lost();
    let names: Vec<String> = cluster
        .brokers
        .iter()
        .filter(whole)
        .map(|broker| broker.name.clone())
        .collect();
    for name in &names {
        let popping = popping::finish(Rc::clone(recorder), name.clone(), DRAIN_LIMIT);
        let missing = simulation
            .block_on(cluster.consumers, popping, DRAIN_LIMIT * 2)
            .map_err(|stopped| format!("pops from {name} did not complete: {stopped}"))?;
        if let Some(first) = missing.first() {
            return Err(format!(
                "{name} never delivered {} messages to pop consumers; the first is {first:?}",
                missing.len()
            ));
        }
    }
    let waiting = waiting::finish(Rc::clone(recorder), names, DRAIN_LIMIT);
    let wrong = simulation
        .block_on(cluster.consumers, waiting, DRAIN_LIMIT * 2)
        .map_err(|stopped| format!("reading timer and transactional messages did not complete: {stopped}"))?;
    if wrong.is_empty() {
        Ok(())
    } else {
        Err(wrong.join("\n"))
    }
}

/// Lets slaves reconcile with their masters. A slave that must truncate its log exits and is restarted.
fn settle(cluster: &Cluster) {
    let simulation = &cluster.simulation;
    let with_slaves = cluster.brokers.iter().filter(|broker| broker.slave.is_some());
    let slaves = with_slaves.flat_map(|broker| {
        // In controller mode, a deposed master also exits.
        let elected = cluster.elects.then_some(broker.node);
        elected.into_iter().chain(broker.slave.as_ref().map(|slave| slave.node))
    });
    let slaves: Vec<_> = slaves.collect();
    if slaves.is_empty() {
        return;
    }
    for _poll in 0..SETTLE_POLLS {
        simulation.run_for(SETTLE_PAUSE);
        for slave in &slaves {
            if !simulation.is_running(*slave) {
                simulation.restart(*slave);
            }
        }
    }
}

/// Waits until the controllers report both brokers of every group as in sync.
fn all_in_sync(cluster: &Cluster) -> Result<(), String> {
    let simulation = &cluster.simulation;
    let names: Vec<String> = cluster.brokers.iter().map(|broker| broker.name.clone()).collect();
    let mut last = String::new();
    for _poll in 0..IN_SYNC_POLLS {
        let requested = names.clone();
        let request = async move {
            let admin = Admin::new(&new_client());
            for controller in CONTROLLERS.split(';') {
                if let Ok(info) = admin.replicas(controller, &requested).await {
                    return Some(info.replicas_info_table);
                }
            }
            None
        };
        let groups = simulation.block_on(cluster.producers, request, START_LIMIT);
        let groups = groups.map_err(|stopped| format!("the controllers do not respond: {stopped}"))?;
        let is_whole = |name: &String| {
            let group = groups.as_ref().and_then(|groups| groups.get(name));
            group.is_some_and(|group| group.in_sync_replicas.len() == 2)
        };
        if names.iter().all(is_whole) {
            return Ok(());
        }
        last = format!("{groups:?}");
        simulation.run_for(SETTLE_PAUSE);
        restart_exited(cluster);
    }
    Err(format!("not all brokers joined the SyncStateSet: {last}"))
}

/// Acts as a supervisor: a broker exits when it must truncate its log.
fn restart_exited(cluster: &Cluster) {
    for server in cluster.servers() {
        if !cluster.simulation.is_running(server) {
            cluster.simulation.restart(server);
        }
    }
}

fn read_back(cluster: &Cluster, recorder: &Shared) -> Result<(), String> {
    {
        let mut history = recorder.history.borrow_mut();
        history.drain_began();
    }
    let brokers: Vec<(String, bool)> = cluster
        .brokers
        .iter()
        .filter(|broker| broker.is_readable())
        .map(|broker| (broker.name.clone(), broker.plan.corrupt()))
        .collect();
    let queues = brokers.len() * queues_of("", TOPIC).count();
    let limit = DRAIN_LIMIT * u32::try_from(queues + 1).unwrap_or(u32::MAX);
    let corrupt: Vec<String> = brokers
        .iter()
        .filter(|broker| broker.1)
        .map(|broker| broker.0.clone())
        .collect();
    let reading = drain(Rc::clone(recorder), brokers, DRAIN_LIMIT, cluster.elects);
    let failures = cluster
        .simulation
        .block_on(cluster.consumers, reading, limit)
        .map_err(|stopped| format!("the final read did not complete: {stopped}"))?;
    let failures: Vec<String> = failures
        .into_iter()
        .filter(|failure| !corrupt.iter().any(|name| failure.contains(name.as_str())))
        .collect();
    if failures.is_empty() {
        Ok(())
    } else {
        Err(format!("queues that cannot be read: {failures:?}"))
    }
}
