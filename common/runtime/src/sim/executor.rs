//! The simulation's executor: runs the tasks of all nodes and cores in one thread, in seeded random order.
//!
//! Tasks run in rounds, and each round runs the ready tasks in random order. A task woken during a round randomly joins
//! this round or the next. A task that yields always waits for the next round, so all ready tasks run before it.

use crate::sim::CoreId;
use slab::Slab;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

pub(crate) type LocalFuture = Pin<Box<dyn Future<Output = ()>>>;

/// A task's slab index and its unique serial number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TaskId {
    slot: usize,
    pub(crate) serial: u64,
}

pub(crate) struct Task {
    id: TaskId,
    pub(crate) place: CoreId,
    /// The task's future; `None` while it is being polled.
    future: Option<LocalFuture>,
    waker: Arc<TaskWaker>,
}

/// Woken tasks, in order. Uses a mutex only because wakers must be `Sync`.
#[derive(Debug, Default)]
struct WakeQueue(Mutex<Vec<TaskId>>);

#[derive(Debug)]
pub(crate) struct TaskWaker {
    id: TaskId,
    queued: AtomicBool,
    yielded: AtomicBool,
    aborted: AtomicBool,
    queue: Arc<WakeQueue>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.queued.swap(true, Ordering::Relaxed) {
            lock(&self.queue.0).push(self.id);
        }
    }
}

/// The action for the selected task.
pub(crate) enum Drawn {
    Poll(CoreId, LocalFuture, Arc<TaskWaker>),
    /// The task was aborted, so its future must be dropped.
    Drop(CoreId, LocalFuture),
    /// The task cannot run because its node is paused.
    Held(CoreId),
    /// The task has finished since it was woken.
    Gone,
}

#[derive(Default)]
pub(crate) struct Executor {
    tasks: Slab<Task>,
    spawned: u64,
    woken: Arc<WakeQueue>,
    /// A scratch buffer that is swapped with the wake queue, so that a step does not allocate.
    taken: Vec<TaskId>,
    round: Vec<TaskId>,
    next_round: Vec<TaskId>,
}

impl Executor {
    /// Adds a task that is ready to run.
    pub(crate) fn add(&mut self, place: CoreId, future: LocalFuture) -> Arc<TaskWaker> {
        let _owner = super::heap::Owner::nobody();
        self.spawned += 1;
        let entry = self.tasks.vacant_entry();
        let id = TaskId {
            slot: entry.key(),
            serial: self.spawned,
        };
        let waker = Arc::new(TaskWaker {
            id,
            queued: AtomicBool::new(false),
            yielded: AtomicBool::new(false),
            aborted: AtomicBool::new(false),
            queue: Arc::clone(&self.woken),
        });
        entry.insert(Task {
            id,
            place,
            future: Some(future),
            waker: Arc::clone(&waker),
        });
        waker.wake_by_ref();
        waker
    }

    /// Selects the next task. `draw(bound)` returns a random number below `bound`.
    pub(crate) fn next(&mut self, mut draw: impl FnMut(u64) -> u64) -> Option<TaskId> {
        let mut woken = std::mem::take(&mut self.taken);
        std::mem::swap(&mut woken, &mut *lock(&self.woken.0));
        for id in woken.drain(..) {
            let yielded = self
                .task(id)
                .is_some_and(|task| task.waker.yielded.swap(false, Ordering::Relaxed));
            if yielded || draw(2) == 0 {
                self.next_round.push(id);
            } else {
                self.round.push(id);
            }
        }
        self.taken = woken;
        if self.round.is_empty() {
            std::mem::swap(&mut self.round, &mut self.next_round);
        }
        if self.round.is_empty() {
            return None;
        }
        let index = usize::try_from(draw(self.round.len() as u64)).unwrap_or(0);
        Some(self.round.swap_remove(index))
    }

    /// Takes the future of the selected task, unless `held(place)` returns true.
    pub(crate) fn take(&mut self, id: TaskId, held: impl FnOnce(CoreId) -> bool) -> Drawn {
        let Some(task) = self.task_mut(id) else {
            return Drawn::Gone;
        };
        if held(task.place) {
            return Drawn::Held(task.place);
        }
        task.waker.queued.store(false, Ordering::Relaxed);
        let place = task.place;
        let waker = Arc::clone(&task.waker);
        let Some(future) = task.future.take() else {
            return Drawn::Gone;
        };
        if waker.aborted.load(Ordering::Relaxed) {
            self.tasks.remove(id.slot);
            return Drawn::Drop(place, future);
        }
        Drawn::Poll(place, future, waker)
    }

    /// Puts a pending task's future back after polling. Returns the future instead if the task was removed in the
    /// meantime.
    pub(crate) fn put_back(&mut self, waker: &Arc<TaskWaker>, future: LocalFuture) -> Option<LocalFuture> {
        match self.task_mut(waker.id) {
            Some(task) => {
                task.future = Some(future);
                None
            }
            None => Some(future),
        }
    }

    pub(crate) fn remove(&mut self, waker: &TaskWaker) {
        if self.task(waker.id).is_some() {
            self.tasks.remove(waker.id.slot);
        }
    }

    /// Removes and returns the futures of all tasks whose core satisfies the predicate `of`.
    pub(crate) fn remove_all(&mut self, of: impl Fn(CoreId) -> bool) -> Vec<(CoreId, LocalFuture)> {
        let slots: Vec<usize> = self
            .tasks
            .iter()
            .filter(|(_slot, task)| of(task.place))
            .map(|(slot, _task)| slot)
            .collect();
        slots
            .into_iter()
            .filter_map(|slot| {
                let task = self.tasks.remove(slot);
                task.future.map(|future| (task.place, future))
            })
            .collect()
    }

    /// Reschedules the tasks of a node that was paused.
    pub(crate) fn release(&mut self, tasks: Vec<TaskId>) {
        self.next_round.extend(tasks);
    }

    /// The core of each unfinished task.
    pub(crate) fn places(&self) -> impl Iterator<Item = CoreId> {
        self.tasks.iter().map(|(_slot, task)| task.place)
    }

    fn task(&self, id: TaskId) -> Option<&Task> {
        self.tasks.get(id.slot).filter(|task| task.id == id)
    }

    fn task_mut(&mut self, id: TaskId) -> Option<&mut Task> {
        self.tasks.get_mut(id.slot).filter(|task| task.id == id)
    }
}

impl TaskWaker {
    pub(crate) fn serial(&self) -> u64 {
        self.id.serial
    }

    fn yield_round(self: &Arc<Self>) {
        self.yielded.store(true, Ordering::Relaxed);
        self.wake_by_ref();
    }
}

/// The join handle that [`crate::spawn`] returns for a simulated task.
#[derive(Debug)]
pub(crate) struct Join<T> {
    task: Option<Arc<TaskWaker>>,
    outcome: Arc<Mutex<Outcome<T>>>,
}

#[derive(Debug)]
enum Outcome<T> {
    Running(Option<Waker>),
    Done(T),
    Aborted,
}

/// Marks the task as aborted if its future is dropped before completion.
struct Finish<T>(Arc<Mutex<Outcome<T>>>);

impl<T> Finish<T> {
    fn set(&self, outcome: Outcome<T>) {
        let before = std::mem::replace(&mut *lock(&self.0), outcome);
        if let Outcome::Running(Some(waker)) = before {
            waker.wake();
        }
    }
}

impl<T> Drop for Finish<T> {
    fn drop(&mut self) {
        if matches!(*lock(&self.0), Outcome::Running(_)) {
            self.set(Outcome::Aborted);
        }
    }
}

/// Returns the future to run for `task`, and a handle for its output. Link the handle with [`Join::attach`].
pub(crate) fn joined<F>(task: F) -> (LocalFuture, Join<F::Output>)
where
    F: Future + 'static,
    F::Output: 'static,
{
    let outcome = Arc::new(Mutex::new(Outcome::Running(None)));
    let finish = Finish(Arc::clone(&outcome));
    let future = Box::pin(async move {
        let value = task.await;
        finish.set(Outcome::Done(value));
    });
    (future, Join { task: None, outcome })
}

impl<T> Join<T> {
    pub(crate) fn attach(&mut self, task: Option<Arc<TaskWaker>>) {
        self.task = task;
    }

    pub(crate) fn abort(&self) {
        if let Some(task) = &self.task {
            task.aborted.store(true, Ordering::Relaxed);
            task.wake_by_ref();
        }
    }

    pub(crate) fn is_finished(&self) -> bool {
        !matches!(*lock(&self.outcome), Outcome::Running(_))
    }

    pub(crate) fn poll(&self, cx: &mut Context<'_>) -> Poll<Option<T>> {
        let mut outcome = lock(&self.outcome);
        match std::mem::replace(&mut *outcome, Outcome::Aborted) {
            Outcome::Running(_waker) => {
                *outcome = Outcome::Running(Some(cx.waker().clone()));
                Poll::Pending
            }
            Outcome::Done(value) => Poll::Ready(Some(value)),
            Outcome::Aborted => Poll::Ready(None),
        }
    }
}

thread_local! {
    static POLLED: std::cell::RefCell<Option<Arc<TaskWaker>>> = const { std::cell::RefCell::new(None) };
}

/// Remembers which task is being polled, for [`yield_now`].
pub(crate) fn set_polled(task: Option<Arc<TaskWaker>>) {
    POLLED.with_borrow_mut(|polled| *polled = task);
}

/// Yields until the next scheduling round.
pub(crate) async fn yield_now() {
    let mut yielded = false;
    std::future::poll_fn(|cx: &mut Context<'_>| {
        if yielded {
            return Poll::Ready(());
        }
        yielded = true;
        POLLED.with_borrow(|polled| match polled {
            // Use the task's own waker, so that the executor sees the yield. Also wake `cx`, for combinators that poll
            // only their woken children.
            Some(task) => {
                task.yield_round();
                cx.waker().wake_by_ref();
            }
            None => cx.waker().wake_by_ref(),
        });
        Poll::Pending
    })
    .await;
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // One thread, and nothing that panics runs under these locks.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
