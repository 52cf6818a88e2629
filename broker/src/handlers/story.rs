//! GET_MESSAGE_STORY: what each group has done with a message. Runs on core 0.
//!
//! The verdicts follow from today's offsets and in-flight messages, and from the retries and dead letters in the key
//! index. The times of other events come from a scan of the log. Nothing is recorded for this request's sake.

mod lanes;
mod lookup;
mod timeline;
mod verdict;

use crate::core::Core;
use crate::handlers::{listing, permitted, progress};
use auth::Need;
use filter::Filter;
use lookup::{Copies, Found, Stored};
use metadata::error::Error;
use metadata::story::{Event, GroupStory, Note, State, Story, Verdict};
use protocol::access::{Access, Action};
use protocol::header::query::GetMessageStoryRequest;
use protocol::model::names::TOOLS_GROUP;
use runtime::{Instant, TimeSlice};
use shard::control::Control;
use shard::requests::{Call, Request};
use shard::response::{Outcome, Response};
use shard::{admission, message};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use verdict::Standing;

/// Each group can cost several lookups by key.
const GROUPS_MAX: usize = 256;
/// How often the copies are looked up again while a group keeps retrying.
const ROUNDS_MAX: usize = 4;

/// One group's part of the story.
#[derive(Debug)]
struct Group {
    name: String,
    /// Whether its filter matches the message; `None` if the filter is not known.
    is_wanted: Option<bool>,
    /// Set if its offsets say nothing about the message.
    unknown: Option<Note>,
    /// Its progress in the message's own queue.
    original: Standing,
    copies: Copies,
    /// Its progress with the latest copy.
    latest: Option<Standing>,
    scanned: Vec<Event>,
}

pub(crate) async fn get(core: Rc<Core>, control: Rc<Control>, call: Call<GetMessageStoryRequest>) -> Outcome {
    let mut story = story(&core, &control, &call).await?;
    if let Some(advertised) = core.advertised_to(&call.request.origin) {
        let events = story.groups.iter_mut().flat_map(|group| &mut group.events);
        let of_copies = events.filter_map(|event| event.offset_message_id.as_mut());
        let own = story.message.iter_mut().map(|subject| &mut subject.offset_message_id);
        for id in own.chain(&mut story.duplicates).chain(of_copies) {
            *id = advertised.ids(id);
        }
    }
    let body = listing::encode("the story", "request one group", move || story);
    Ok(Response::body(body.await?))
}

#[runtime::boxed(?Send)]
async fn story(core: &Rc<Core>, control: &Control, call: &Call<GetMessageStoryRequest>) -> Result<Story, Error> {
    let (header, began, mut story) = (&call.parameters, Instant::now(), Story::default());
    let permit = admission::permit(core, &call.request, Action::Sub, Arc::<str>::from(&*header.topic))?;
    let id = header.msg_id.as_deref().unwrap_or_default();
    let cursor = header.cursor.as_deref().map(timeline::Cursor::parse).transpose()?;
    let found = match header.copies_since {
        Some(_since_ms) => None,
        None => match lookup::message(core, &call.request, &permit, id).await? {
            None => return Ok(story),
            found => found,
        },
    };
    if let Some(found) = &found {
        (story.message, story.duplicates) = (Some(found.subject.clone()), found.duplicates.clone());
    }
    let state = found.as_ref().map(|found| found.subject.state);
    if matches!(state, Some(State::Withdrawn | State::Deleted)) {
        return Ok(story);
    }
    // Lite groups consume the message's copy in an LMQ.
    let topic = found.as_ref().map_or(&header.topic, |found| &found.stored.topic);
    let mut names = group_names(core, control, topic).await;
    let record = found.as_ref().map(|found| message::decode(&found.record)).transpose()?;
    let lanes = record.map_or_else(Vec::new, |record| lanes::of_message(core, &record, &header.topic));
    names.extend(lanes.iter().map(|lane| lane.name.to_string()));
    names.retain(|name| {
        header.consumer_group.as_ref().is_none_or(|only| only == name) && may_see(core, &call.request, name)
    });
    story.omitted_groups = names.len().saturating_sub(GROUPS_MAX);
    let names = names.into_iter().take(GROUPS_MAX).collect();
    let mut groups = describe(core, control, &header.topic, names, found.as_ref()).await?;
    let is_other_lane = |name: &str| {
        core.tables
            .borrow()
            .lane(name)
            .is_some_and(|lane| !lanes.contains(&lane))
    };
    for group in groups.iter_mut().filter(|group| is_other_lane(&group.name)) {
        (group.is_wanted, group.original) = (Some(false), Standing::of(Verdict::FilteredOut, None));
    }
    match &found {
        None => {
            let since_ms = header.copies_since.unwrap_or_default();
            follow_copies(core, &lookup::Origin::remote(&header.topic, id, since_ms), &mut groups).await?;
            groups.retain(|group| !group.copies.stored.is_empty() || group.copies.is_partial);
        }
        Some(found) if state == Some(State::Queued) => {
            let places = groups.iter().map(|group| Some((found.stored.clone(), group.is_wanted)));
            let standings = verdict::of_all(core, &groups, places.collect()).await?;
            for (index, standing) in standings {
                groups[index].original = standing;
            }
            let origin = lookup::Origin::of(&header.topic, found);
            follow_copies(core, &origin, &mut groups).await?;
            let budget = (header.scan_bytes.and_then(|bytes| u64::try_from(bytes).ok()), began);
            timeline::scan(core, &found.stored, cursor, budget, &mut groups, &mut story).await?;
            lanes::correct(core, &lanes, (&origin, found.subject.store_timestamp), &mut groups).await;
        }
        Some(_pending) => {
            for group in groups.iter_mut().filter(|group| group.is_wanted != Some(false)) {
                group.original = Standing::of(Verdict::Waiting, None);
            }
        }
    }
    story.groups = groups.into_iter().map(Group::conclude).collect();
    Ok(story)
}

/// The same permissions let a user read the group's offsets.
fn may_see(core: &Core, request: &Request, group: &str) -> bool {
    admission::allows(core, &request.principal, Need::Group(Action::SubOrGet, group))
        || permitted::has(core, request, Access::Cluster(Action::Get))
}

/// The groups that have an offset in a topic or subscribe to it.
async fn group_names(core: &Rc<Core>, control: &Control, topic: &str) -> BTreeSet<String> {
    let mut names = progress::existing_groups(core, topic).await;
    names.extend(
        control
            .consumer_groups
            .borrow()
            .subscribers(topic)
            .map(|name| name.to_string()),
    );
    names.extend(progress::broadcasting_groups(core, topic).await);
    names.remove(TOOLS_GROUP);
    names
}

async fn describe(
    core: &Core,
    control: &Control,
    topic: &str,
    names: Vec<String>,
    found: Option<&Found>,
) -> Result<Vec<Group>, Error> {
    let pairs = names.iter().map(|name| (name.clone(), topic.to_owned()));
    let mut of_requests = core.request_subscriptions(pairs.collect()).await;
    let record = found.map(|found| message::decode(&found.record)).transpose()?;
    let is_static = core.tables.borrow().static_topic(topic).is_some();
    let (mut groups, mut slice) = (Vec::new(), TimeSlice::start());
    for (index, name) in names.into_iter().enumerate() {
        let registered = control.consumer_groups.borrow().subscription(&name, topic).cloned();
        let subscription = registered.or_else(|| of_requests.remove(&index).map(Arc::new));
        let filter = subscription.and_then(|data| Filter::of(&data).ok());
        let is_lite = core
            .tables
            .borrow()
            .group(&name)
            .is_some_and(|group| group.lite.is_some());
        let is_wanted = filter
            .zip(record.as_ref())
            .map(|(filter, record)| filter.wants_tag(engine::tag_hash_of(record)) && filter.wants(record));
        let unknown = super::is_broadcasting(core, control, &name).then_some(Note::Broadcasting);
        groups.push(Group {
            name,
            is_wanted: is_wanted.or(is_lite.then_some(true)),
            unknown: unknown.or(is_static.then_some(Note::StaticTopic)),
            original: match is_wanted {
                Some(false) => Standing::of(Verdict::FilteredOut, None),
                _ => Standing::of(Verdict::Unknown, Some(Note::RetriesUnchecked)),
            },
            copies: Copies::default(),
            latest: None,
            scanned: Vec::new(),
        });
        slice.step().await;
    }
    Ok(groups)
}

/// Finds each group's retries and dead letters, and its progress with the latest one.
///
/// A consumer stores a copy before it commits. A position therefore counts only if no newer copy is found after it.
async fn follow_copies(core: &Rc<Core>, origin: &lookup::Origin, groups: &mut [Group]) -> Result<(), Error> {
    let mut open: Vec<usize> = (0..groups.len()).collect();
    for _round in 0..ROUNDS_MAX {
        let names: Vec<&str> = open.iter().map(|&index| groups[index].name.as_str()).collect();
        let found = lookup::copies(core, origin, &names).await;
        let mut places: Vec<Option<(Stored, Option<bool>)>> = vec![None; groups.len()];
        for (&index, copies) in open.iter().zip(found) {
            let group = &mut groups[index];
            let is_new = |last: &&Stored| group.copies.stored.last() != Some(last);
            if let Some(last) = copies.stored.last().filter(is_new) {
                group.latest = verdict::of_unqueued_copy(last);
                places[index] = group.latest.is_none().then(|| (last.clone(), Some(true)));
            }
            group.copies = copies;
        }
        open.clear();
        for (index, standing) in verdict::of_all(core, groups, places).await? {
            groups[index].latest = Some(standing.of_retry());
            open.extend(standing.is_passed.then_some(index));
        }
        if open.is_empty() {
            break;
        }
    }
    for index in open {
        groups[index].copies.is_partial = true;
    }
    Ok(())
}

impl Group {
    fn conclude(self) -> GroupStory {
        let standing = match (self.unknown, self.latest) {
            (Some(note), _) => Standing::of(Verdict::Unknown, Some(note)),
            (None, latest) => latest.unwrap_or(self.original),
        };
        let is_finished = self.latest.is_some() && matches!(standing.verdict, Verdict::Consumed | Verdict::DeadLetter);
        let may_repeat = is_finished && matches!(self.original.verdict, Verdict::Waiting | Verdict::Retrying);
        let mut events = self.scanned;
        events.extend(self.copies.stored.iter().map(Stored::event));
        events.sort_by_key(|event| event.timestamp);
        let mut story = GroupStory {
            consumer_group: self.name,
            verdict: standing.verdict,
            note: standing.note.or(may_repeat.then_some(Note::MayRepeat)),
            events,
        };
        if self.copies.is_partial {
            story.doubt_consumption();
        }
        story
    }
}
