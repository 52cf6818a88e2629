//! The connections and telemetry streams that use one client ID.
//!
//! A second stream is usually a reconnect, whose predecessor may never be seen to close. But the official Rust client's
//! ID is `HOST@PID#COUNTER`, which containers on one host's network share. Only further calls tell the two cases apart.

use crate::api::wire::{PubSub, Settings};
use crate::clients::caller::Caller;
use bytes::Bytes;
use runtime::Instant;
use runtime::sync::{Notify, mpsc};
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Every client makes a call within 30 s.
const QUIET_MAX: Duration = Duration::from_secs(45);
/// Beyond this number, the link that has been quiet longest is forgotten.
const LINKS_MAX: usize = 16;

/// The links of one ID, in the order of their latest settings.
#[derive(Default)]
pub(crate) struct Links(Vec<Link>);

/// The proxy's side of a telemetry stream.
#[derive(Clone)]
pub(crate) struct Stream {
    pub(crate) commands: mpsc::Sender<Bytes>,
    /// Notified to end the stream.
    pub(crate) close: Arc<Notify>,
}

/// An open stream, and the effective settings that were last sent on it.
#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) peer: SocketAddr,
    pub(crate) stream: Stream,
    pub(crate) settings: Arc<Settings>,
}

/// A stream, a connection whose stream has ended, or a connection of a Rust client.
struct Link {
    peer: SocketAddr,
    connection: Weak<()>,
    session: Option<Session>,
    since: Instant,
    last_call: Instant,
}

impl Stream {
    pub(crate) fn is(&self, other: &Stream) -> bool {
        self.commands.same_channel(&other.commands)
    }
}

impl Session {
    /// The topics of a producer.
    pub(crate) fn topics(&self) -> impl Iterator<Item = &String> {
        let topics = match &self.settings.pub_sub {
            Some(PubSub::Publishing(publishing)) => &publishing.topics[..],
            _ => &[],
        };
        topics.iter().map(|topic| &topic.name)
    }
}

impl Link {
    fn has(&self, stream: &Stream) -> bool {
        self.session.as_ref().is_some_and(|session| session.stream.is(stream))
    }

    fn is_open(&self) -> bool {
        self.session.is_some() || self.connection.strong_count() > 0
    }

    fn is_alive(&self) -> bool {
        self.is_open() && self.last_call.elapsed() < QUIET_MAX
    }
}

impl Links {
    pub(crate) fn on_settings(&mut self, caller: &Caller, session: Session) {
        let now = Instant::now();
        let known = self.0.iter().find(|link| link.has(&session.stream));
        let since = known.map_or(now, |link| link.since);
        let is_replaced =
            |link: &Link| link.has(&session.stream) || (link.peer == caller.peer && link.session.is_none());
        self.0.retain(|link| !is_replaced(link));
        self.add(caller, Some(session), (since, now));
    }

    /// Records a heartbeat or receive. Returns whether the ID has several links.
    pub(crate) fn on_call(&mut self, caller: &Caller, now: Instant) -> bool {
        // Of several streams on one connection, the earlier ones may be left over.
        match self.0.iter_mut().rfind(|link| link.peer == caller.peer) {
            Some(link) => link.last_call = now,
            None if caller.may_share_id() => self.add(caller, None, (now, now)),
            None => {}
        }
        self.0.len() > 1
    }

    fn add(&mut self, caller: &Caller, session: Option<Session>, (since, last_call): (Instant, Instant)) {
        self.0.retain(Link::is_open);
        if self.0.len() >= LINKS_MAX {
            let quietest = (0..self.0.len()).min_by_key(|&at| (self.0[at].session.is_some(), self.0[at].last_call));
            self.0.remove(quietest.expect("the list is not empty"));
        }
        self.0.reserve_exact(1);
        self.0.push(Link {
            peer: caller.peer,
            connection: Weak::clone(&caller.connection),
            session,
            since,
            last_call,
        });
    }

    /// Returns when the stream began, unless it is unknown.
    pub(crate) fn on_stream_end(&mut self, stream: &Stream) -> Option<Instant> {
        let link = self.0.iter_mut().find(|link| link.has(stream))?;
        link.session = None;
        Some(link.since)
    }

    /// Handles a termination. Returns true if another client with this ID may still be running. The caller's own link is
    /// then forgotten, so that it does not count at that client's termination.
    pub(crate) fn on_termination(&mut self, caller: &Caller) -> bool {
        // Behind an HTTP/2 load balancer, a client's own stream can be on another connection than its calls.
        let own = self.0.iter().rposition(|link| link.peer == caller.peer);
        let others = self
            .0
            .iter()
            .enumerate()
            .filter(|(at, link)| Some(*at) != own && link.is_alive());
        let others = others.filter(|(_at, link)| link.session.is_some() || caller.may_share_id());
        let is_shared = others.count() > usize::from(own.is_none() && !caller.may_share_id());
        if let Some(own) = own.filter(|_own| is_shared) {
            self.0.remove(own);
        }
        is_shared
    }

    /// The open streams, the one with the latest settings first.
    pub(crate) fn sessions(&self) -> impl Iterator<Item = &Session> + Clone {
        self.0.iter().rev().filter_map(|link| link.session.as_ref())
    }

    /// The same for those whose connection has made a call after `time`, which the predecessor of a reconnect does not.
    pub(crate) fn active_after(&self, time: Instant) -> impl Iterator<Item = &Session> {
        let active = self
            .0
            .iter()
            .rev()
            .filter(move |link| link.is_alive() && link.last_call > time);
        active.filter_map(|link| link.session.as_ref())
    }

    /// The addresses of the streams that are known to belong to other clients than `stream`.
    pub(crate) fn addresses_beside(&self, stream: &Stream) -> Vec<String> {
        let Some(own) = self.0.iter().find(|link| link.has(stream)) else {
            return Vec::new();
        };
        let overlaps = |link: &&Link| link.last_call.min(own.last_call) >= link.since.max(own.since);
        let others = self
            .0
            .iter()
            .filter(|link| link.session.is_some() && link.peer != own.peer && link.is_alive());
        others.filter(overlaps).map(|link| link.peer.to_string()).collect()
    }

    /// The memory of the links, apart from the settings.
    pub(crate) fn bytes(&self) -> usize {
        self.0.capacity() * size_of::<Link>()
    }
}
