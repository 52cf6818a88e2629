//! The role and epoch in which the writer accepts batches. [`crate::transitions`] orders the steps of a role change.

use crate::error::AppendError;
use crate::role::{Epochs, Role};
use crate::writer::Writer;
use std::cell::Ref;

impl Writer {
    pub(crate) fn role(&self) -> Role {
        self.role.get()
    }

    pub(crate) fn set_role(&self, role: Role) {
        self.role.set(role);
    }

    /// The epochs of the committed batches.
    pub(crate) fn epochs(&self) -> Ref<'_, Epochs> {
        self.epochs.borrow()
    }

    pub(crate) fn set_importing(&self, importing: bool) {
        let epoch = self.epoch();
        if self.follows() {
            self.imported_to.set(self.source_position.get());
        }
        self.role.set(if importing {
            Role::Importer { epoch }
        } else {
            Role::Leader { epoch }
        });
    }

    pub(crate) fn epoch(&self) -> u32 {
        match self.role.get() {
            Role::Leader { epoch } | Role::Importer { epoch } => epoch,
            Role::Follower => self.epochs.borrow().last(),
        }
    }

    pub(crate) fn imports(&self) -> bool {
        matches!(self.role.get(), Role::Importer { .. })
    }

    pub(crate) fn follows(&self) -> bool {
        self.role.get() == Role::Follower
    }

    /// Refuses local appends on a slave.
    pub(crate) fn check_follows(&self) -> Result<(), AppendError> {
        if self.follows() {
            Err(AppendError::Follows)
        } else {
            Ok(())
        }
    }

    /// Closes the open batch, so that later appends start a new one.
    pub(crate) fn end_batch(&self) {
        self.staging.borrow_mut().end_batch(self.marks());
    }
}
