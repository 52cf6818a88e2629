//! Zipf distribution over topics: the topic of rank r is chosen with a probability proportional to 1 / r^s.

/// Picks indexes with a Zipf distribution.
#[derive(Clone, Debug)]
pub struct Zipf {
    /// Cumulative probabilities. The last is 1.
    sums: Vec<f64>,
}

impl Zipf {
    /// Creates a distribution over `count` indexes. An exponent of 0 makes it uniform.
    #[must_use]
    pub fn new(count: usize, exponent: f64) -> Zipf {
        #[expect(clippy::cast_precision_loss, reason = "there are fewer topics than 2^52")]
        let weights = (1..=count.max(1)).map(|rank| (rank as f64).powf(-exponent));
        let mut sum = 0.0;
        let mut sums: Vec<f64> = weights
            .map(|weight| {
                sum += weight;
                sum
            })
            .collect();
        sums.iter_mut().for_each(|part| *part /= sum);
        Zipf { sums }
    }

    /// Picks an index; 0 is the most likely. `random` must be uniformly distributed over all of `u64`.
    #[must_use]
    pub fn pick(&self, random: u64) -> usize {
        #[expect(clippy::cast_precision_loss, reason = "53 bits are left")]
        let share = (random >> 11) as f64 / (1_u64 << 53) as f64;
        self.sums.partition_point(|sum| *sum <= share).min(self.sums.len() - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_of_ten_gets_its_share_by_zipfs_law() {
        let zipf = Zipf::new(10, 1.0);
        let draws = 100_000_u64;
        let mut counts = [0_u64; 10];
        for number in 0..draws {
            // Evenly spaced inputs make the proportions exact.
            counts[zipf.pick(number * (u64::MAX / draws))] += 1;
        }
        let harmonic: f64 = (1..=10).map(|rank| 1.0 / f64::from(rank)).sum();
        for (rank, count) in (1..=10).zip(counts) {
            let expected = draws as f64 / f64::from(rank) / harmonic;
            assert!(
                (count as f64 - expected).abs() < 3.0,
                "rank {rank}: {count}, expected {expected}"
            );
        }
    }

    #[test]
    fn exponent_zero_is_uniform_and_reaches_both_ends() {
        let zipf = Zipf::new(4, 0.0);
        assert_eq!(
            [0, u64::MAX / 4 + 1, u64::MAX].map(|random| zipf.pick(random)),
            [0, 1, 3]
        );
    }
}
