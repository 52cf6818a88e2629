//! One seed from its begin to its verdict.

use crate::cluster::Cluster;
use crate::nemesis::Nemesis;
use crate::plan::{Options, Plan};
use crate::producers::{QUEUES, TOPIC, new_client, topic_config};
use crate::recorder::{Recorder, Shared};
use crate::{consumers, judge, popping, producers, waiting};
use client::Admin;
use runtime::sim::Report as WorldReport;
use std::rc::Rc;
use std::time::Duration;

/// Virtual time for a cluster without faults to come up.
const SETUP_LIMIT: Duration = Duration::from_secs(30);

/// What became of a seed.
#[derive(Debug)]
pub struct Outcome {
    /// What the world did.
    pub world: WorldReport,
    /// Messages that came to consumers that pop.
    pub popped: u64,
    /// Timers and transactions that were sent.
    pub waited: u64,
    /// What the checker says.
    pub messages: checker::Report,
    /// Equal in two runs of one seed.
    pub trace_hash: u64,
    /// Why it failed, if it did.
    pub failure: Option<String>,
}

/// Plays one seed.
///
/// # Panics
/// When code of the cluster does: that is a failure too.
#[must_use]
pub fn run(seed: u64, options: &Options) -> Outcome {
    if options.operator || options.transient {
        return crate::operator::run(seed, options);
    }
    let plan = Plan::new(seed, options);
    let recorder = Rc::<Recorder>::default();
    let cluster = Cluster::new(&plan);
    let verdict = play(&cluster, &plan, &recorder);
    let (world, trace_hash) = (cluster.simulation.report(), cluster.simulation.trace_hash());
    // The world's tasks hold the recorder.
    drop(cluster);
    let recorder = Rc::try_unwrap(recorder).expect("nothing of the world outlives it");
    let mut complaints = recorder.popped_again();
    complaints.extend(recorder.complaints.take());
    let messages = recorder.history.take().check();
    let mut failures: Vec<String> = verdict.err().into_iter().collect();
    failures.extend(complaints);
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

fn play(cluster: &Cluster, plan: &Plan, recorder: &Shared) -> Result<(), String> {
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
            // Who reads from a slave, or from a master that does not know yet that it is none, sees an older queue, which a history cannot
            // tell from one that has lost something.
            consumers::watch(recorder, &names);
        } else {
            consumers::start(recorder, &names);
        }
        if plan.waiting {
            popping::start(recorder, &names);
        }
    });
    let mut nemesis = Nemesis::new(cluster, plan, recorder);
    nemesis.rage();
    nemesis.mend_everything();
    // Seeds of the first kind have found what they found with a load that goes on.
    recorder.calm.set(plan.elected || plan.waiting);
    judge::heal_and_drain(cluster, plan, recorder)
}

/// Lets the cluster come up, makes the topic, and tells the history what this seed's promises are.
fn set_up(cluster: &Cluster, plan: &Plan, recorder: &Shared) -> Result<(), String> {
    let simulation = &cluster.simulation;
    simulation
        .run_until(|| cluster.all_ready(), SETUP_LIMIT)
        .map_err(|stopped| format!("the cluster does not come up: {stopped}"))?;
    let addresses: Vec<String> = cluster.brokers.iter().map(|broker| broker.address.clone()).collect();
    let waits = plan.waiting;
    let creating = async move {
        let admin = Admin::new(&new_client());
        for address in addresses {
            for topic in [Some(TOPIC), waits.then_some(waiting::TOPIC)].into_iter().flatten() {
                admin.create_topic(&address, &topic_config(topic)).await?;
            }
        }
        Ok::<(), client::Error>(())
    };
    simulation
        .block_on(cluster.producers, creating, SETUP_LIMIT)
        .map_err(|stopped| format!("topics are not made: {stopped}"))?
        .map_err(|error| format!("topics are not made: {error}"))?;
    // Then they are durable in asynchronous flush too.
    simulation.run_for(Duration::from_secs(2));
    let mut history = recorder.history.borrow_mut();
    for broker in &cluster.brokers {
        if broker.plan.damaged() {
            history.allow_damage(&broker.name);
            recorder.damaged(&broker.name);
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
