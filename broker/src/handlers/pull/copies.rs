//! Pulls that skip the copies of removed messages, such as their retries, as a filter would.

use crate::core::Core;
use crate::handlers::pull::{Accepted, admit_task, respond_with_all};
use bytes::Bytes;
use engine::{ReadResult, ReadStatus};
use metadata::read_history::Kind;
use std::rc::Rc;

#[cold]
pub(super) fn respond_without_removed(core: &Rc<Core>, mut accepted: Accepted, mut result: ReadResult) {
    if !admit_task(core, &mut accepted.request) {
        return;
    }
    let core = Rc::clone(core);
    runtime::spawn(async move {
        match core.drop_removed_copies(&mut result.records).await {
            Ok(dropped) => {
                result.count -= dropped.len();
                for at in dropped {
                    (accepted.shard).note_gone(&accepted.group.name, accepted.read.queue, at..at + 1, Kind::Expired);
                }
            }
            Err(error) => return core.refuse(&accepted.request.reply_to(), &error),
        }
        result.size = result.records.iter().map(Bytes::len).sum();
        if result.count == 0 {
            result.status = ReadStatus::NoMatchedMessage;
        }
        respond_with_all(&core, accepted, result);
    });
}
