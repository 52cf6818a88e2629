//! Compares authorization decisions with Apache's (tests/fixtures/golden/data/access.txt), for requests that name their
//! resources in the header.

use auth::{AccessRequest, Account, AclTable, Credentials, Guard, Refusal};
use bytes::BytesMut;
use protocol::access::{Access, Action};
use protocol::body::access::{PolicyInfo, UserInfo};
use protocol::frame::{Frame, Serialize, split_frame};
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use std::collections::BTreeMap;

const ACTIONS: [Action; 10] = [
    Action::Pub,
    Action::Sub,
    Action::Create,
    Action::Update,
    Action::Delete,
    Action::Get,
    Action::List,
    Action::SubOrGet,
    Action::SubOrUpdate,
    Action::Use,
];
const TOPIC_FIELDS: [&str; 3] = ["topic", "b", "parentTopic"];
const GROUP_FIELDS: [&str; 5] = ["consumerGroup", "group", "groupName", "destGroup", "compareGroup"];

/// Every header-based permission, keyed by its text in docs/reference/broker-requests.md.
fn printed() -> BTreeMap<String, Access> {
    let mut all = vec![Access::Open];
    for action in ACTIONS {
        all.extend([Access::Topics(action), Access::Groups(action), Access::Cluster(action)]);
        all.extend(TOPIC_FIELDS.map(|field| Access::Topic(action, field)));
        for group in GROUP_FIELDS {
            all.extend([Access::Group(action, group), Access::GroupIfNamed(action, group)]);
            all.extend(TOPIC_FIELDS.map(|field| Access::TopicAndGroup(action, field, group)));
        }
    }
    all.into_iter().map(|access| (access.to_string(), access)).collect()
}

/// The permission that each broker request needs, by code. Excludes requests that name resources in the body.
fn requests() -> BTreeMap<i32, Access> {
    let printed = printed();
    let page = include_str!("../../../docs/reference/broker-requests.md").lines();
    let rows = page.filter_map(|line| {
        let mut cells = line.split('|').map(str::trim).skip(1);
        let code = cells.next()?.parse().ok()?;
        // The alternatives after the semicolon are RingMQ's additions.
        Some((code, *printed.get(cells.nth(1)?.split(';').next()?)?))
    });
    rows.collect()
}

fn request(code: i32, (topic, group): (&str, &str), signer: &Credentials) -> Frame {
    let write = |more: &[(&'static str, String)]| {
        let mut out = BytesMut::new();
        let mut writer = HeaderWriter::request(&mut out, Serialize::Json, RequestCode(code), 1, 0);
        TOPIC_FIELDS.iter().for_each(|field| writer.put(field, topic));
        GROUP_FIELDS.iter().for_each(|field| writer.put(field, group));
        more.iter().for_each(|(name, value)| writer.put(name, value));
        writer.finish(0).expect("the header fits");
        split_frame(&mut out).expect("valid frame").expect("complete frame")
    };
    write(&signer.fields(write(&[]).ext(), b""))
}

/// Intended differences, documented in docs/reference/access-control.md.
fn is_intended(code: i32, apache: char, allowed: bool, topic: &str) -> bool {
    // Apache checks no permission.
    let unchecked = apache == 'n' && !allowed;
    // RingMQ authorizes a retry topic as its group in every request; Apache does so only in some.
    let of_retries = topic.starts_with("%RETRY%");
    let one_right_does = [
        RequestCode::GET_CONSUME_STATS,
        RequestCode::QUERY_CONSUME_QUEUE,
        RequestCode::QUERY_SUBSCRIPTION_BY_CONSUMER,
    ];
    let second = apache == 'd' && allowed && one_right_does.contains(&RequestCode(code));
    let of_cluster = [
        RequestCode::GET_TIMER_METRICS,
        RequestCode::GET_ALL_MESSAGE_REQUEST_MODE,
        RequestCode::GET_COLD_DATA_FLOW_CTR_INFO,
        RequestCode::RESUME_CHECK_HALF_MESSAGE,
    ];
    unchecked || of_retries || second || of_cluster.contains(&RequestCode(code))
}

#[test]
fn authorization_matches_apache() {
    let guard = Guard {
        authentication: true,
        authorization: true,
        cluster: "DefaultCluster".to_owned(),
        ..Guard::default()
    };
    let (requests, signer) = (requests(), Credentials::new("user", "secret1"));
    let mut lines = include_str!("../../../tests/fixtures/golden/data/access.txt").lines();
    let codes: Vec<i32> = serde_json::from_str(lines.next().unwrap().strip_prefix("codes ").unwrap()).unwrap();
    let (mut count, mut differ) = (0, BTreeMap::<String, (usize, String)>::new());
    for line in lines {
        let (decisions, json) = line.split_once(' ').unwrap();
        let case: serde_json::Value = serde_json::from_str(json).unwrap();
        let text = |name: &str| case[name].as_str().unwrap();
        let info = UserInfo {
            password: Some("secret1".to_owned()),
            ..UserInfo::default()
        };
        let mut account = Account::create("user", &info).unwrap();
        let policies: Vec<PolicyInfo> = serde_json::from_value(case["policies"].clone()).unwrap();
        account.set_rules(&policies).unwrap();
        let mut acl_table = AclTable::default();
        acl_table.set(&account).unwrap();
        // 'e': the golden request lacks a field that Apache needs.
        let comparable = codes
            .iter()
            .zip(decisions.chars())
            .filter(|(_code, apache)| *apache != 'e');
        for (&code, apache) in comparable {
            let Some(&access) = requests.get(&code) else { continue };
            let frame = request(code, (text("topic"), text("group")), &signer);
            let request = AccessRequest {
                frame: &frame,
                access,
                peer: text("address").parse().unwrap(),
            };
            let decision = guard.admit(&acl_table, request);
            assert!(!matches!(decision, Err(Refusal::Signature { .. } | Refusal::Unsigned)));
            count += 1;
            let allowed = decision.is_ok();
            if allowed != matches!(apache, 'a' | 'n') && !is_intended(code, apache, allowed, text("topic")) {
                let kind = format!("{} {apache} {}", RequestCode(code), decision.is_ok());
                let known = differ.entry(kind).or_insert_with(|| (0, format!("{access} {json}")));
                known.0 += 1;
            }
        }
    }
    assert!(count >= 10_000, "{count}");
    assert!(differ.is_empty(), "of {count}: {differ:#?}");
}
