//! Takes memory back from the waiting requests of a share whose limit has dropped below its use.

use super::Share;
use std::time::Duration;

/// Each round affects the holders of more than the limit divided by this.
const ROUNDS: [usize; 3] = [32, 512, usize::MAX];
/// The time in which other threads finish a round. Without it, a thread would evict its small holders while another
/// still has large ones.
const ROUND_TIME: Duration = Duration::from_millis(50);

/// An eviction of waiting requests, in rounds from the largest holders to the smallest.
#[derive(Debug)]
pub struct Recall<'a> {
    share: &'a Share,
    rounds_begun: usize,
}

impl Share {
    /// Waits until the whole share must take memory back.
    pub async fn recall(&self) -> Recall<'_> {
        let share = self.whole();
        share.overdrawn.notified().await;
        Recall { share, rounds_begun: 0 }
    }

    /// Waits until this holder must end a waiting request.
    pub async fn recalled(&self) {
        loop {
            let mut recall = self.recall().await;
            // Every waiting request has this future, so the timer must not be a part of it.
            while Box::pin(recall.next_round()).await {
                if recall.affects(self) {
                    return;
                }
            }
        }
    }
}

impl Recall<'_> {
    /// Returns false once the recall has ended.
    pub async fn next_round(&mut self) -> bool {
        if self.rounds_begun > 0 {
            crate::sleep(ROUND_TIME).await;
        }
        self.rounds_begun += 1;
        self.rounds_begun <= ROUNDS.len() && self.is_due()
    }

    /// Whether the share still needs memory back. It must also have room for the short requests of small holders.
    #[must_use]
    pub fn is_due(&self) -> bool {
        self.share.used() > self.share.limit() / 16 * 13
    }

    /// Whether the holder of this account must end a waiting request in the current round.
    #[must_use]
    pub fn affects(&self, account: &Share) -> bool {
        self.is_due() && account.used() > self.share.limit() / ROUNDS[self.rounds_begun - 1]
    }
}
