//! `cargo xtask test --all`: runs every suite that has not passed yet, and prints the time of each.

use super::progress::{self, Progress};
use super::suites::{self, Suite};
use crate::run;
use crate::tally::Tally;
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::Instant;

/// The suite's name, its tally and its seconds.
type Row = (String, Tally, u64);

#[derive(Debug)]
struct Run {
    file: PathBuf,
    progress: Mutex<Progress>,
}

pub(super) fn run(seed: Option<u32>, longer: u64) -> Result<Tally, String> {
    let started = Instant::now();
    let file = run::target().join("test-all.json");
    let progress = Progress::open(&file, progress::sources()?, seed)?;
    let plan = suites::all(progress.seed(), longer)?;
    let progress = Mutex::new(progress);
    let run = Run { file, progress };
    let mut rows = run.in_turn(&plan.alone)?;
    let (real_time, simulated) = std::thread::scope(|threads| {
        let simulated = threads.spawn(|| run.in_turn(&plan.simulated));
        let real_time = run.in_turn(&plan.real_time);
        (real_time, simulated.join().expect("running a suite does not panic"))
    });
    rows.extend(real_time?.into_iter().chain(simulated?));
    let mut total = Tally::default();
    for (name, tally, seconds) in rows {
        println!("{seconds:6} s  {name}: {tally}");
        total.add(tally);
    }
    println!("{:6} s  in total", started.elapsed().as_secs());
    // The next run starts from the beginning, with other seeds.
    if total.failed.is_empty() {
        std::fs::remove_file(&run.file).map_err(run::failed_to("remove", &run.file))?;
    }
    Ok(total)
}

impl Run {
    fn in_turn(&self, suites: &[Suite]) -> Result<Vec<Row>, String> {
        suites.iter().map(|suite| self.unless_passed(suite)).collect()
    }

    fn unless_passed(&self, suite: &Suite) -> Result<Row, String> {
        let progress = || self.progress.lock().expect("recording progress does not panic");
        let name = suite.to_string();
        if let Some((tally, seconds)) = progress().finished(&name) {
            println!(
                "==== {name}: passed earlier; delete {} to repeat it",
                self.file.display()
            );
            return Ok((name, tally, seconds));
        }
        println!("==== {name}");
        let started = Instant::now();
        let seed = progress().seed();
        let tally = suite
            .run(Some(seed))
            .unwrap_or_else(|cause| Tally::one_failed(&name, &cause));
        // The end of the run can be hours away, and an interrupted run never reaches it.
        tally.print_failures();
        println!("==== {name}: {tally}");
        let result = (tally, started.elapsed().as_secs());
        progress().record(&self.file, &name, &result)?;
        Ok((name, result.0, result.1))
    }
}
