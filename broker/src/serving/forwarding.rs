//! Forwards requests from a slave to the current master, for clients that still contact a former master.
//!
//! By default, clients refresh their routes every 30 s and use the old master's address until then. A master that has
//! handed over, was restarted or was briefly unreachable is at that address as a slave much sooner.
//!
//! Each core forwards the requests of its own queues, in order and over one connection, so the sends of one client
//! connection to one queue keep their order. When the master changes, later requests wait for the forwarded ones.

use crate::core::Core;
use crate::core::forwarder::FORWARDED;
use crate::handlers::relay::{relay_fields, relay_response};
use crate::handlers::{counterpart, new_groups, requesters, send_back};
use crate::serving::request_table::{OnSlave, Row, row_of};
use crate::serving::send_quotas;
use metadata::error::Error;
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestKind;
use remoting::{Connection, RequestError};
use replication::tail_recovery::fixed_roles;
use runtime::sync::{Either, race};
use shard::requests::Request;
use std::rc::Rc;
use std::time::Duration;

/// Timeout of a forwarded request. It equals a producer's default send timeout.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The longest that the master holds a forwarded pop. It cannot see the consumer disconnect, and messages that it
/// delivers after that stay invisible. Consumers poll again after an empty response.
const POLL_TIME_MAX_MS: i64 = 1000;
const POLL_TIME: &str = "pollTime";
/// Timeout of a forwarded pop. It also allows for the master to hand over.
const HELD_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a request waits for a promotion, or for the requests that were forwarded to the previous master.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(1);
const HOPS_MAX: i64 = 4;

/// Serves a request on its home core, or forwards it to the master.
pub(crate) fn serve(core: &Rc<Core>, row: &Row, mut request: Request) {
    let forwarder = &core.forwarder;
    let may_wait = core.is_slave() || forwarder.is_running.get() || forwarder.has_in_flight();
    if !may_wait || !needs_master(core, row, &request) {
        return serve_here(core, row, request);
    }
    if !request.reserve_queued(&core.memory.queued) {
        let remark = "[OVERLOAD]system busy: too many requests are waiting for the master".to_owned();
        return core.refuse(&request.reply_to(), &Error::Busy(remark));
    }
    forwarder.waiting.borrow_mut().push(request);
    if !forwarder.is_running.replace(true) {
        runtime::spawn(run(Rc::clone(core)));
    }
}

fn needs_master(core: &Core, row: &Row, request: &Request) -> bool {
    row.is_forwarded(core.settings().assigned_identity.is_some()) && !is_repeated_reply(row, request)
}

fn writes(row: &Row, request: &Request) -> bool {
    matches!(row.on_slave, OnSlave::MastersOnly | OnSlave::Writes) && !is_repeated_reply(row, request)
}

/// Whether another replica has passed this reply on to find its requester. Such a reply is pushed, but not stored.
fn is_repeated_reply(row: &Row, request: &Request) -> bool {
    row.kind == RequestKind::Reply && counterpart::is_local_only(request)
}

fn serve_here(core: &Rc<Core>, row: &Row, mut request: Request) {
    request.memory.queued = None;
    if core.is_slave()
        && writes(row, &request)
        && let Some(problem) = fixed_roles::problem(&core.replica)
    {
        return core.refuse(&request.reply_to(), &Error::NotAvailable(problem));
    }
    if row.on_slave == OnSlave::MastersOnly && core.is_slave() {
        let error = Error::NotAvailable("this broker is a slave; send this request to its master".to_owned());
        return core.refuse(&request.reply_to(), &error);
    }
    if row.creates_group
        && let Some(group) = new_groups::missing_group(core, &request)
    {
        if let Err(error) = (row.check)(core, &request) {
            return core.refuse(&request.reply_to(), &error);
        }
        let was_slave = core.is_slave();
        return new_groups::serve_after_lookup(core, group, request, move |core, request| {
            let row = row_for(&request);
            match core.is_slave() == was_slave {
                true => (row.serve)(core, request),
                false => serve(core, row, request),
            }
        });
    }
    (row.serve)(core, request);
}

fn row_for(waiting: &Request) -> &'static Row {
    row_of(waiting.code()).expect("only requests with a row are dispatched")
}

/// How often a request was forwarded. An invalid count is taken for one.
fn hops(request: &Request) -> i64 {
    let field = request.frame.ext().get(FORWARDED);
    field.map_or(0, |hops| hops.to_cow().parse::<i64>().unwrap_or(1).max(1))
}

/// Forwards or serves the waiting requests until none is left.
async fn run(core: Rc<Core>) {
    let forwarder = &core.forwarder;
    let oldest = || forwarder.waiting.borrow().first().map(|first| first.arrived);
    while let Some(arrived) = oldest() {
        let master = core.replica.master_client().filter(|_master| core.is_slave());
        let has_changed = !forwarder.is_destination(master.as_ref());
        let must_wait = core.replica.is_being_promoted() || (has_changed && forwarder.has_in_flight());
        // A quota may delay the earlier requests when they reach the new master.
        let quota_delay = send_quotas::DELAY_MAX * u32::from(core.quotas.in_use());
        if must_wait && arrived.elapsed() < SWITCH_TIMEOUT + quota_delay {
            serve_returned(&core);
            runtime::sleep(POLL_INTERVAL).await;
            continue;
        }
        if has_changed {
            forwarder.destination.replace(Rc::new(master.clone()));
        }
        let connection = match &master {
            Some(master) => {
                let connecting = master.forwarding.connection(TIMEOUT);
                match race(connecting, core.replica.master_changed.notified()).await {
                    Either::First(connection) => Some(connection),
                    Either::Second(()) => continue,
                }
            }
            None => None,
        };
        for request in forwarder.waiting.take() {
            let row = row_for(&request);
            match &connection {
                Some(connection) if hops(&request) < HOPS_MAX => forward(&core, row, request, connection.clone()),
                _ => serve_here(&core, row, request),
            }
        }
    }
    forwarder.is_running.set(false);
}

/// On a new master, serves the requests that other brokers have forwarded. Those that this broker forwarded to the
/// former master come back this way, and the other requests are waiting for them.
fn serve_returned(core: &Rc<Core>) {
    if core.is_slave() {
        return;
    }
    let waiting = core.forwarder.waiting.take().into_iter();
    let (returned, direct): (Vec<_>, Vec<_>) = waiting.partition(|request| hops(request) > 0);
    core.forwarder.waiting.replace(direct);
    for request in returned {
        serve_here(core, row_for(&request), request);
    }
}

fn write_header(request: &Request, header: &mut HeaderWriter<'_>) {
    let poll_time = request.frame.ext().get(POLL_TIME);
    let poll_time_ms = poll_time.and_then(|time| time.to_cow().parse::<i64>().ok());
    if poll_time_ms.is_some_and(|time_ms| time_ms > POLL_TIME_MAX_MS) {
        relay_fields(request, header, &[FORWARDED, POLL_TIME]);
        header.put_i64(POLL_TIME, POLL_TIME_MAX_MS);
    } else {
        relay_fields(request, header, &[FORWARDED]);
    }
    header.put_i64(FORWARDED, hops(request) + 1);
    if request.frame.takes_errors_for_success() {
        header.put_bool(send_back::DROPS_MESSAGE, true);
    }
    if request.frame.discards_further_retries() {
        header.put_bool(send_back::DISCARDS_RETRIES, true);
    }
}

/// Writes a request to the master's connection immediately, and relays the response when it arrives.
fn forward(core: &Rc<Core>, row: &Row, mut request: Request, connection: Result<Rc<Connection>, RequestError>) {
    // Authorize here too, so that a refused request costs the master nothing.
    if let Err(error) = (row.check)(core, &request) {
        return core.refuse(&request.reply_to(), &error);
    }
    requesters::note(core, &request);
    let room = send_quotas::uncount_forwarded(core, &mut request);
    // The body may stay in the output to the master until it responds.
    let memory = request.memory.queued.take().filter(|_memory| room.is_none());
    let (to, request) = (request.reply_to(), &request);
    let fill = |header: &mut HeaderWriter<'_>| write_header(request, header);
    let sent = connection.and_then(|connection| connection.request(request.code(), fill, request.frame.body().clone()));
    let limit = if row.held { HELD_TIMEOUT } else { TIMEOUT };
    let destination = Rc::clone(&*core.forwarder.destination.borrow());
    let master = Option::clone(&destination).expect("a request is forwarded only to a known master");
    // Later requests do not wait for a long poll.
    let in_flight = (!row.held).then_some(destination);
    let core = Rc::clone(core);
    runtime::spawn(async move {
        let response = runtime::timeout(limit, async { sent?.await }).await;
        drop((in_flight, room, memory));
        match response.unwrap_or(Err(RequestError::TimedOut { limit })) {
            Ok(response) => relay_response(&core, &to, &response),
            Err(error) => {
                let address = &master.address;
                let remark = format!("this broker is a slave now, and its master at {address} is unavailable: {error}");
                core.refuse(&to, &Error::NotAvailable(remark));
            }
        }
    });
}
