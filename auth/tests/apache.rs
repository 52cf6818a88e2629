//! Users may do what Apache's broker lets them do: tests/golden/data/access.txt, for the requests that name what they are about in their header.

use auth::{Account, Credentials, Guard, Question, Refusal, Rights};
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

/// Every right that a request can need by its header, as docs/reference/broker-requests.md prints it.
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

/// The rights that the broker's requests need, by code. Those that a body names are not here.
fn requests() -> BTreeMap<i32, Access> {
    let printed = printed();
    let page = include_str!("../../docs/reference/broker-requests.md").lines();
    let rows = page.filter_map(|line| {
        let mut cells = line.split('|').map(str::trim).skip(1);
        let code = cells.next()?.parse().ok()?;
        Some((code, *printed.get(cells.nth(1)?)?))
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
        writer.finish(0).expect("a header has room");
        split_frame(&mut out).expect("it is sound").expect("it is whole")
    };
    write(&signer.fields(write(&[]).ext(), b""))
}

/// Differences that are meant; docs/operating/security.md tells them.
fn is_meant(code: i32, apache: char, allowed: bool, topic: &str) -> bool {
    // Apache asks for no right at all.
    let unasked = apache == 'n' && !allowed;
    // A retry topic is its group's here in every request, and in some of Apache's.
    let of_retries = topic.starts_with("%RETRY%");
    let one_right_does = [
        RequestCode::GET_CONSUME_STATS,
        RequestCode::QUERY_CONSUME_QUEUE,
        RequestCode::QUERY_SUBSCRIPTION_BY_CONSUMER,
    ];
    let second = apache == 'd' && allowed && one_right_does.contains(&RequestCode(code));
    unasked || of_retries || second || RequestCode(code) == RequestCode::RESUME_CHECK_HALF_MESSAGE
}

#[test]
fn users_may_do_what_apache_lets_them_do() {
    let guard = Guard {
        authentication: true,
        authorization: true,
        cluster: "DefaultCluster".to_owned(),
        ..Guard::default()
    };
    let (requests, signer) = (requests(), Credentials::new("user", "secret1"));
    let mut lines = include_str!("../../tests/golden/data/access.txt").lines();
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
        let mut rights = Rights::default();
        rights.set(&account).unwrap();
        // e: the golden request lacks what Apache wants to read in it.
        let judged = codes
            .iter()
            .zip(decisions.chars())
            .filter(|(_code, apache)| *apache != 'e');
        for (&code, apache) in judged {
            let Some(&access) = requests.get(&code) else { continue };
            let frame = request(code, (text("topic"), text("group")), &signer);
            let question = Question {
                frame: &frame,
                access,
                peer: text("address").parse().unwrap(),
            };
            let answer = guard.admit(&rights, question);
            assert!(!matches!(answer, Err(Refusal::Signature { .. } | Refusal::Unsigned)));
            count += 1;
            let allowed = answer.is_ok();
            if allowed != matches!(apache, 'a' | 'n') && !is_meant(code, apache, allowed, text("topic")) {
                let kind = format!("{} {apache} {}", RequestCode(code), answer.is_ok());
                let known = differ.entry(kind).or_insert_with(|| (0, format!("{access} {json}")));
                known.0 += 1;
            }
        }
    }
    assert!(count >= 10_000, "{count}");
    assert!(differ.is_empty(), "of {count}: {differ:#?}");
}
