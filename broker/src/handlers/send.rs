//! SEND_MESSAGE (V1 and V2) and SEND_BATCH_MESSAGE, including one-way sends.
//!
//! Runs on the queue's home core without waiting. The record is encoded directly into the shard's tail block, and the
//! response is sent when its group commit completes ([`shard::core_shard::commits`]).

use crate::core::Core;
use crate::handlers::send_back::client_limit;
use crate::handlers::{requesters, static_topics};
use auth::{Need, Permit};
use config::settings::Settings;
use delivery::destination::{Destination, retry_or_dead_letter};
use delivery::incoming::{Incoming, Timing};
use delivery::timers::Timers;
use delivery::{delayed_messages, lmq, transactions};
use engine::{NewMessage, QueueSlot};
use metadata::copies::Topic;
use metadata::error::Error;
use protocol::access::Action;
use protocol::ext::ExtText;
use protocol::header::send::SendHeader;
use protocol::lite_topic;
use protocol::message::batch::BatchItems;
use protocol::message::properties::{self, names};
use protocol::message::sys_flag;
use protocol::model::{QueueId, names as topics};
use protocol::request_code::RequestKind;
use shard::admission;
use shard::context::work::TASK_BYTES;
use shard::message::{OwnedMessage, with_room};
use shard::replies::{Recipient, ResponseInfo};
use shard::requests::Request;
use shard::store::{Purpose, Sender};
use smallvec::SmallVec;
use std::rc::Rc;

/// The maximum number of messages per batch. Each uses about 500 bytes of memory while it is being stored, and 33 bytes
/// in the response.
const BATCH_MESSAGES_MAX: usize = 50_000;
/// The usual size of the properties that are added to a timer, delayed or half message.
const PENDING_PROPERTIES_SIZE: usize = 160;

/// A decoded and authorized send request, with its target queue.
struct SendRequest<'a> {
    core: &'a Rc<Core>,
    settings: &'a Settings,
    request: &'a Request,
    header: &'a SendHeader<'a>,
    permit: Permit<&'a str>,
    queue_id: QueueId,
}

/// Serves a send on its home core.
pub(crate) fn serve(core: &Rc<Core>, mut request: Request) {
    if core.tables.borrow().has_static_topics() && !is_reply(&request) && static_topics::has_moved(core, &request) {
        return static_topics::reroute(core, request);
    }
    let mut incoming = core.incoming.borrow_mut();
    match send(core, &request, &mut incoming) {
        Ok(None) => {}
        Ok(Some((queue_id, home))) => {
            drop(incoming);
            request.chosen_queue = Some(queue_id);
            core.forward(home, request);
        }
        Err(Error::TopicNotExist(topic)) if core.tables.borrow().topic(&topic).is_none() => {
            drop(incoming);
            create_topic_and_send(core, request);
        }
        Err(error) => {
            core.stats.put_refused();
            core.refuse(&request.reply_to(), &error);
        }
    }
}

/// Authorizes a send without serving it.
///
/// # Errors
/// The request is malformed, or its sender may not write to the topic.
pub(crate) fn check(core: &Core, request: &Request) -> Result<(), Error> {
    permit(core, request, &decode(core, request)?.topic).map(drop)
}

fn decode<'r>(core: &Core, request: &'r Request) -> Result<SendHeader<'r>, Error> {
    SendHeader::decode(request.frame.ext()).map_err(|error| admission::malformed(core, request, error))
}

pub(crate) fn permit<'t>(core: &Core, request: &Request, topic: &'t str) -> Result<Permit<&'t str>, Error> {
    if !is_reply(request) {
        return admission::permit(core, request, Action::Pub, topic);
    }
    admission::decide(core, request, |guard, rights| {
        guard.permit_reply(rights, &request.principal, topic)
    })
}

/// Stores a message or a batch. If the broker chooses another queue, stores nothing and returns that queue and its home
/// core.
///
/// # Errors
/// The request is rejected. Nothing has been stored.
fn send(core: &Rc<Core>, request: &Request, incoming: &mut Incoming) -> Result<Option<(QueueId, usize)>, Error> {
    let header = decode(core, request)?;
    let permit = permit(core, request, &header.topic)?;
    core.last_send.set(Some(request.arrived));
    let settings = &*core.settings();
    let topic = core.tables.borrow().topic(&header.topic);
    let topic = topic.ok_or_else(|| Error::TopicNotExist(header.topic.to_string()))?;
    check_allowed(settings, &header, &topic)?;
    let size = request.frame.body().len();
    if size > settings.max_message_size {
        return Err(Error::too_large(format_args!(
            "the message body is {size} bytes, more than maxMessageSize={}",
            settings.max_message_size
        )));
    }
    if header.queue_id < 0 && request.chosen_queue.is_none() && topic.write_queues > 0 {
        // The client lets the broker choose the queue.
        let chosen = u32::try_from(runtime::rng::random_below(topic.write_queues.into())).ok();
        let chosen = chosen.and_then(QueueId::new).unwrap_or(QueueId::ZERO);
        return Ok(Some((chosen, core.map.core_of(core.map.home(&header.topic, chosen)))));
    }
    let sent = SendRequest {
        core,
        settings,
        request,
        header: &header,
        permit,
        queue_id: queue_of(&header, &topic, request)?,
    };
    if header.batch || request.code().kind() == RequestKind::Batch {
        return sent.store_batch(&topic).map(|()| None);
    }
    let sent_properties = header.properties.as_ref().unwrap_or(&ExtText::Plain(""));
    incoming.read(sent_properties, &settings.added_properties, |id| {
        core.make_unique_id(id)
    })?;
    check_key(incoming, &topic)?;
    if incoming.names_requester() {
        requesters::note(core, request);
    }
    let by_priority = queue_of_priority(incoming, &topic).filter(|_queue_id| !is_reply(request));
    // In a static topic, only the client chooses the queue.
    let by_priority = by_priority.filter(|_queue_id| core.tables.borrow().static_topic(&header.topic).is_none());
    if let Some(queue_id) = by_priority.filter(|&queue_id| queue_id != sent.queue_id) {
        return Ok(Some((
            queue_id,
            core.map.core_of(core.map.home(&header.topic, queue_id)),
        )));
    }
    let destination = Destination::of(&header.topic, incoming, settings)?;
    check_transaction_flag(&header, destination)?;
    let lite_queue = lite_queue_of(incoming, &topic)?;
    let lmqs = incoming.lmqs();
    let lmqs_enabled = lmq::is_dispatch_enabled(settings, &header.topic);
    // LMQs may be enabled by the time a pending message is delivered.
    let is_pending = !matches!(destination, Destination::Queue | Destination::Retry(_));
    if let Some(names) = lmqs.filter(|_names| (lmqs_enabled || is_pending) && lite_queue.is_none()) {
        let needs: Vec<Need<'_>> = lmq::names_of(names)
            .map(|name| Need::Topic(Action::Pub, name))
            .collect();
        admission::require(core, request, &needs)?;
    }
    let lmqs = lmqs.filter(|_names| lmqs_enabled);
    let lmqs = lite_queue.as_deref().or(lmqs);
    if let Some(lmqs) = lmqs {
        lmq::check(lmqs, size)?;
    }
    if destination == Destination::Queue && lmqs.is_none() {
        return sent.store(incoming).map(|()| None);
    }
    let mut message = sent.owned(incoming);
    if let Some(lite_queue) = &lite_queue {
        message.set_property(names::INNER_MULTI_DISPATCH, lite_queue);
    }
    let features = core.delivery.of(core.home_shard(&message.topic, message.queue_id)?);
    if let Destination::Timer(due_ms) = destination {
        let limit = settings.config.timer_congest_num_each_slot;
        core.delivery.timer_congestion.admit(due_ms, limit)?;
    }
    match destination {
        Destination::Queue => {
            lmq::dispatch_and_respond(&core.store, message, sent.sender());
            return Ok(None);
        }
        Destination::DelayLevel(level) => delayed_messages::delay(settings, &mut message, level),
        Destination::Timer(due_ms) if !features.timers.accepts(due_ms) => {
            sent.store_in_reopened_lane(&features.timers, message, due_ms);
            return Ok(None);
        }
        Destination::Timer(due_ms) => drop(features.timers.schedule(&mut message, due_ms)),
        Destination::Half => {
            features.transactions.check_room(&message)?;
            transactions::prepare(&core.map, &mut message);
        }
        Destination::Retry(group) => {
            if let Some(origin) = message.property(names::RETRY_TOPIC) {
                admission::require_retry_origin(core, request, group, origin)?;
            }
            // A consumer may have copied the properties of a transactional message.
            message.sys_flag = sys_flag::with_transaction(message.sys_flag, sys_flag::TRANSACTION_NONE);
            sent.send_to_retry_topic(group, message);
            return Ok(None);
        }
    }
    core.store.store_and_respond(message, Purpose::Send, sent.sender());
    Ok(None)
}

/// Rejects a prepared or rollback flag on a non-transactional message. The store does not add such records to a consume
/// queue, so the message would never be delivered.
fn check_transaction_flag(header: &SendHeader<'_>, destination: Destination<'_>) -> Result<(), Error> {
    let is_hidden = matches!(
        sys_flag::transaction(header.sys_flag),
        sys_flag::TRANSACTION_PREPARED | sys_flag::TRANSACTION_ROLLBACK
    );
    if is_hidden && !matches!(destination, Destination::Half | Destination::Retry(_)) {
        return Err(Error::MessageIllegal(format!(
            "sysFlag={} marks a transactional message, but the property {}=true is missing; the message was not stored",
            header.sys_flag,
            names::TRAN_MSG
        )));
    }
    Ok(())
}

/// Checks that a message sent to a compacted topic has a key.
fn check_key(message: &Incoming, topic: &Topic) -> Result<(), Error> {
    if topic.is_compacted && !message.has_key() {
        return Err(Error::MessageIllegal(format!(
            "Required message key is missing: topic {} has cleanup.policy=COMPACTION; the message was not stored",
            topic.name
        )));
    }
    Ok(())
}

/// The LMQ of the message's lite topic, if it has one.
fn lite_queue_of(message: &Incoming, topic: &Topic) -> Result<Option<String>, Error> {
    let Some(lite_topic) = message.lite_topic().filter(|_name| topic.lite.is_some()) else {
        return Ok(None);
    };
    lite_topic::check(lite_topic).map_err(|error| Error::MessageIllegal(error.to_string()))?;
    Ok(Some(lite_topic::light_queue(&topic.name, lite_topic)))
}

/// The queue for a message with a priority. A higher priority maps to a higher queue ID.
fn queue_of_priority(message: &Incoming, topic: &Topic) -> Option<QueueId> {
    QueueId::new(message.priority()?.min(topic.write_queues.checked_sub(1)?))
}

/// Whether the request is a reply message. A reply has already been pushed to the requester when it reaches this
/// module, so rerouting it would push it twice.
fn is_reply(request: &Request) -> bool {
    request.code().kind() == RequestKind::Reply
}

impl SendRequest<'_> {
    /// Stores one message in its queue.
    fn store(&self, incoming: &Incoming) -> Result<(), Error> {
        let shard = self.core.home_shard(&self.header.topic, self.queue_id)?;
        let mut keys = SmallVec::<&str, 8>::new();
        incoming.index_keys(&incoming.place(), |key| keys.push(key));
        let message = NewMessage {
            body: self.request.frame.body(),
            properties: incoming.stored(),
            tag_hash: incoming.tag_hash(),
            keys: &keys,
            ..self.message(shard.queue(&self.header.topic, self.queue_id)?)
        };
        let appended = shard.append(&self.permit, &message, incoming.wait())?;
        let notice = self.notice(incoming.wait(), incoming.unique_id());
        shard.respond_when_stored(std::slice::from_ref(&appended), notice);
        Ok(())
    }

    /// Stores a batch at consecutive queue offsets. Either all its messages are stored in one group commit, or none is.
    fn store_batch(&self, topic: &Topic) -> Result<(), Error> {
        if self.header.topic.starts_with(topics::RETRY_PREFIX) {
            return Err(Error::MessageIllegal(format!(
                "batch request does not support retry group {}",
                self.header.topic
            )));
        }
        check_transaction_flag(self.header, Destination::Queue)?;
        let mut items = Vec::new();
        for item in BatchItems::new(self.request.frame.body()).take(BATCH_MESSAGES_MAX + 1) {
            items.push(item.map_err(|error| Error::MessageIllegal(error.to_string()))?);
        }
        if items.len() > BATCH_MESSAGES_MAX {
            return Err(Error::MessageIllegal(format!(
                "the batch has more than {BATCH_MESSAGES_MAX} messages; fix: split it"
            )));
        }
        if items.is_empty() {
            return Err(Error::MessageIllegal("the batch has no messages".to_owned()));
        }
        let sent = self.header.properties.as_ref().map(|sent| sent.to_cow());
        if sent
            .as_deref()
            .is_some_and(|sent| Timing::of(sent).delay_level().is_some())
        {
            return Err(Error::MessageIllegal("a batch cannot have a delay level".to_owned()));
        }
        let added = self.settings.added_properties.as_str().len();
        let mut incoming = Incoming::with_capacity(items.iter().map(|item| item.properties.len() + 1 + added).sum());
        let mut places = Vec::with_capacity(items.len());
        for item in &items {
            self.read_batch_item(&mut incoming, &item.properties, topic)?;
            places.push(incoming.place());
        }
        let (mut keys, mut key_ranges) = (Vec::with_capacity(2 * items.len()), Vec::with_capacity(items.len()));
        for place in &places {
            let start = keys.len();
            incoming.index_keys(place, |key| keys.push(key));
            key_ranges.push(start..keys.len());
        }
        let shard = self.core.home_shard(&self.header.topic, self.queue_id)?;
        let common = self.message(shard.queue(&self.header.topic, self.queue_id)?);
        let messages: Vec<NewMessage<'_>> = items
            .iter()
            .zip(&places)
            .zip(key_ranges)
            .map(|((item, place), key_range)| NewMessage {
                flag: item.flag,
                body: item.body,
                properties: incoming.stored_at(place),
                tag_hash: place.tag_hash,
                keys: &keys[key_range],
                ..common
            })
            .collect();
        let stored = shard.append_all(&self.permit, &messages)?;
        let unique_id = sent.as_deref().and_then(|sent| properties::get(sent, names::UNIQ_KEY));
        shard.respond_when_stored(&stored, self.notice(true, unique_id.unwrap_or_default()));
        Ok(())
    }

    /// Adds a message's properties to `incoming`, and checks that a batch may contain the message.
    fn read_batch_item(&self, incoming: &mut Incoming, properties: &str, topic: &Topic) -> Result<(), Error> {
        incoming.read_next(properties, &self.settings.added_properties, |id| {
            self.core.make_unique_id(id)
        })?;
        check_key(incoming, topic)?;
        // A committed message keeps `TRAN_MSG` when it is consumed and forwarded. A batch that begins a transaction has
        // the prepared flag, and was rejected for that.
        incoming.ignore_transaction();
        if Destination::of(&self.header.topic, incoming, self.settings)? != Destination::Queue {
            return Err(Error::MessageIllegal(
                "a batch cannot contain delayed messages; send them individually".to_owned(),
            ));
        }
        let has_lmqs = incoming.lmqs().is_some() && lmq::is_dispatch_enabled(self.settings, &self.header.topic);
        if has_lmqs || lite_queue_of(incoming, topic)?.is_some() {
            return Err(Error::MessageIllegal(
                "a batch cannot contain messages for LMQs or lite topics; send them individually".to_owned(),
            ));
        }
        Ok(())
    }

    /// The queue ID reported to the client. For a static topic, this is the logical queue ID.
    fn client_queue_id(&self) -> QueueId {
        self.request.logical.map_or(self.queue_id, |logical| logical.queue_id)
    }

    fn sender(&self) -> Sender {
        Sender::new(&self.permit, self.request, self.client_queue_id())
    }

    /// Builds a message template with the fields common to all messages in the request.
    fn message(&self, queue: QueueSlot) -> NewMessage<'_> {
        NewMessage {
            queue,
            topic: &self.header.topic,
            queue_id: self.queue_id,
            flag: self.header.flag,
            sys_flag: self.header.sys_flag,
            born_timestamp: self.header.born_timestamp,
            born_host: self.request.origin.peer,
            store_host: self.settings.store_host,
            reconsume_times: self.header.reconsume_times,
            prepared_transaction_offset: 0,
            body: &[],
            properties: "",
            tag_hash: 0,
            keys: &[],
            in_consume_queue: true,
        }
    }

    fn notice<'a>(&self, wait: bool, unique_id: &'a str) -> ResponseInfo<'a> {
        ResponseInfo {
            recipient: Recipient::Client(self.request.reply_to()),
            queue_id: self.client_queue_id(),
            offset_delta: self.request.logical.map_or(0, |logical| logical.delta),
            accepted: self.request.arrived,
            wait,
            unique_id,
            recall_handle: None,
        }
    }

    /// An owned copy of the message, which can be sent to another core.
    fn owned(&self, incoming: &Incoming) -> OwnedMessage {
        OwnedMessage {
            topic: self.permit.topic().to_owned(),
            queue_id: self.queue_id,
            flag: self.header.flag,
            sys_flag: self.header.sys_flag,
            born_timestamp: self.header.born_timestamp,
            born_host: self.request.origin.peer,
            reconsume_times: self.header.reconsume_times,
            prepared_transaction_offset: 0,
            body: self.request.reserved_body(),
            properties: with_room(incoming.stored(), PENDING_PROPERTIES_SIZE),
            tag_hash: incoming.tag_hash(),
        }
    }

    /// Reopens a timer lane and stores a timer message in it. Used when the wall clock has stepped back so far that no
    /// open lane accepts the message's due time.
    fn store_in_reopened_lane(&self, timers: &Rc<Timers>, mut message: OwnedMessage, due_ms: i64) {
        let (store, timers) = (Rc::clone(&self.core.store), Rc::clone(timers));
        let sender = self.sender();
        runtime::spawn(async move {
            if let Err(error) = timers.open_lane(due_ms).await {
                return store.refuse_send(&sender, &error);
            }
            timers.schedule(&mut message, due_ms);
            store.store_and_respond(message, Purpose::Send, sender);
        });
    }

    /// Handles a message that a consumer sends directly to its retry topic.
    fn send_to_retry_topic(&self, group: &str, message: OwnedMessage) {
        let (core, group, to) = (Rc::clone(self.core), group.to_owned(), self.request.reply_to());
        let sender = self.sender();
        let mut max = client_limit(self.request, self.header.max_reconsume_times);
        if let Some(max) = max.as_mut().filter(|max| max.discards_beyond) {
            // In its own copies, ali-ons states one retry more than it accepts.
            max.retries = max.retries.saturating_sub(1);
        }
        let work = core.start_work(&to, message.size() + TASK_BYTES);
        runtime::spawn(async move {
            let _work = work;
            match retry_or_dead_letter(&core.delivery, &group, max, message).await {
                Ok(message) => core.store.store_and_respond(message, Purpose::Delivery, sender),
                Err(error) => core.refuse(&to, &error),
            }
        });
    }
}

/// Checks that the topic currently accepts messages from clients.
fn check_allowed(settings: &Settings, header: &SendHeader<'_>, topic: &Topic) -> Result<(), Error> {
    let accepts_from = settings.config.start_accept_send_request_time_stamp;
    if accepts_from > 0 && runtime::wall_clock_ms() < accepts_from {
        return Err(Error::System(
            "broker unable to service, until startAcceptSendRequestTimeStamp".to_owned(),
        ));
    }
    // As in RocketMQ, write permissions take effect through the route. A producer keeps its old route for up to 30 s,
    // and a rejection would lose its one-way messages. Only an ordered topic must stop at once.
    if !settings.writable() && topic.order {
        return Err(Error::NoPermission(format!(
            "the broker[{}] sending message is forbidden: topic {} is ordered, and brokerPermission is read-only",
            settings.store_host.ip(),
            header.topic
        )));
    }
    if topics::NOT_SENDABLE_TOPICS.contains(&&*header.topic) {
        return Err(Error::NoPermission(format!(
            "Sending message to topic[{}] is forbidden.",
            header.topic
        )));
    }
    Ok(())
}

fn queue_of(header: &SendHeader<'_>, topic: &Topic, request: &Request) -> Result<QueueId, Error> {
    if let Some(chosen) = request.chosen_queue {
        return Ok(chosen);
    }
    let queues = topic.write_queues.max(topic.read_queues);
    QueueId::from_wire(header.queue_id)
        .filter(|queue_id| queue_id.get() < queues)
        .ok_or_else(|| {
            Error::InvalidParameter(format!(
                "request queueId[{}] is illegal: topic {} has {queues} queues on this broker; refresh its route",
                header.queue_id, header.topic
            ))
        })
}

/// Auto-creates a send request's topic, then reroutes the request. Rejects the request if the topic may not be created.
fn create_topic_and_send(core: &Rc<Core>, request: Request) {
    let (core, to) = (Rc::clone(core), request.reply_to());
    let work = core.start_work(&to, request.size() + TASK_BYTES);
    runtime::spawn(async move {
        let _work = work;
        match core.create_topic_of(&request).await {
            // This core's copy of the tables received the topic before the call returned.
            Ok(()) => core.reroute(request),
            Err(error) => {
                core.stats.put_refused();
                core.refuse(&to, &error);
            }
        }
    });
}
