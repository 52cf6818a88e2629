//! A replica group beside peers that the test scripts: those of old releases, and a controller that deposes the master.

use super::{CONTROLLER, Group, Member};
use crate::world::LIMIT;
use bytes::BytesMut;
use protocol::body::controller::SyncStateSet;
use protocol::body::stats::KvTable;
use protocol::body::{from_slice, to_java_json};
use protocol::frame::Frame;
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;
use remoting::{Connection, Connections, Handler, Limits, serve};
use runtime::{TcpListener, TcpStream};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::IoSlice;
use std::rc::Rc;

const NAME_SERVER_ADDRESS: &str = "10.0.1.1:9876";

/// Responds to every request that broker 2 is master and the only member of the SyncStateSet.
struct Deposer {
    epoch: i64,
    history: String,
    /// Omits the field that 0.1.x lacks.
    is_old: Cell<bool>,
}

impl Handler for Deposer {
    fn on_request(&self, connection: &Rc<Connection>, request: Frame) {
        let body = to_java_json(&SyncStateSet {
            sync_state_set: [2].into(),
            sync_state_set_epoch: 100,
        });
        connection.reply(|out| {
            let mut header = HeaderWriter::response(out, request.serialize(), ResponseCode::SUCCESS, request.opaque());
            header.put_i64("masterBrokerId", 2);
            header.put("masterAddress", "10.0.0.2:10911");
            header.put("masterHaAddress", "10.0.0.2:10912");
            header.put_i64("masterEpoch", self.epoch);
            header.put("groupHistory", &self.history);
            if !self.is_old.get() {
                header.put_bool("awaitsElection", false);
            }
            header.finish(body.len()).unwrap();
            out.extend_from_slice(&body);
        });
    }
}

impl Group {
    /// The fields of a broker's runtime information; none while it does not respond.
    fn status(&self, at: Member) -> BTreeMap<String, String> {
        let response = self.request(&at.address(), RequestCode::GET_BROKER_RUNTIME_INFO, &[], b"");
        let status = response.and_then(|response| from_slice::<KvTable>(response.0.body()).ok());
        status.into_iter().flat_map(|status| status.table).collect()
    }

    /// Replaces the controller. The name server no longer responds, so a broker that stops waits to unregister.
    fn depose(&self, master: Member, is_old: bool) -> Rc<Deposer> {
        let deposer = Rc::new(Deposer {
            epoch: self.state().epoch + 1,
            history: self.status(master)["groupHistory"].clone(),
            is_old: Cell::new(is_old),
        });
        let handler = Rc::clone(&deposer);
        self.simulation.kill(self.controller);
        self.simulation.start(self.controller, move || {
            let handler = Rc::clone(&handler);
            async move {
                let [_silent, listener] = [NAME_SERVER_ADDRESS, CONTROLLER]
                    .map(|address| TcpListener::bind(address.parse().unwrap(), false).unwrap());
                serve(listener, Connections::new(Limits::default()), handler).await;
            }
        });
        deposer
    }

    /// Sends a handshake that requests the identity of the master's store. Returns the status and the remark.
    fn describe(&self, format_byte: u8, crc: u32) -> (u8, String) {
        let exchange = async move {
            let stream = TcpStream::connect("10.0.0.1:10912".parse().unwrap()).await.unwrap();
            let handshake = [&b"RQha\x03\0\0"[..], &[format_byte], &[0; 28], &crc.to_be_bytes()].concat();
            assert_eq!(stream.try_write(&[IoSlice::new(&handshake)]).unwrap(), handshake.len());
            let mut response = BytesMut::with_capacity(8192);
            while stream.read(&mut response).await.unwrap() > 0 {}
            (response[5], String::from_utf8_lossy(&response[44..]).into_owned())
        };
        self.simulation.block_on(self.client, exchange, LIMIT).unwrap()
    }
}

#[test]
fn a_master_refuses_a_slave_of_0_1_0() {
    let (group, master, _slave) = Group::pair("");
    let remark = "the broker at 10.0.2.1 does not run RingMQ 0.5.0 or later; fix: upgrade the cluster through 0.5.0";
    assert_eq!(group.describe(0, 0x496f_ffe6), (1, remark.to_owned()));
    assert_eq!(group.describe(2, 0x8f60_4dae).0, 0, "a later release is accepted");
    group.send_ok(master, 1);
}

#[test]
fn brokers_keep_their_roles_beside_a_controller_of_0_1() {
    let (group, master, slave) = Group::pair("");
    let deposer = group.depose(master, true);
    group.run_for(10);
    assert_eq!(group.status(master)["electedAs"], "master");
    assert_eq!(group.status(slave)["electedAs"], "slave");
    group.send_ok(master, 1);
    deposer.is_old.set(false);
    group.await_that("the same response of a later release deposes the master", || {
        group
            .status(master)
            .get("electedAs")
            .is_some_and(|role| role == "slave")
    });
}

#[test]
fn a_replaced_master_reports_its_own_epoch_while_it_steps_down() {
    let (group, master, _slave) = Group::pair(&format!("namesrvAddr={NAME_SERVER_ADDRESS}\n"));
    let epoch = group.state().epoch.to_string();
    group.depose(master, false);
    group.await_that("the master knows its successor", || {
        group
            .status(master)
            .get("inSync")
            .is_some_and(|is_member| is_member == "false")
    });
    let status = group.status(master);
    assert_eq!([&status["electedAs"], &status["masterEpoch"]], ["master", &epoch]);
}
