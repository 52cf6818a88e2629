//! `cargo xtask counts --wide`: the CPU time of each feature through each interface, in four shapes.
//!
//! It finds the paths that nobody has tuned, so each value is shown with its ratio to plain messages.

mod cluster;
mod grpc;
mod http2;
mod load;
mod remoting;
mod scenario;
mod tools;

use cluster::Cluster;
use scenario::{FEATURES, Feature, Interface, SHAPES, Scenario, Shape};
use std::collections::HashSet;
use std::io;
use std::path::Path;

const PHASES: [&str; 3] = ["send", "receive", "waiting"];
/// The number of values that are listed below the table.
const WORST: usize = 15;

/// The results of one row. A value is absent if the row has no such phase.
#[derive(Clone, Copy, Debug, Default)]
struct Costs {
    /// For each of the [`PHASES`].
    cpu_us: [Option<f64>; 3],
    /// The growth of the commitlog per message of the last phase.
    log_bytes: Option<f64>,
}

pub(crate) fn print_table(programs: &Path, patterns: &[String], cores: usize, runs: usize) -> io::Result<()> {
    let is_selected = |name: &str| patterns.iter().any(|pattern| name.contains(pattern));
    let measure = |scenario: &Scenario| load::measure(&Cluster::start(programs, cores)?, scenario, runs);
    let mut table = Table::default();
    for shape in &SHAPES {
        let scenarios = Interface::ALL.into_iter().flat_map(|interface| {
            let features = FEATURES.iter().filter(move |feature| feature.applies_to(interface));
            features.map(move |feature| Scenario::new(interface, feature, shape))
        });
        for scenario in scenarios.filter(|scenario| is_selected(&scenario.name)) {
            let reference = table.reference(scenario.interface, Some(scenario.feature), shape, measure)?;
            let costs = table.known(&scenario.name).map_or_else(|| measure(&scenario), Ok);
            table.add(&scenario.name, costs, reference);
        }
        let selected = tools::TOOLS
            .iter()
            .filter(|tool| shape.groups == 1 && is_selected(&tool.row(shape)));
        let selected: Vec<_> = selected.collect();
        if !selected.is_empty() {
            let reference = table.reference(Interface::Remoting, None, shape, measure)?;
            let cluster = Cluster::start(programs, cores)?;
            let backlog = tools::Backlog::write(&cluster, shape)?;
            for tool in selected {
                table.add(&tool.row(shape), backlog.measure(tool, runs), reference);
            }
        }
    }
    table.finish()
}

#[derive(Default)]
struct Table {
    measured: Vec<(String, Costs)>,
    /// Each ratio with its description.
    ratios: Vec<(f64, String)>,
    rows: usize,
    failures: usize,
}

impl Table {
    /// Returns the costs of plain messages of the shape's size, with the usual groups and queues. The plain rows of the
    /// other interfaces have those of remoting as their reference.
    fn reference(
        &mut self,
        interface: Interface,
        feature: Option<&Feature>,
        shape: &Shape,
        measure: impl Fn(&Scenario) -> io::Result<Costs>,
    ) -> io::Result<Costs> {
        let usual = SHAPES.iter().find(|usual| usual.body_bytes == shape.body_bytes);
        let (usual, plain) = (usual.expect("the shape itself matches"), &FEATURES[0]);
        let is_reference = usual.name == shape.name && feature.is_some_and(|feature| feature.name == plain.name);
        let scenario = Scenario::new(if is_reference { Interface::Remoting } else { interface }, plain, usual);
        if let Some(costs) = self.known(&scenario.name) {
            return Ok(costs);
        }
        let costs = measure(&scenario).map_err(|error| io::Error::other(format!("{}: {error}", scenario.name)))?;
        self.measured.push((scenario.name, costs));
        Ok(costs)
    }

    fn known(&self, name: &str) -> Option<Costs> {
        let found = self.measured.iter().find(|(known, _costs)| known == name);
        found.map(|(_name, costs)| *costs)
    }

    /// Prints a row. A failure does not cost the other rows.
    fn add(&mut self, name: &str, costs: io::Result<Costs>, reference: Costs) {
        if self.rows == 0 {
            println!("| Row | Send, µs | Receive, µs | Waiting, µs | Log bytes |\n|---|---:|---:|---:|---:|");
        }
        self.rows += 1;
        let costs = match costs {
            Ok(costs) => costs,
            Err(error) => {
                self.failures += 1;
                eprintln!("counts: {name} failed: {error}");
                return println!("| {name} | failed | | | |");
            }
        };
        self.measured.push((name.to_owned(), costs));
        let cells = [0, 1, 2].map(|phase| {
            let Some((cpu_us, plain_us)) = costs.cpu_us[phase].zip(reference.cpu_us[phase]) else {
                return "-".to_owned();
            };
            let ratio = cpu_us / plain_us;
            let description = format!("{name}, {}: {cpu_us:.1} µs", PHASES[phase]);
            self.ratios.push((ratio, description));
            format!("{cpu_us:.1} ({ratio:.1}x)")
        });
        let log_bytes = costs.log_bytes.map_or("-".to_owned(), |bytes| format!("{bytes:.0}"));
        println!("| {name} | {} | {log_bytes} |", cells.join(" | "));
    }

    fn finish(mut self) -> io::Result<()> {
        if self.rows == 0 {
            let problem = "no row matches --wide; use a part of a name such as grpc/fifo/small";
            return Err(io::Error::other(problem));
        }
        self.ratios.sort_by(|one, other| other.0.total_cmp(&one.0));
        println!("\nHighest ratios, at most one for each feature:\n");
        let mut features = HashSet::new();
        let is_first =
            |(_ratio, description): &&(f64, String)| features.insert(description.split('/').nth(1).map(str::to_owned));
        for (ratio, description) in self.ratios.iter().filter(is_first).take(WORST) {
            println!("- {ratio:.1}x {description}");
        }
        match self.failures {
            0 => Ok(()),
            failures => Err(io::Error::other(format!(
                "{failures} rows failed; their errors are above"
            ))),
        }
    }
}
