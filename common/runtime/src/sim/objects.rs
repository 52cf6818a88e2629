//! The simulated object store, which all nodes share. It outlives their crashes and the loss of their disks.

use crate::objects::{Backend, Error, Listed, Operation, Response};
use crate::sim::Simulation;
use crate::sim::time::Sleep;
use crate::sim::world::World;
use crate::world::simulated;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

/// The longest time after its failure at which a write can still take effect.
pub const LATE_WRITE_MAX: Duration = Duration::from_secs(4);

/// The faults of object requests, each per million requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ObjectFaults {
    /// The request fails without an effect.
    pub failed: u32,
    /// The request takes effect, and the response is lost.
    pub ambiguous: u32,
    /// The write fails, and takes effect later.
    pub late: u32,
    /// The request takes seconds, and may time out.
    pub slow: u32,
    /// A bit of an uploaded object is flipped in transit.
    pub corrupted: u32,
}

#[derive(Debug, Default)]
pub(crate) struct Store {
    objects: BTreeMap<String, Bytes>,
    /// By the time at which they take effect.
    late: BTreeMap<(u64, u64), Write>,
    faults: ObjectFaults,
    capacity: Option<usize>,
    requests: BTreeMap<Operation, u64>,
}

#[derive(Debug)]
enum Write {
    Create(String, Bytes),
    Delete(String),
}

impl Store {
    fn write(&mut self, write: Write) -> Result<(), Error> {
        match write {
            Write::Create(name, _) if self.objects.contains_key(&name) => return Err(Error::AlreadyExists),
            Write::Create(_, bytes) if !self.has_room(bytes.len()) => return Err(Error::Full("simulated".to_owned())),
            Write::Create(name, bytes) => self.objects.insert(name, bytes),
            Write::Delete(name) => self.objects.remove(&name),
        };
        Ok(())
    }

    fn has_room(&self, bytes: usize) -> bool {
        let used = || self.objects.values().map(Bytes::len).sum::<usize>();
        self.capacity.is_none_or(|capacity| used() + bytes <= capacity)
    }

    fn apply_late_writes(&mut self, now: u64) {
        while let Some(entry) = self.late.first_entry().filter(|entry| entry.key().0 <= now) {
            let write = entry.remove();
            let _nobody_waits = self.write(write);
        }
    }
}

/// The back end of the bucket with this URL.
pub(crate) struct Simulated(pub(crate) String);

impl Simulated {
    fn key(&self, name: &str) -> String {
        format!("{}/{name}", self.0)
    }
}

impl Backend for Simulated {
    fn create(&self, name: String, bytes: Bytes) -> Response<()> {
        // A corrupt manifest could not be replaced. Real stores reject one, because its checksum is sent with it.
        let is_object = name.contains("/objects/");
        let bytes = if is_object { transfer(bytes) } else { bytes };
        Box::pin(write(Operation::Put, Write::Create(self.key(&name), bytes)))
    }

    fn get(&self, name: String, range: Range<u64>) -> Response<Bytes> {
        let key = self.key(&name);
        Box::pin(request(Operation::Get, move |store| {
            let bytes = store.objects.get(&key).ok_or(Error::NotFound)?;
            let within = |at| usize::try_from(at).unwrap_or(usize::MAX).min(bytes.len());
            Ok(bytes.slice(within(range.start)..within(range.end)))
        }))
    }

    fn list(&self, directory: String) -> Response<Vec<Listed>> {
        let prefix = self.key(&format!("{directory}/"));
        Box::pin(request(Operation::List, move |store| {
            let listed = store.objects.range(prefix.clone()..).map_while(|(key, bytes)| {
                let name = key.strip_prefix(&prefix)?.to_owned();
                let size = bytes.len() as u64;
                Some(Listed { name, size })
            });
            Ok(listed.filter(|listed| !listed.name.contains('/')).collect())
        }))
    }

    fn delete(&self, name: String) -> Response<()> {
        Box::pin(write(Operation::Delete, Write::Delete(self.key(&name))))
    }
}

fn world() -> Rc<World> {
    simulated().expect("a simulated bucket is used by its simulation").world
}

fn strikes(mark: &'static str, rate: impl Fn(&ObjectFaults) -> u32) -> bool {
    let world = world();
    let per_million = rate(&world.objects.borrow().faults);
    let strikes = per_million > 0 && world.chance(per_million);
    if strikes {
        world.count_mark(mark);
    }
    strikes
}

fn transfer(bytes: Bytes) -> Bytes {
    if bytes.is_empty() || !strikes("object corrupted in transit", |faults| faults.corrupted) {
        return bytes;
    }
    let mut copy = bytes.to_vec();
    copy[world().below_usize(bytes.len())] ^= 1;
    copy.into()
}

async fn travel() {
    let is_slow = strikes("object request slow", |faults| faults.slow);
    let most = Duration::from_millis(if is_slow { 7_000 } else { 5 });
    let delay = world().between(Duration::from_micros(200), most);
    let deadline = world().now().saturating_add(delay);
    Sleep::until(deadline).await;
}

fn failure() -> Error {
    Error::Unavailable("simulated failure".to_owned())
}

async fn write(operation: Operation, write: Write) -> Result<(), Error> {
    if !strikes("object write late", |faults| faults.late) {
        return request(operation, |store| store.write(write)).await;
    }
    let world = world();
    let at = world
        .now()
        .saturating_add(world.between(Duration::ZERO, LATE_WRITE_MAX));
    world
        .objects
        .borrow_mut()
        .late
        .insert((at, world.below(u64::MAX)), write);
    Err(failure())
}

async fn request<T>(operation: Operation, serve: impl FnOnce(&mut Store) -> Result<T, Error>) -> Result<T, Error> {
    travel().await;
    if strikes("object request failed", |faults| faults.failed) {
        return Err(failure());
    }
    let result = {
        let world = world();
        let mut store = world.objects.borrow_mut();
        store.apply_late_writes(world.now());
        *store.requests.entry(operation).or_default() += 1;
        serve(&mut store)
    };
    travel().await;
    if strikes("object response lost", |faults| faults.ambiguous) {
        return Err(failure());
    }
    result
}

impl Simulation {
    pub fn set_object_faults(&self, faults: ObjectFaults) {
        self.world.objects.borrow_mut().faults = faults;
    }

    /// Limits the total size of all objects.
    pub fn set_object_capacity(&self, bytes: usize) {
        self.world.objects.borrow_mut().capacity = Some(bytes);
    }

    /// All objects, by the URL of their bucket followed by a slash and their name.
    #[must_use]
    pub fn objects(&self) -> BTreeMap<String, Bytes> {
        let mut store = self.world.objects.borrow_mut();
        store.apply_late_writes(self.world.now());
        store.objects.clone()
    }

    /// Replaces an object, or deletes it.
    pub fn set_object(&self, key: &str, bytes: Option<Bytes>) {
        let objects = &mut self.world.objects.borrow_mut().objects;
        match bytes {
            Some(bytes) => objects.insert(key.to_owned(), bytes),
            None => objects.remove(key),
        };
    }

    /// The number of requests that have reached the object store.
    #[must_use]
    pub fn object_requests(&self, operation: Operation) -> u64 {
        self.world
            .objects
            .borrow()
            .requests
            .get(&operation)
            .copied()
            .unwrap_or(0)
    }
}
