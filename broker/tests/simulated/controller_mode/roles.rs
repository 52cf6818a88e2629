//! The `brokerRole` and `brokerId` that an elected broker reports, exports and accepts in updates.

use super::maintenance::LINES;
use super::{Group, Member};
use crate::world::LIMIT;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use runtime::file;
use std::path::Path;

impl Group {
    fn listing(&self, at: Member) -> Option<String> {
        let response = self.request(&at.address(), RequestCode::GET_BROKER_CONFIG, &[], b"")?;
        String::from_utf8(response.0.body().to_vec()).ok()
    }

    #[track_caller]
    fn assert_reports(&self, at: Member, role: &str, id: u8) {
        let listing = self.listing(at).unwrap();
        let lines = listing.lines();
        let lines = lines.filter(|line| line.starts_with("brokerId=") || line.starts_with("brokerRole="));
        assert_eq!(
            lines.collect::<Vec<_>>(),
            [format!("brokerId={id}"), format!("brokerRole={role}")]
        );
    }

    fn hand_over(&self, from: Member, to: Member) {
        let elect = self.command(RequestCode::CONTROLLER_ELECT_MASTER, ("brokerId", &to.host.to_string()));
        assert_eq!(elect, ResponseCode::SUCCESS);
        self.await_master(to);
        self.await_that("the old master is a slave in sync", || {
            self.state().in_sync == 2 && self.listing(from).is_some_and(|text| text.contains("brokerRole=SLAVE"))
        });
    }
}

#[test]
fn the_configuration_shows_the_elected_role_and_its_export_the_configured_one() {
    let (group, first, second) = Group::pair(LINES);
    let learner = group.add(3, "asyncLearner=true\nbrokerRole=ASYNC_MASTER\nbrokerId=0", None);
    group.await_that("the learner has started", || group.listing(learner).is_some());
    group.assert_reports(first, "SYNC_MASTER", 0);
    group.assert_reports(second, "SLAVE", 2);
    group.assert_reports(learner, "SLAVE", 3);
    let exported = &group.json("exportConfigs -c DefaultCluster")["brokerConfigs"]["a"];
    assert_eq!([&exported["brokerRole"], &exported["brokerId"]], ["SLAVE", "-1"]);

    group.hand_over(first, second);
    group.assert_reports(first, "SLAVE", 1);
    group.assert_reports(second, "SYNC_MASTER", 0);
    group.fail_over(second, first);
    group.assert_reports(first, "SYNC_MASTER", 0);
    group.assert_reports(second, "SLAVE", 2);
}

#[test]
fn a_listing_that_is_sent_back_saves_no_elected_role() {
    let (group, first, second) = Group::pair(LINES);
    let listings = [first, second].map(|member| (member, group.listing(member).unwrap()));
    let send_back = |size: &str| {
        for (member, listing) in &listings {
            let edited = listing.replace("\nmaxMessageSize=4194304", &format!("\nmaxMessageSize={size}"));
            let code = RequestCode::UPDATE_BROKER_CONFIG;
            let response = group.request(&member.address(), code, &[], edited.as_bytes()).unwrap();
            assert_eq!((response.code(), &*response.remark()), (ResponseCode::SUCCESS, ""));
            let read = async { file::read(Path::new("/broker.conf")).await.unwrap() };
            let saved = group.simulation.block_on(member.node, read, LIMIT).unwrap();
            let saved = String::from_utf8_lossy(&saved);
            assert!(saved.contains(&format!("maxMessageSize={size}")), "{saved}");
            assert!(saved.contains("\nbrokerId=-1\nbrokerRole=SLAVE\n"), "{saved}");
            assert_eq!(saved.matches("brokerId").chain(saved.matches("brokerRole")).count(), 2);
        }
    };
    send_back("4096");
    group.hand_over(first, second);
    send_back("8192");
    group.assert_reports(first, "SLAVE", 1);
    group.assert_reports(second, "SYNC_MASTER", 0);
}
