//! A histogram with fixed buckets, as exported in metrics.

/// The number of values in each bucket, and their sum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Histogram<const N: usize> {
    /// Bucket counts. A value is counted in the first bucket whose bound is >= the value.
    counts: [u64; N],
    above: u64,
    sum: u64,
}

impl<const N: usize> Default for Histogram<N> {
    fn default() -> Self {
        Histogram {
            counts: [0; N],
            above: 0,
            sum: 0,
        }
    }
}

impl<const N: usize> Histogram<N> {
    /// Records a value. `bounds` must be ascending and the same in every call.
    pub fn record(&mut self, bounds: &[u64; N], value: u64) {
        self.count_at(bounds, value, 1);
        self.add_sum(value);
    }

    /// Adds `times` to the bucket of `value`. The caller adds the sum separately, with [`Histogram::add_sum`].
    pub fn count_at(&mut self, bounds: &[u64; N], value: u64, times: u64) {
        match bounds.iter().position(|bound| value <= *bound) {
            Some(bucket) => self.counts[bucket] += times,
            None => self.above += times,
        }
    }

    pub fn add_sum(&mut self, more: u64) {
        self.sum = self.sum.saturating_add(more);
    }

    /// Adds the counts of another histogram with the same bounds.
    pub fn merge(&mut self, other: &Histogram<N>) {
        for (count, more) in self.counts.iter_mut().zip(other.counts) {
            *count += more;
        }
        self.above += other.above;
        self.sum = self.sum.saturating_add(other.sum);
    }

    /// Returns the cumulative count for each bound.
    pub fn up_to(&self) -> impl Iterator<Item = u64> {
        self.counts.iter().scan(0, |sum, count| {
            *sum += count;
            Some(*sum)
        })
    }

    #[must_use]
    pub fn count(&self) -> u64 {
        self.counts.iter().sum::<u64>() + self.above
    }

    #[must_use]
    pub fn sum(&self) -> u64 {
        self.sum
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_counts_for_each_bound_that_it_does_not_exceed() {
        let bounds = [10, 100];
        let mut histogram = Histogram::default();
        for value in [0, 10, 11, 100, 101] {
            histogram.record(&bounds, value);
        }
        let mut both = histogram;
        both.merge(&histogram);
        assert_eq!(histogram.up_to().collect::<Vec<_>>(), [2, 4]);
        assert_eq!((histogram.count(), histogram.sum()), (5, 222));
        assert_eq!((both.count(), both.sum()), (10, 444));
    }
}
