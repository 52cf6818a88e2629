//! The values of one group in one topic, by queue.

use protocol::model::QueueId;

/// Sorted by queue ID. It has no spare capacity, because there is one for each pair and most have a single entry.
#[derive(Debug, Default)]
pub struct ByQueue<V>(Vec<(QueueId, V)>);

impl<V: Default> ByQueue<V> {
    #[must_use]
    pub fn get(&self, queue_id: QueueId) -> Option<&V> {
        self.index_of(queue_id).ok().map(|index| &self.0[index].1)
    }

    pub fn get_mut(&mut self, queue_id: QueueId) -> Option<&mut V> {
        self.index_of(queue_id).ok().map(|index| &mut self.0[index].1)
    }

    /// Also returns whether the entry is new.
    pub fn get_or_default(&mut self, queue_id: QueueId) -> (&mut V, bool) {
        let found = self.index_of(queue_id);
        let index = found.unwrap_or_else(|index| {
            self.0.reserve_exact(1);
            self.0.insert(index, (queue_id, V::default()));
            index
        });
        (&mut self.0[index].1, found.is_err())
    }

    #[must_use]
    pub fn entries(&self) -> &[(QueueId, V)] {
        &self.0
    }

    pub fn remove(&mut self, queue_id: QueueId) -> Option<V> {
        let (_queue_id, value) = self.0.remove(self.index_of(queue_id).ok()?);
        self.0.shrink_to_fit();
        Some(value)
    }

    pub fn retain(&mut self, mut keeps: impl FnMut(&mut V) -> bool) {
        self.0.retain_mut(|(_queue_id, value)| keeps(value));
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.0.iter_mut().map(|(_queue_id, value)| value)
    }

    fn index_of(&self, queue_id: QueueId) -> Result<usize, usize> {
        self.0.binary_search_by_key(&queue_id, |(id, _value)| *id)
    }
}
