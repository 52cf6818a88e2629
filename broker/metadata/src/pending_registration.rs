//! Tracks the changes that have not yet been registered with the name servers.

use runtime::sync::Notify;
use std::cell::{Cell, RefCell};
use std::time::Duration;

/// How long a topic change waits for name server registration. Clients time out after 3 s.
pub const WAIT_LIMIT: Duration = Duration::from_secs(1);

/// Tracks changes that await name server registration. A registration covers all changes made before it started.
#[derive(Debug, Default)]
pub struct PendingRegistration {
    requested: Cell<u64>,
    registered: Cell<u64>,
    /// The topics that were created, updated or deleted since the last [`PendingRegistration::take_topics`].
    topics: RefCell<Vec<String>>,
    /// Wakes the registration task.
    wake: Notify,
    /// Signals that a registration has finished.
    finished: Notify,
    /// Whether a registration task is running.
    is_running: Cell<bool>,
}

impl PendingRegistration {
    /// Requests a registration, because the broker's role, its settings or its replica group may have changed.
    pub fn request(&self) {
        self.requested.set(self.requested.get() + 1);
        self.wake.notify_one();
    }

    /// Requests the registration of one topic that was created, updated or deleted.
    pub fn topic_changed(&self, topic: &str) {
        // The first registration includes all topics.
        if self.is_running.get() {
            self.topics.borrow_mut().push(topic.to_owned());
        }
        self.request();
    }

    /// Returns the topics that have changed since the last call.
    pub fn take_topics(&self) -> Vec<String> {
        self.topics.take()
    }

    /// Waits until a registration is requested.
    pub async fn wait_for_request(&self) {
        self.wake.notified().await;
    }

    /// Starts a registration. Pass the result to [`PendingRegistration::finish`].
    pub fn begin(&self) -> u64 {
        self.is_running.set(true);
        self.requested.get()
    }

    /// Finishes a registration, whether or not it succeeded. `covered` is the result of [`PendingRegistration::begin`].
    pub fn finish(&self, covered: u64) {
        self.registered.set(covered);
        self.finished.notify_waiters();
    }

    /// Waits up to [`WAIT_LIMIT`] until all changes so far are registered, because a client requests a topic's route right
    /// after creating the topic.
    pub async fn wait_until_registered(&self) {
        let newest = self.requested.get();
        let registered = async {
            loop {
                let finished = self.finished.notified();
                if self.registered.get() >= newest {
                    return;
                }
                finished.await;
            }
        };
        if self.is_running.get() {
            let _whichever = runtime::timeout(WAIT_LIMIT, registered).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::Instant;
    use std::rc::Rc;

    #[test]
    fn a_waiter_continues_once_a_registration_covers_its_change() {
        let simulation = runtime::sim::Simulation::new(1, runtime::sim::Options::default());
        let node = simulation.node("broker", "10.0.0.1".parse().unwrap());
        let waited = Rc::new(Cell::new(None));
        let seen = Rc::clone(&waited);
        simulation.start(node, move || {
            let seen = Rc::clone(&seen);
            async move {
                let pending = Rc::new(PendingRegistration::default());
                pending.request();
                // No registration task is running yet.
                pending.wait_until_registered().await;
                let older = pending.begin();
                pending.request();
                let registration = Rc::clone(&pending);
                runtime::spawn(async move {
                    runtime::sleep(Duration::from_millis(10)).await;
                    registration.finish(older);
                    let newer = registration.begin();
                    runtime::sleep(Duration::from_millis(10)).await;
                    registration.finish(newer);
                });
                let start = Instant::now();
                pending.wait_until_registered().await;
                let both = start.elapsed();
                pending.request();
                pending.wait_until_registered().await;
                seen.set(Some((both, start.elapsed() - both)));
            }
        });
        simulation
            .run_until(|| waited.get().is_some(), Duration::from_secs(5))
            .unwrap();
        let (both, timed_out) = waited.get().unwrap();
        assert!(both >= Duration::from_millis(20) && both < WAIT_LIMIT, "{both:?}");
        assert!(timed_out >= WAIT_LIMIT, "{timed_out:?}");
    }
}
