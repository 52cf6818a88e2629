//! The metrics of quotas. Only a configured quota has series, so clients cannot add any.

use crate::metrics::page::{Kind, Label, Page, Series};
use protocol::quota::{Quota, QuotaStatus, QuotaUsage};

type Counter = (&'static str, &'static str, fn(&QuotaUsage) -> u64);

pub(super) fn write(page: &mut Page<'_>, quotas: &[QuotaStatus]) {
    page.metric(
        "ringmq_quota_limit",
        Kind::Gauge,
        "Rate per second that a quota allows",
        |series| {
            for QuotaStatus { quota, .. } in quotas {
                quota.limits().for_each(|limit| put_with_unit(series, quota, limit));
            }
        },
    );
    page.metric(
        "ringmq_quota_used_total",
        Kind::Counter,
        "Traffic that a quota has admitted",
        |series| {
            for QuotaStatus { quota, usage, .. } in quotas {
                put_with_unit(series, quota, ("messages", usage.messages));
                put_with_unit(series, quota, ("bytes", usage.bytes));
            }
        },
    );
    let counters: [Counter; 3] = [
        (
            "ringmq_quota_delayed_total",
            "Requests that a quota has delayed",
            |usage| usage.delayed,
        ),
        (
            "ringmq_quota_refused_total",
            "Sends that a quota has rejected",
            |usage| usage.refused,
        ),
        (
            "ringmq_quota_dropped_total",
            "One-way sends that a quota has dropped",
            |usage| usage.dropped,
        ),
    ];
    for (name, help, value) in counters {
        page.metric(name, Kind::Counter, help, |series| {
            for status in quotas {
                series.put(&labels(&status.quota), value(&status.usage));
            }
        });
    }
}

fn labels(quota: &Quota) -> [Label<'_>; 3] {
    [
        ("direction", quota.direction.name()),
        ("kind", quota.kind.name()),
        ("name", &quota.name),
    ]
}

fn put_with_unit(series: &mut Series<'_>, quota: &Quota, (unit, value): (&'static str, u64)) {
    let [direction, kind, name] = labels(quota);
    series.put(&[direction, kind, name, ("unit", unit)], value);
}
