//! Bounds the memory of the pending messages that are read together.

/// The size of the records that one delivery reads concurrently.
pub(crate) const DELIVERED_BYTES: usize = 4 << 20;

/// Takes items until their sizes reach `limit`. The last may exceed it, so that an item of any size makes progress.
pub(crate) fn up_to_bytes<T>(
    limit: usize,
    items: impl IntoIterator<Item = T>,
    size: impl Fn(&T) -> u32,
) -> impl Iterator<Item = T> {
    items.into_iter().scan(0, move |taken, item| {
        let has_room = *taken < limit;
        *taken += size(&item) as usize;
        has_room.then_some(item)
    })
}
