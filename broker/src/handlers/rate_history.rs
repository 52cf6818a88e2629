//! Serves the rate history that the statistics keep. Runs on core 0.

use crate::core::Core;
use metadata::error::Error;
use protocol::body::json::to_java_json;
use protocol::header::admin::ViewBrokerStatsDataRequest;
use runtime::Instant;
use shard::control::Control;
use shard::requests::Call;
use shard::response::{Outcome, Response};
use stats::StatName;
use std::collections::BTreeMap;
use std::rc::Rc;

/// GET_RATE_HISTORY: returns one statistic per second, for each minute of the last hour and each hour of the last day.
pub(crate) async fn get(core: Rc<Core>, control: Rc<Control>, call: Call<ViewBrokerStatsDataRequest>) -> Outcome {
    let header = call.parameters;
    super::admin::gather_stats(&core, &control).await;
    let name = StatName::from_name(&header.stats_name);
    let rates = name.and_then(|name| control.stats.borrow().rates(name, &header.stats_key, Instant::now()));
    let [hour, day] = rates.ok_or_else(|| Error::System(format!("{} has no rate history", header.stats_name)))?;
    Ok(Response::body(to_java_json(&BTreeMap::from([
        ("hour", hour),
        ("day", day),
    ]))))
}
