//! TAKE_OVER_BUCKET (`mqadmin broker take-over-bucket`): makes a copy of a store the writer of its bucket. Runs on core 0.

use crate::core::Core;
use metadata::error::Error;
use runtime::sync::join_all;
use shard::context::PerCore;
use shard::requests::{Call, Nothing};
use shard::response::{Outcome, Response};
use std::rc::Rc;

/// Checks every shard before it changes any, because a takeover fences the previous writer.
pub(crate) async fn take_over(core: Rc<Core>, _call: Call<Nothing>) -> Outcome {
    if core.settings().bucket.is_none() {
        let remark = "this broker does not use tiered storage; fix: set tieredStoreUrl";
        return Err(Error::System(remark.to_owned()));
    }
    let checks = core.call_all(|core| async move {
        join_all(core.own_shards().map(|shard| core.tiered(shard).check_takeover())).await
    });
    if let Some(error) = checks.await.into_iter().flatten().find_map(Result::err) {
        return Err(Error::System(format!("nothing was taken over: {error}")));
    }
    let takeovers = core
        .call_all(|core| async move { join_all(core.own_shards().map(|shard| core.tiered(shard).take_over())).await });
    let outcomes: Vec<_> = takeovers.await.into_iter().flatten().collect();
    let (done, all) = (outcomes.iter().flatten().count(), outcomes.len());
    match outcomes.into_iter().find_map(Result::err) {
        None => Ok(Response::success()),
        Some(error) => Err(Error::System(format!(
            "only {done} of {all} shards are known to be taken over, so repeat the command: {error}"
        ))),
    }
}
