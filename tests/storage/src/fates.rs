//! Selects the crash states of one crash point: all if there are few unsynced changes, or else the edge cases and a
//! random sample.

use runtime::sim::{Fate, Tear, Unsynced};

/// Up to this many changes, all subsets are checked.
const ALL_SUBSETS: usize = 6;
/// Number of random subsets for more changes.
const RANDOM_SUBSETS: usize = 64;
/// Torn variants per write.
const TEARS: usize = 6;

/// Returns distinct lists of outcomes, with one outcome per unsynced change.
pub(crate) fn all(unsynced: &[Unsynced], random: &mut fastrand::Rng) -> Vec<Vec<Fate>> {
    let count = unsynced.len();
    let mut found: Vec<Vec<Fate>> = Vec::new();
    let keep = |keeps: &dyn Fn(usize) -> bool| -> Vec<Fate> {
        let fate = |at| if keeps(at) { Fate::Kept } else { Fate::Lost };
        (0..count).map(fate).collect()
    };
    if count <= ALL_SUBSETS {
        found.extend((0..1_u32 << count).map(|subset| keep(&|at| subset >> at & 1 == 1)));
    } else {
        found.extend((0..=count).map(|length| keep(&|at| at < length)));
        found.extend((0..count).map(|dropped| keep(&|at| at != dropped)));
        found.extend((0..count).map(|kept| keep(&|at| at == kept)));
        for _ in 0..RANDOM_SUBSETS {
            let drawn: Vec<bool> = std::iter::repeat_with(|| random.bool()).take(count).collect();
            found.push(keep(&|at| drawn[at]));
        }
    }
    for (at, change) in unsynced.iter().enumerate() {
        let Unsynced::Write { sectors } = *change else { continue };
        if sectors < 2 {
            continue;
        }
        for _ in 0..TEARS {
            let tear = match random.u32(..3) {
                0 => Tear::First(random.usize(1..sectors)),
                1 => Tear::Last(random.usize(1..sectors)),
                _ => Tear::Mask(random.u64(..)),
            };
            // Earlier changes are kept. Later ones are all kept, all lost, or kept at random.
            let later = random.u32(..3);
            let drawn: Vec<bool> = std::iter::repeat_with(|| random.bool()).take(count).collect();
            let mut fates = keep(&|other| other < at || later == 0 || (later == 1 && drawn[other]));
            fates[at] = Fate::Torn(tear);
            found.push(fates);
        }
    }
    let mut once: Vec<Vec<Fate>> = Vec::new();
    for fates in found {
        if !once.contains(&fates) {
            once.push(fates);
        }
    }
    once
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_changes_get_every_subset_and_writes_are_torn_too() {
        let unsynced = [Unsynced::Name, Unsynced::Length, Unsynced::Write { sectors: 4 }];
        let fates = all(&unsynced, &mut fastrand::Rng::with_seed(1));
        let whole = fates
            .iter()
            .filter(|fates| !fates.iter().any(|fate| matches!(fate, Fate::Torn(_))));
        assert_eq!(whole.count(), 8);
        assert!(fates.len() > 8, "{} states", fates.len());
    }

    #[test]
    fn many_changes_get_every_prefix_and_each_single_drop_and_keep() {
        let unsynced = [Unsynced::Write { sectors: 1 }; 20];
        let fates = all(&unsynced, &mut fastrand::Rng::with_seed(1));
        let kept = |fates: &Vec<Fate>| fates.iter().filter(|fate| **fate == Fate::Kept).count();
        assert_eq!(fates.iter().filter(|fates| kept(fates) == 1).count(), 20);
        assert_eq!(fates.iter().filter(|fates| kept(fates) == 19).count(), 20);
        assert!(fates.len() > 60 && fates.len() <= 124, "{}", fates.len());
    }
}
