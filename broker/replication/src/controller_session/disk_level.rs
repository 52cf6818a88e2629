//! Reports how full the disk is, so that the controllers replace a full master only by a slave with more room.
//!
//! Replicas often fill up and recover together, but notice it at different times. A master therefore reports the lowest
//! pressure of the last seconds, and a slave the highest.

use super::ControllerSession;
use super::eligibility::{Health, Unfit};
use engine::DiskPressure;
use std::rc::Rc;
use std::time::Duration;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// The last samples, oldest first.
pub(super) type DiskSamples = [DiskPressure; 3];

impl ControllerSession {
    /// Samples the pressure. This has its own task, because a stalled disk must not delay heartbeats.
    pub(super) async fn sample_disk(self: Rc<Self>) {
        loop {
            let mut pressure = highest(&self.health().await);
            // An idle shard may not have noticed that another program has filled the disk. Retention reports errors.
            if self.replica.is_slave()
                && let Some(shard) = self.replica.own_shards().next()
            {
                let measured = shard.engine.measure_disk_pressure().await;
                pressure = pressure.max(measured.unwrap_or(DiskPressure::NearlyFull));
            }
            self.disk_samples
                .update(|[_oldest, older, last]| [older, last, pressure]);
            runtime::sleep(SAMPLE_INTERVAL).await;
        }
    }

    pub(super) fn recent_disk_pressure(&self, cores: &[Health]) -> DiskPressure {
        let choose = if self.replica.is_slave() { Ord::max } else { Ord::min };
        self.disk_samples.get().into_iter().fold(highest(cores), choose)
    }

    /// The value of [`controller::rules::incarnation::Report::disk_level`].
    pub(super) fn disk_level(&self, cores: &[Health], unfit: Option<Unfit>) -> u8 {
        let pressure = match unfit {
            None => self.recent_disk_pressure(cores),
            Some(Unfit::DiskFull) => DiskPressure::RefusesMetadata,
            // Even a full slave is a better master.
            Some(_) => DiskPressure::None,
        };
        match pressure {
            DiskPressure::None => 0,
            DiskPressure::NearlyFull => 1,
            DiskPressure::RefusesMessages => 2,
            DiskPressure::RefusesDeliveries => 3,
            DiskPressure::RefusesMetadata => 4,
        }
    }
}

fn highest(cores: &[Health]) -> DiskPressure {
    cores.iter().map(|logs| logs.disk_pressure).max().unwrap_or_default()
}
