//! A new master knows the story of the messages that were consumed before its election.

mod seeded;

use super::Group;
use super::pops::{acknowledge, pop};
use crate::admin::ok;
use metadata::story::{EventKind, Story, Verdict};
use protocol::message::id::OffsetMessageId;
use protocol::message::record::Records;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;

#[test]
fn verdicts_and_times_survive_a_failover() {
    let (group, master, slave) = Group::pair("");
    for id in ["held", "done"] {
        let sent = group.send_with(master, &format!("UNIQ_KEY\u{1}{id}\u{2}"), b"body");
        assert_eq!(sent, Some(ResponseCode::SUCCESS));
    }
    assert_eq!(
        acknowledge(&group, master, &pop(&group, master), 1),
        ResponseCode::SUCCESS
    );
    group.run_for(2);
    group.simulation.kill(master.node);
    group.await_master(slave);
    for (id, verdict, kinds) in [
        ("held", Verdict::InFlight, &[EventKind::Delivered][..]),
        (
            "done",
            Verdict::Consumed,
            &[EventKind::Delivered, EventKind::Acknowledged],
        ),
    ] {
        let fields = [("topic", "T"), ("msgId", id), ("scanBytes", "1000000")];
        let response = group.request(&slave.address(), RequestCode::GET_MESSAGE_STORY, &fields, b"");
        let story: Story = protocol::body::from_slice(ok(response.unwrap()).0.body()).unwrap();
        let found: Vec<_> = story.groups[0].events.iter().map(|event| event.kind).collect();
        assert_eq!((story.groups[0].verdict, &*found), (verdict, kinds));
    }
}

/// Go and C++ consumers derive the ID from a record that names the current master.
#[test]
fn an_offset_message_id_may_name_the_new_master() {
    let (group, master, slave) = Group::pair("");
    group.send_ok(master, 1);
    let pulled = group.pull_from(master, 0).unwrap();
    let physical_offset = Records::new(pulled.0.body()).next().unwrap().unwrap().physical_offset;
    group.simulation.kill(master.node);
    group.await_master(slave);
    for (host, is_own) in [
        (master.address(), true),
        (slave.address(), true),
        ("10.0.0.9:10911".to_owned(), false),
    ] {
        let store_host = host.parse().unwrap();
        let id = OffsetMessageId {
            store_host,
            physical_offset,
        }
        .to_string();
        let fields = [("topic", "T"), ("msgId", &id)];
        let response = group.request(&slave.address(), RequestCode::GET_MESSAGE_STORY, &fields, b"");
        let story: Story = protocol::body::from_slice(ok(response.unwrap()).0.body()).unwrap();
        assert_eq!(story.message.is_some(), is_own, "{host}");
    }
}
