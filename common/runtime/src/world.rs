//! The thread-local context that routes calls to the real system or to a simulated node.
//!
//! While a simulation polls a task, [`enter`] has set the task's node as the context. Compiled only with the feature
//! `sim`.

use crate::sim::NodeContext;
use crate::sim::heap::Owner;
use std::cell::{Cell, RefCell};

thread_local! {
    // Separate from HERE: a flag without a destructor is read with one load.
    static SIMULATED: Cell<bool> = const { Cell::new(false) };
    static HERE: RefCell<Option<NodeContext>> = const { RefCell::new(None) };
}

/// The simulated node currently running on this thread, if any.
#[inline]
pub(crate) fn simulated() -> Option<NodeContext> {
    if is_simulated() { here() } else { None }
}

#[inline]
pub(crate) fn is_simulated() -> bool {
    SIMULATED.with(Cell::get)
}

#[cold]
fn here() -> Option<NodeContext> {
    HERE.with_borrow(Clone::clone)
}

/// Routes this thread's runtime calls to the simulated node `here` until the guard is dropped.
pub(crate) fn enter(here: NodeContext) -> Entered {
    SIMULATED.with(|flag| flag.set(true));
    Entered {
        _owner: Owner::node(here.place.node),
        before: HERE.with_borrow_mut(|current| current.replace(here)),
    }
}

pub(crate) struct Entered {
    _owner: Owner,
    before: Option<NodeContext>,
}

impl Drop for Entered {
    fn drop(&mut self) {
        SIMULATED.with(|flag| flag.set(self.before.is_some()));
        let left = HERE.with_borrow_mut(|current| std::mem::replace(current, self.before.take()));
        // Drop it outside the borrow: this may be the last reference to a simulation.
        drop(left);
    }
}
