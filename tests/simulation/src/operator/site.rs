//! The simulated site as the operator sees it: machines, a supervisor that restarts servers, and a way to send
//! requests.

use super::intent::{BucketRetention, Timeline};
use super::ledger::Ledger;
use super::link::Link;
use super::logs::Logs;
use super::machines::{self, Machine};
use super::plan::Plan;
use runtime::Instant;
use runtime::sim::{self, DiskImage, Faults, NodeId, Simulation};
use std::cell::RefCell;
use std::net::IpAddr;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

pub(super) const HOUR: Duration = Duration::from_secs(3600);
/// Polling interval of the supervisor.
const TICK: Duration = Duration::from_millis(100);
/// Every request has a timeout, so a client task that takes longer is a bug of the simulation.
const CALL_LIMIT: Duration = Duration::from_secs(3600);

/// Why a seed ends early.
#[derive(Debug)]
pub(super) enum Stop {
    /// A property is violated.
    Failed(String),
    /// The cluster refuses to continue and has logged how to resolve that.
    Refused,
}

/// Undoes a fault.
#[derive(Clone, Copy, Debug)]
pub(super) enum Repair {
    Resume(NodeId),
    Heal(NodeId, NodeId),
    FreeDisk(NodeId),
    ObjectStore,
    ResumeTiering,
}

pub(super) struct Site {
    pub(super) plan: Plan,
    pub(super) began: Instant,
    pub(super) logs: Logs,
    pub(super) ledger: Rc<RefCell<Ledger>>,
    pub(super) link: Link,
    pub(super) client_node: NodeId,
    /// Broker machines first, then name servers, which contain the controllers.
    pub(super) machines: Vec<Machine>,
    /// The machine of the master when the cluster was last healthy.
    pub(super) master: usize,
    /// This many name servers, starting with the first, contain a controller.
    pub(super) controller_count: u8,
    pub(super) empty_disk: DiskImage,
    pub(super) repairs: Vec<(Instant, Repair)>,
    /// A write or sync may have failed, so that a shard may need a restart.
    pub(super) may_be_fenced: bool,
    /// When a disk was last replaced or copied. Brokers may then be unable to tell which replica is right.
    pub(super) last_replacement: Option<Instant>,
    /// No controller has lost its state since the cluster was last healthy.
    pub(super) controllers_intact: bool,
    history: Vec<String>,
    /// Declared last, because the other fields refer to it.
    pub(super) simulation: Simulation,
}

impl Drop for Site {
    fn drop(&mut self) {
        // Simulated sockets must be closed within their node.
        self.simulation.on(self.client_node, || {
            self.link = Link::new("10.0.0.1:9876", &self.ledger)
        });
    }
}

impl Site {
    pub(super) fn new(plan: Plan, logs: Logs) -> Site {
        let options = sim::Options {
            faults: Faults::none(),
            disk_capacity: machines::DISK_CAPACITY,
            tcp_timeout: Duration::from_secs(5),
            ..sim::Options::default()
        };
        let simulation = Simulation::new(plan.seed, options);
        let client_node = simulation.node("clients", IpAddr::from([10, 0, 2, 1]));
        simulation.start(client_node, runtime::signal::terminated);
        // Configuration updates are written to this file.
        let create = runtime::file::replace(Path::new(crate::cluster::CONFIG_FILE), Vec::new());
        let created = simulation.block_on(client_node, create, CALL_LIMIT);
        assert!(
            matches!(created, Ok(Ok(()))),
            "a file can be created on a disk without faults"
        );
        let empty_disk = simulation.backup(client_node);
        let ledger = Rc::new(RefCell::new(Ledger::new(72 * HOUR)));
        ledger.borrow_mut().has_failover = plan.brokers > 1;
        ledger.borrow_mut().bucket = plan.tiering.as_ref().map(|tiering| BucketRetention {
            default: Timeline::new(tiering.hours, simulation.now()),
            lost: None,
        });
        let site = Site {
            link: simulation.on(client_node, || Link::new(&machines::name_servers(&plan), &ledger)),
            machines: machines::create(&simulation, &plan, &empty_disk),
            master: 0,
            controller_count: plan.controllers,
            began: simulation.now(),
            repairs: Vec::new(),
            may_be_fenced: false,
            last_replacement: None,
            controllers_intact: true,
            history: Vec::new(),
            plan,
            logs,
            ledger,
            client_node,
            empty_disk,
            simulation,
        };
        site.publish_members();
        if site.plan.controllers == 0 {
            site.ledger.borrow_mut().fixed_master = Some((site.machines[0].address.clone(), 72 * HOUR));
        }
        site
    }

    pub(super) fn now(&self) -> Instant {
        self.simulation.now()
    }

    pub(super) fn draw(&self, bound: u64) -> u64 {
        self.simulation.draw(bound)
    }

    pub(super) fn draw_ms(&self, bound: u64) -> Duration {
        Duration::from_millis(self.draw(bound))
    }

    pub(super) fn pick<T: Copy>(&self, choices: &[T]) -> Option<T> {
        choices
            .get(usize::try_from(self.draw(choices.len() as u64)).ok()?)
            .copied()
    }

    /// Counts that a rare situation was reached.
    pub(super) fn mark(&self, name: &'static str) {
        self.simulation.on(self.client_node, || runtime::mark::hit(name));
    }

    /// Adds to the history that is printed with a failure.
    pub(super) fn note(&mut self, text: impl Into<String>) {
        let text = text.into();
        self.simulation
            .on(self.client_node, || tracing::info!("operator: {text}"));
        self.history.push(text);
    }

    pub(super) fn history(&self) -> String {
        let Plan {
            controllers,
            brokers,
            shards,
            sync_flush,
            disk_errors,
            ..
        } = self.plan;
        format!(
            "controllers={controllers} brokers={brokers} shards={shards} sync_flush={sync_flush} disk_errors={disk_errors}: {}",
            self.history.join(" ")
        )
    }

    /// Lets time pass, while faults end on schedule and the supervisor starts servers.
    pub(super) fn wait(&mut self, time: Duration) {
        let end = self.now() + time;
        loop {
            let now = self.now();
            let due: Vec<_> = self.repairs.extract_if(.., |(at, _repair)| *at <= now).collect();
            for (_at, repair) in due {
                self.repair(repair);
            }
            self.supervise();
            if now >= end {
                return;
            }
            self.simulation.run_for(TICK.min(end - now));
        }
    }

    /// Runs a task on the clients' machine.
    pub(super) fn call<T: 'static>(&self, task: impl Future<Output = T> + 'static) -> T {
        let outcome = self.simulation.block_on(self.client_node, task, CALL_LIMIT);
        outcome.expect("every request has a timeout")
    }

    /// Sends a request to the master until it succeeds: twice with the current faults, then with all faults ended.
    pub(super) fn insist<T: 'static>(
        &mut self,
        what: &str,
        request: impl AsyncFn(Link, String) -> Result<T, client::Error> + 'static,
    ) -> Result<T, Stop> {
        let (request, mut problem) = (Rc::new(request), String::new());
        for attempt in 0..5 {
            if attempt >= 2 {
                self.settle()?;
            }
            let (link, request) = (self.link.clone(), Rc::clone(&request));
            let outcome = self.call(async move {
                let master = link.master().await.ok_or("no route")?;
                let response = request(link.clone(), master.clone()).await;
                let error = response.as_ref().err().map(ToString::to_string);
                link.accept(&master, response).ok_or(error.unwrap_or_default())
            });
            match outcome {
                Ok(value) => return Ok(value),
                Err(error) => problem = error,
            }
            self.wait(TICK);
        }
        Err(Stop::Failed(format!(
            "failed to {what} in a healthy cluster: {problem}"
        )))
    }

    /// Repeats `check` until it passes; returns its last error if it still fails after `limit`.
    pub(super) fn eventually<T>(
        &mut self,
        limit: Duration,
        mut check: impl FnMut(&mut Site) -> Result<T, String>,
    ) -> Result<T, String> {
        let (deadline, mut pause) = (self.now() + limit, TICK);
        loop {
            let outcome = check(self);
            if outcome.is_ok() || self.now() >= deadline {
                return outcome;
            }
            self.wait(pause);
            pause = (pause + TICK).min(limit / 8);
        }
    }
}
