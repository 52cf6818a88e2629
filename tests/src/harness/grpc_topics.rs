//! The topics and groups that the scenarios of the gRPC clients need.

/// Each scenario with the message type of its topic.
const TOPICS: [(&str, &str); 29] = [
    ("send", "NORMAL"),
    ("push", "NORMAL"),
    ("simple", "NORMAL"),
    ("again", "NORMAL"),
    ("fifo", "FIFO"),
    ("delay", "DELAY"),
    ("recall", "DELAY"),
    ("transaction", "TRANSACTION"),
    ("orphan", "TRANSACTION"),
    ("sql", "NORMAL"),
    ("priority", "PRIORITY"),
    ("lite", "LITE"),
    ("lite_again", "LITE"),
    ("lite_offsets", "LITE"),
    ("lite_quota", "LITE"),
    ("lite_exclusive", "LITE"),
    ("lite_all", "LITE"),
    ("lite_simple", "LITE"),
    ("python", "NORMAL"),
    ("python_push", "NORMAL"),
    ("python_transaction", "TRANSACTION"),
    ("node", "NORMAL"),
    ("node_push", "NORMAL"),
    ("node_recall", "DELAY"),
    ("rust", "NORMAL"),
    ("bad", "NORMAL"),
    ("bad_other", "NORMAL"),
    ("bad_fifo", "FIFO"),
    ("rust_transaction", "TRANSACTION"),
];

/// The mqadmin commands that create them.
pub fn commands() -> impl Iterator<Item = String> {
    let topics =
        TOPICS.map(|(scenario, kind)| format!("updateTopic -t grpc_{scenario} -r 4 -w 4 -a +message.type={kind}"));
    let lite = TOPICS.into_iter().filter(|(_scenario, kind)| *kind == "LITE");
    let lite_groups = lite.map(|(scenario, _kind)| {
        let more = lite_attributes(scenario);
        format!("updateSubGroup -g grpc_{scenario}_group --attributes +lite.bind.topic=grpc_{scenario}{more}")
    });
    let fifo_group = "updateSubGroup -g grpc_fifo_group -o true".to_owned();
    topics.into_iter().chain([fifo_group]).chain(lite_groups)
}

/// The attributes of a scenario's group in addition to its parent topic.
fn lite_attributes(scenario: &str) -> &'static str {
    match scenario {
        "lite_quota" => ",+lite.sub.client.quota=1",
        "lite_exclusive" => ",+lite.sub.model=Exclusive",
        "lite_all" => ",+lite.sub.wildcard=true",
        _ => "",
    }
}
