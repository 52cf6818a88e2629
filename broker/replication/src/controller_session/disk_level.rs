//! Reports how full the disk is, so that the controllers replace a full master only by a slave with more room.
//!
//! Replicas often fill up and recover together, but notice it at different times. A master therefore reports the lowest
//! pressure of the last seconds, and a slave the highest.

use super::eligibility::{Health, Unfit};
use engine::DiskPressure;

/// The last samples, oldest first.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DiskSamples([DiskPressure; 3]);

impl DiskSamples {
    pub(super) fn add(&mut self, pressure: DiskPressure) {
        let [_oldest, older, last] = self.0;
        self.0 = [older, last, pressure];
    }

    pub(super) fn recent(self, cores: &[Health], is_slave: bool) -> DiskPressure {
        let choose = if is_slave { Ord::max } else { Ord::min };
        self.0.into_iter().fold(highest(cores), choose)
    }

    /// The value of [`controller::rules::incarnation::Report::disk_level`].
    pub(super) fn level(self, cores: &[Health], is_slave: bool, unfit: Option<Unfit>) -> u8 {
        let pressure = match unfit {
            None => self.recent(cores, is_slave),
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

pub(super) fn highest(cores: &[Health]) -> DiskPressure {
    cores.iter().map(|logs| logs.disk_pressure).max().unwrap_or_default()
}
