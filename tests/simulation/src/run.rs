//! Runs one seed and returns its verdict.

use crate::applications::Habit;
use crate::cluster::Cluster;
use crate::nemesis::Nemesis;
use crate::plan::{Options, Plan};
use crate::producers::{self, QUEUES, TOPIC, new_client, topic_config};
use crate::recorder::{Recorder, Shared};
use crate::{consumers, popping, verify, waiting};
use client::Admin;
use protocol::body::group::SubscriptionGroupConfig;
use runtime::sim::Report as WorldReport;
use std::rc::Rc;
use std::time::Duration;

/// Virtual time within which a cluster without faults must start.
const SETUP_LIMIT: Duration = Duration::from_secs(30);

/// The result of one seed.
#[derive(Debug)]
pub struct Outcome {
    /// The simulator's statistics.
    pub world: WorldReport,
    /// Messages delivered to pop consumers.
    pub popped: u64,
    /// Timers and transactions that were sent.
    pub waited: u64,
    /// The checker's report.
    pub messages: checker::Report,
    /// Equal in two runs of one seed.
    pub trace_hash: u64,
    /// Why it failed, if it did.
    pub failure: Option<String>,
}

/// Runs one seed.
///
/// # Panics
/// If the code under test panics, which also counts as a failure.
#[must_use]
pub fn run(seed: u64, options: &Options) -> Outcome {
    if options.correlated {
        return crate::correlated::run(seed, options);
    }
    if options.operator || options.transient {
        return crate::operator::run(seed, options);
    }
    let plan = Plan::new(seed, options);
    let recorder = Rc::<Recorder>::default();
    let cluster = Cluster::new(&plan);
    let verdict = run_scenario(&cluster, &plan, &recorder);
    let (world, trace_hash) = (cluster.simulation.report(), cluster.simulation.trace_hash());
    // The simulation's tasks hold references to the recorder.
    drop(cluster);
    let recorder = Rc::try_unwrap(recorder).expect("no task outlives the simulation");
    let mut violations = recorder.redeliveries();
    violations.extend(recorder.violations.take());
    let messages = recorder.history.take().check();
    let mut failures: Vec<String> = verdict.err().into_iter().collect();
    failures.extend(violations);
    if !messages.is_ok() {
        failures.push(messages.to_string());
    }
    Outcome {
        popped: recorder.pops.count(),
        waited: recorder.waiting.take().count(),
        world,
        messages,
        trace_hash,
        failure: (!failures.is_empty()).then(|| failures.join("\n")),
    }
}

fn run_scenario(cluster: &Cluster, plan: &Plan, recorder: &Shared) -> Result<(), String> {
    set_up(cluster, plan, recorder)?;
    let names: Vec<String> = cluster.brokers.iter().map(|broker| broker.name.clone()).collect();
    let simulation = &cluster.simulation;
    simulation.on(cluster.producers, || {
        producers::start(recorder, plan);
        if plan.waiting {
            waiting::start(recorder, &names, plan.pause_between_sends);
        }
    });
    simulation.on(cluster.consumers, || {
        if plan.elected {
            // A slave or a deposed master may serve a shorter queue, which the checker cannot distinguish from data
            // loss.
            consumers::watch(recorder, &names);
            for broker in cluster
                .brokers
                .iter()
                .filter(|broker| broker.plan.flush == engine::FlushMode::Sync)
            {
                let slave = broker.slave.as_ref().map(|slave| &slave.address);
                for address in slave.into_iter().chain([&broker.address]) {
                    consumers::watch_replica(recorder, &broker.name, address);
                }
            }
        } else {
            consumers::start(recorder, &names);
        }
        crate::applications::start(recorder, &names, plan.elected);
        if plan.waiting {
            popping::start(recorder, &names);
        }
    });
    let mut nemesis = Nemesis::new(cluster, plan, recorder);
    nemesis.inject_faults();
    nemesis.repair_all();
    // The regression seeds of the default scenario reproduce their bugs only under full load.
    recorder.calm.set(plan.elected || plan.waiting);
    verify::heal_and_drain(cluster, plan, recorder)
}

/// Starts the cluster, creates the topics, and tells the checker which losses this seed allows.
fn set_up(cluster: &Cluster, plan: &Plan, recorder: &Shared) -> Result<(), String> {
    let simulation = &cluster.simulation;
    simulation
        .run_until(|| cluster.all_ready(), SETUP_LIMIT)
        .map_err(|stopped| format!("the cluster failed to start: {stopped}"))?;
    let addresses: Vec<String> = cluster.brokers.iter().map(|broker| broker.address.clone()).collect();
    let waits = plan.waiting;
    // Topics whose deletion failed can fill tiny tables, and a broker then rightly refuses new groups.
    let groups = Habit::ALL
        .map(Habit::group)
        .into_iter()
        .chain([consumers::FINAL_GROUP, popping::GROUP]);
    let groups = plan.tiny_memory.then_some(groups);
    let creating = async move {
        let admin = Admin::new(&new_client());
        for address in addresses {
            for topic in [Some(TOPIC), waits.then_some(waiting::TOPIC)].into_iter().flatten() {
                admin.create_topic(&address, &topic_config(topic)).await?;
            }
            for group in groups.clone().into_iter().flatten() {
                let config = SubscriptionGroupConfig {
                    group_name: group.to_owned(),
                    ..SubscriptionGroupConfig::default()
                };
                admin.create_group(&address, &config).await?;
            }
        }
        Ok::<(), client::Error>(())
    };
    simulation
        .block_on(cluster.producers, creating, SETUP_LIMIT)
        .map_err(|stopped| format!("failed to create the topics: {stopped}"))?
        .map_err(|error| format!("failed to create the topics: {error}"))?;
    // Lets the topics become durable with async flush.
    simulation.run_for(Duration::from_secs(2));
    let mut history = recorder.history.borrow_mut();
    for broker in &cluster.brokers {
        if broker.plan.corrupt() {
            history.allow_corruption(&broker.name);
            recorder.corrupt(&broker.name);
        }
        for queue_id in 0..QUEUES.unsigned_abs() {
            let queue = history.queue(&broker.name, TOPIC, queue_id);
            if plan.retention {
                history.allow_retention(queue);
            }
        }
    }
    Ok(())
}
