//! The metrics of tiered storage. A broker that does not use it has none.

use crate::metrics::page::{Kind, Page};
use runtime::objects::Operation;
use tiering::report::{LATENCY_BOUNDS_MS, Report, Requests, SIZE_BOUNDS, TopicCounters};

type TopicFamily = (&'static str, Kind, &'static str, fn(&TopicCounters) -> u64);

pub(super) fn write(page: &mut Page<'_>, report: &Report, requests: &Requests) {
    write_state(page, report);
    write_counters(page, report);
    let help = "Duration of reads of tiered messages, including those from the cache";
    page.metric(
        "rocketmq_tiered_store_api_latency_milliseconds",
        Kind::Histogram,
        help,
        |series| {
            series.histogram(
                &[("operation", "get_message")],
                &LATENCY_BOUNDS_MS,
                1.0,
                &report.counters.read_latencies,
            );
        },
    );
    let help = "Duration of requests to the bucket";
    page.metric(
        "rocketmq_tiered_store_provider_rpc_latency_milliseconds",
        Kind::Histogram,
        help,
        |series| {
            for (&(operation, is_success), latencies) in &requests.latencies {
                let operation = match operation {
                    Operation::Put => "put",
                    Operation::Get => "get",
                    Operation::List => "list",
                    Operation::Delete => "delete",
                };
                let labels = [
                    ("operation", operation),
                    ("success", if is_success { "true" } else { "false" }),
                ];
                series.histogram(&labels, &LATENCY_BOUNDS_MS, 1.0, latencies);
            }
        },
    );
    for (name, help, sizes) in [
        (
            "rocketmq_tiered_store_provider_upload_bytes",
            "Size of writes to the bucket",
            &requests.uploads,
        ),
        (
            "rocketmq_tiered_store_provider_download_bytes",
            "Size of reads from the bucket",
            &requests.downloads,
        ),
    ] {
        page.metric(name, Kind::Histogram, help, |series| {
            series.histogram(&[], &SIZE_BOUNDS, 1.0, sizes)
        });
    }
}

fn write_state(page: &mut Page<'_>, report: &Report) {
    let help = "Time for which the bucket has been behind the log";
    page.gauge(
        "rocketmq_tiered_store_dispatch_latency_milliseconds",
        help,
        report.backlog_ms,
    );
    page.gauge(
        "ringmq_tiered_backlog_bytes",
        "Bytes of the log that are not uploaded",
        report.backlog_bytes,
    );
    page.gauge(
        "ringmq_tiered_size_bytes",
        "Size of the objects in the bucket",
        report.bytes,
    );
    page.gauge("ringmq_tiered_objects", "Objects in the bucket", report.objects);
    let help = "Objects that were found to be corrupt or missing";
    page.gauge("ringmq_tiered_damaged_objects", help, report.damaged.len());
    let help = "1 while uploads or the cleanup fail, or a slave has not reached the bucket";
    page.gauge(
        "ringmq_tiered_upload_failing",
        help,
        u64::from(report.upload_error.is_some()),
    );
    let help = "Blocks and index pages in the cache";
    page.gauge(
        "rocketmq_tiered_store_read_ahead_cache_count",
        help,
        report.cache_entries,
    );
    page.gauge(
        "rocketmq_tiered_store_read_ahead_cache_bytes",
        "Size of the cache",
        report.cache_bytes,
    );
}

fn write_counters(page: &mut Page<'_>, report: &Report) {
    let counters = &report.counters;
    page.counter(
        "ringmq_tiered_dropped_bytes_total",
        "Bytes of the log that were deleted without an upload",
        report.dropped_bytes,
    );
    page.counter(
        "rocketmq_tiered_store_read_ahead_cache_access_total",
        "Reads of blocks",
        counters.cache_accesses,
    );
    page.counter(
        "rocketmq_tiered_store_read_ahead_cache_hit_total",
        "Reads of blocks that the cache had",
        counters.cache_hits,
    );
    page.counter(
        "rocketmq_tiered_store_get_message_fallback_total",
        "Failed reads from the bucket of messages that the local log also has",
        counters.fallbacks,
    );
    let families: [TopicFamily; 3] = [
        (
            "rocketmq_tiered_store_dispatch_behind",
            Kind::Gauge,
            "Messages that are not uploaded",
            |topic| topic.behind,
        ),
        (
            "rocketmq_tiered_store_messages_dispatch_total",
            Kind::Counter,
            "Uploaded messages",
            |topic| topic.uploaded,
        ),
        (
            "rocketmq_tiered_store_messages_out_total",
            Kind::Counter,
            "Messages read from tiered storage",
            |topic| topic.read,
        ),
    ];
    for (name, kind, help, value) in families {
        page.metric(name, kind, help, |series| {
            for (topic, counters) in &counters.topics {
                series.put(&[("topic", topic)], value(counters));
            }
        });
    }
}
