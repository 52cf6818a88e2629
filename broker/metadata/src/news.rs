//! News for the name servers: that there are some, and whether they have arrived.

use runtime::sync::Notify;
use std::cell::Cell;
use std::time::Duration;

/// How long a change of topics waits for the name servers. Clients give a request 3 s.
const LIMIT: Duration = Duration::from_secs(1);

/// What this broker has to tell the name servers, counted: a registration tells all that there was when it began.
#[derive(Debug, Default)]
pub struct News {
    there_is: Cell<u64>,
    told: Cell<u64>,
    /// For who registers.
    wanted: Notify,
    /// A registration has ended.
    ended: Notify,
    /// Somebody registers.
    is_read: Cell<bool>,
}

impl News {
    /// A topic has changed, or the name servers may know something else that is new.
    pub fn add(&self) {
        self.there_is.set(self.there_is.get() + 1);
        self.wanted.notify_one();
    }

    /// Waits for news.
    pub async fn come(&self) {
        self.wanted.notified().await;
    }

    /// A registration begins; the answer is for [`News::are_told`].
    pub fn read(&self) -> u64 {
        self.is_read.set(true);
        self.there_is.get()
    }

    /// A registration that began with these news has ended, well or not.
    pub fn are_told(&self, read: u64) {
        self.told.set(read);
        self.ended.notify_waiters();
    }

    /// Waits until the name servers have heard of all that is new now, if they answer: who is told that a topic is there asks them for it next.
    pub async fn arrive(&self) {
        let newest = self.there_is.get();
        let told = async {
            loop {
                let ended = self.ended.notified();
                if self.told.get() >= newest {
                    return;
                }
                ended.await;
            }
        };
        if self.is_read.get() {
            let _whichever = runtime::timeout(LIMIT, told).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::Instant;
    use std::rc::Rc;

    #[test]
    fn who_waits_goes_on_when_a_registration_ends_that_had_the_news() {
        let simulation = runtime::sim::Simulation::new(1, runtime::sim::Options::default());
        let node = simulation.node("broker", "10.0.0.1".parse().unwrap());
        let waited = Rc::new(Cell::new(None));
        let seen = Rc::clone(&waited);
        simulation.start(node, move || {
            let seen = Rc::clone(&seen);
            async move {
                let news = Rc::new(News::default());
                news.add();
                // Nobody registers yet.
                news.arrive().await;
                let older = news.read();
                news.add();
                let registration = Rc::clone(&news);
                runtime::spawn(async move {
                    runtime::sleep(Duration::from_millis(10)).await;
                    registration.are_told(older);
                    let newer = registration.read();
                    runtime::sleep(Duration::from_millis(10)).await;
                    registration.are_told(newer);
                });
                let start = Instant::now();
                news.arrive().await;
                let both = start.elapsed();
                news.add();
                news.arrive().await;
                seen.set(Some((both, start.elapsed() - both)));
            }
        });
        simulation
            .run_until(|| waited.get().is_some(), Duration::from_secs(5))
            .unwrap();
        let (both, silent) = waited.get().unwrap();
        assert!(both >= Duration::from_millis(20) && both < LIMIT, "{both:?}");
        assert!(silent >= LIMIT, "{silent:?}");
    }
}
