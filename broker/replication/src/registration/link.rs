//! Keeps the broker registered with one name server: decides when a [`Session`] sends which topics, and replaces a
//! session that has ended.

use super::Registration;
use super::session::{Cursor, End, Identity, Mode, Session};
use crate::name_server_requests::{self as request, RegistrationError};
use crate::registration_status::State;
use metadata::pending_registration::WAIT_LIMIT;
use runtime::Instant;
use runtime::sync::{Notify, race};
use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

/// The registration period of a slave while no name server knows its master.
const MASTER_PERIOD: Duration = Duration::from_secs(1);
/// The number of pages that a periodic registration repeats, continuing where the previous one stopped. This restores
/// topics that were deleted only at the name server, at a cost that does not grow with the table.
const PAGES_PER_PERIOD: usize = 8;
/// The delay of [`Retry::Later`].
const LONG_RETRY_DELAY: Duration = Duration::from_secs(10);

/// The work that is pending for one name server.
#[derive(Debug, Default)]
pub(super) struct Link {
    address: String,
    /// The topics that have changed. Every attempt to register empties this, whether or not it succeeds.
    changes: RefCell<Vec<Rc<Vec<String>>>>,
    /// The number of the newest request, and of the newest one that has been handled.
    requested: Cell<u64>,
    handled: Cell<u64>,
    /// Since when requests have been pending without progress.
    pending_since: Cell<Option<Instant>>,
    wake: Notify,
    version_counter: Cell<i64>,
}

/// When the next session starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Retry {
    Now,
    /// After brokerHeartbeatInterval, or on the next request.
    Soon,
    /// After a long delay, or when the broker's identity changes. The attempt may send many pages and fail again.
    Later,
}

impl Link {
    pub(super) fn new(address: String) -> Link {
        Link {
            address,
            ..Link::default()
        }
    }

    pub(super) fn request(&self, number: u64, topics: &Rc<Vec<String>>) {
        if !topics.is_empty() {
            self.changes.borrow_mut().push(Rc::clone(topics));
        }
        self.requested.set(number);
        self.pending_since.update(|since| since.or(Some(Instant::now())));
        self.wake.notify_waiters();
    }

    pub(super) fn handled(&self) -> u64 {
        self.handled.get()
    }

    /// Whether a change has waited for this name server in vain, as on a half-open connection.
    pub(super) fn is_stalled(&self) -> bool {
        self.pending_since
            .get()
            .is_some_and(|since| since.elapsed() >= WAIT_LIMIT)
    }

    /// Runs until the task is aborted.
    pub(super) async fn run(self: Rc<Self>, owner: Rc<Registration>) {
        loop {
            let number = self.requested.get();
            // A session starts with all topics.
            self.changes.take();
            let Some(identity) = Identity::of(&owner.replica, &owner.control) else {
                self.finish(&owner, number);
                self.wake.notified().await;
                continue;
            };
            let retry = self.run_session(&owner, identity).await;
            let delay = match retry {
                Retry::Now => continue,
                Retry::Soon => Duration::from_millis(owner.replica.settings().config.broker_heartbeat_interval_ms),
                Retry::Later => LONG_RETRY_DELAY,
            };
            self.finish(&owner, number.max(self.handled.get()));
            let retry_early = async {
                while self.requested.get() == self.handled.get()
                    || (retry == Retry::Later && Identity::of(&owner.replica, &owner.control) == Some(identity))
                {
                    self.finish(&owner, self.requested.get());
                    self.wake.notified().await;
                }
            };
            let _whichever = runtime::timeout(delay, retry_early).await;
        }
    }

    async fn run_session(&self, owner: &Registration, identity: Identity) -> Retry {
        let number = self.requested.get();
        let connection = match request::connect(&owner.replica.settings(), &owner.rpc, &self.address).await {
            Ok(connection) => connection,
            Err(error) => return self.on_failure(owner, &error.into(), false),
        };
        let mut session = Session::new(
            &owner.replica,
            &owner.control,
            &self.address,
            &connection,
            identity,
            &self.version_counter,
        );
        let end = match self.send_all(&mut session, Mode::Replace).await {
            Ok(()) => {
                if owner.status().set(&self.address, State::Registered) != Some(State::Registered) {
                    tracing::info!(name_server = self.address, "registered with the name server");
                }
                self.finish(owner, number);
                let Err(end) = self.keep_registered(owner, &mut session).await;
                end
            }
            // Starting over at once could repeat forever.
            Err(End::Dropped) => End::Failed(RegistrationError::NotKept),
            Err(end) => end,
        };
        match end {
            End::Outdated => Retry::Now,
            End::Dropped => {
                tracing::info!(
                    name_server = self.address,
                    "the name server dropped this broker; registering all topics"
                );
                Retry::Now
            }
            End::Disconnected => {
                owner.status().set(&self.address, State::Disconnected);
                Retry::Soon
            }
            End::Failed(error) => self.on_failure(owner, &error, session.has_begun()),
        }
    }

    /// Sends the whole table. Changes are sent between its pages, so that they need not wait.
    async fn send_all(&self, session: &mut Session<'_>, mode: Mode) -> Result<(), End> {
        let mut cursor = session.send_page(None, mode).await?;
        while cursor.is_some() {
            cursor = session.send_page(cursor, mode).await?;
            self.send_changes(session).await?;
        }
        Ok(())
    }

    async fn send_changes(&self, session: &mut Session<'_>) -> Result<(), End> {
        let changes = self.changes.take();
        session
            .send_changes(changes.iter().flat_map(|topics| topics.iter()))
            .await
    }

    /// Sends changes and periodic registrations until the session ends.
    async fn keep_registered(&self, owner: &Registration, session: &mut Session<'_>) -> Result<Infallible, End> {
        let mut cursor: Cursor = None;
        let mut period_start = Instant::now();
        loop {
            let period_end = period_start + request::period(&owner.replica.settings().config);
            let seeks_master = owner.replica.should_replicate() && owner.replica.master_ha_address().is_none();
            let limit = if seeks_master {
                MASTER_PERIOD
            } else {
                period_end - Instant::now()
            };
            let work = async {
                while self.requested.get() == self.handled.get() && !session.is_closed() {
                    race(self.wake.notified(), owner.disconnected.notified()).await;
                }
            };
            let _whichever = runtime::timeout(limit, work).await;
            if session.is_closed() {
                return Err(End::Disconnected);
            }
            let (number, had_master) = (self.requested.get(), session.has_master());
            let has_changes = !had_master && !self.changes.borrow().is_empty();
            self.send_changes(session).await?;
            if Instant::now() >= period_end {
                period_start = Instant::now();
                for _page in 0..PAGES_PER_PERIOD {
                    cursor = session.send_page(cursor, Mode::AddMissing).await?;
                    if cursor.is_none() {
                        break;
                    }
                }
            } else if !has_changes {
                session.renew().await?;
            }
            if had_master && !session.has_master() {
                // The master may have left before it had registered all its topics.
                self.send_all(session, Mode::AddMissing).await?;
            }
            self.finish(owner, number);
        }
    }

    fn finish(&self, owner: &Registration, number: u64) {
        self.handled.set(number);
        self.pending_since
            .set((number < self.requested.get()).then(Instant::now));
        owner.report_progress();
    }

    fn on_failure(&self, owner: &Registration, error: &RegistrationError, has_begun: bool) -> Retry {
        let before = owner.status().set(&self.address, State::Failed(error.to_string()));
        if !matches!(before, Some(State::Failed(_))) {
            tracing::warn!(name_server = self.address, %error, "failed to register with the name server; will retry");
        }
        match error {
            // The connection stays open, because closing it would remove the routes that were accepted.
            RegistrationError::Rejected { .. } if !has_begun => Retry::Soon,
            RegistrationError::Rejected { .. } | RegistrationError::NotKept => Retry::Later,
            RegistrationError::Request(_) | RegistrationError::InvalidResponse(_) => {
                // The connection may be half open, so do not reuse it.
                owner.rpc.disconnect(&self.address);
                Retry::Soon
            }
        }
    }
}
