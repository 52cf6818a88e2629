//! Admits brokers to their groups: registrations and heartbeats.

use crate::rules::election::SETTLE;
use crate::rules::groups::{Command, Group, Refused, not_registered};
use crate::rules::incarnation::{DLEDGER_GROUP, DUPLICATE, INCARNATION, LACKS_BACKLOG, NOT_ADMITTED, Report};
use crate::rules::liveness::{Conflict, Heartbeat};
use crate::rules::succession::{self, Ruling, Succession};
use crate::server::peer_requests::refuse_old_peer;
use crate::server::requests::{invalid_request, with_group};
use crate::state::controller::Controller;
use protocol::frame::Frame;
use protocol::header::Header;
use protocol::header::controller::{ControllerHeartbeat, RegisterBrokerToControllerRequest};
use protocol::header::name_server::BrokerHeartbeatRequest;
use remoting::Connection;
use runtime::Instant;
use std::time::Duration;

/// RocketMQ's default heartbeat timeout, used if the broker sends none.
const HEARTBEAT_TIMEOUT_MS: i64 = 10_000;
/// Upper limit on reported epochs, far above any realistic number of elections.
/// An election continues from the highest one, so a single invalid heartbeat could otherwise use up the epochs.
const EPOCH_MAX: i32 = 1 << 30;

impl Controller {
    /// Records a heartbeat, and returns its brokerName, broker id and content.
    pub(crate) async fn take_heartbeat(
        &self,
        connection: &Connection,
        request: &Frame,
    ) -> Result<(String, i64, Heartbeat), Refused> {
        let header = BrokerHeartbeatRequest::decode(request.ext())?;
        check_release(connection, request, LACKS_BACKLOG, &header.broker_addr)?;
        let more = ControllerHeartbeat::decode(request.ext())?;
        let mut heartbeat = heartbeat(connection, request, &header, &more)?;
        let (name, id) = (header.broker_name, header.broker_id.unwrap_or(-1));
        // Commit these before admitting the broker, so that it is never elected with an outdated address or lost tail.
        let changes = with_group(self, &name, |group| {
            self.changes_for(&name, group, id, &heartbeat, more.lost_messages)
        })?;
        for command in changes {
            self.change_set(&name, command).await?;
        }
        // The connection can close before its last request is handled, or during those commits.
        heartbeat.broken = connection.is_closed().then(Instant::now);
        with_group(self, &name, |group| {
            let mut liveness = self.liveness.borrow_mut();
            let admitted = liveness.admit(&name, group, id, heartbeat.clone());
            admitted.map_err(|conflict| refusal(&name, id, &heartbeat, &conflict))?;
            let vacant =
                group.master.is_none_or(|master| master == id) && !liveness.holds_epoch(&name, group, id, &heartbeat);
            if vacant || group.master == Some(id) && heartbeat.hands_over {
                self.election_checks.add(&name);
            }
            Ok(())
        })?;
        Ok((name, id, heartbeat))
    }

    /// Returns the commands that must be committed before a heartbeat is admitted.
    fn changes_for(
        &self,
        name: &str,
        group: &Group,
        id: i64,
        heartbeat: &Heartbeat,
        lost: bool,
    ) -> Result<Vec<Command>, Refused> {
        let member = group.members.get(&id).ok_or_else(|| not_registered(id))?;
        let liveness = self.liveness.borrow();
        let mut changes = Vec::new();
        // A rejected incarnation must change nothing. A copy of a store would otherwise direct the slaves to its own
        // address, or remove the running broker from the SyncStateSet.
        if !liveness.would_admit(name, group, id, heartbeat) {
            return Ok(changes);
        }
        if lost && succession::leaves_after_loss(name, group, &liveness, id, heartbeat) {
            changes.push(Command::LostMessages { id });
        }
        let report = &heartbeat.report;
        if member.address != report.address || member.ha_address != report.ha_address {
            changes.push(Command::Register {
                id,
                address: report.address.clone(),
                ha_address: Some(report.ha_address.clone()),
            });
        }
        // The check above needs a heartbeat from the real master, which a new leader may not have received yet.
        let settled = self.leader_since.get().is_some_and(|since| since.elapsed() >= SETTLE);
        let may_be_clone = group.master == Some(id) && !liveness.holds_epoch(name, group, id, heartbeat);
        if may_be_clone && !settled && !changes.is_empty() {
            let remark = format!(
                "the controller is still checking whether the master at {} is alive",
                member.address
            );
            return Err(Refused::new(NOT_ADMITTED, remark));
        }
        Ok(changes)
    }

    /// Returns the fields that a heartbeat response carries in addition to the group state.
    pub(crate) fn ruling(&self, name: &str, group: &Group, id: i64, heartbeat: &Heartbeat) -> Ruling {
        let liveness = self.liveness.borrow();
        Ruling {
            awaits_election: group.master == Some(id) && !liveness.holds_epoch(name, group, id, heartbeat),
            obstacle: liveness.obstacle(name).map(str::to_owned),
            succession: Succession::of(name, group, &liveness, id, Instant::now()),
        }
    }

    /// Checks that a broker is a group member and returns its brokerName. Its addresses are taken from its heartbeats.
    pub(crate) fn handle_registration(&self, connection: &Connection, request: &Frame) -> Result<String, Refused> {
        let header = RegisterBrokerToControllerRequest::decode(request.ext())?;
        check_release(connection, request, INCARNATION, &header.broker_address)?;
        let (name, id) = (header.broker_name, header.broker_id);
        with_group(self, &name, |group| {
            group.members.contains_key(&id).ok_or_else(|| not_registered(id))
        })?;
        Ok(name)
    }

    /// Rejects a second brokerName in a DLedger group, because each name would get its own master without replicas.
    /// The returned permit must be held until the id is committed.
    pub(crate) async fn check_dledger_group<'a>(
        &'a self,
        request: &Frame,
        name: &str,
    ) -> Result<Option<impl Sized + use<'a>>, Refused> {
        let Some(dledger_group) = request.ext().get(DLEDGER_GROUP).map(|text| text.to_cow().into_owned()) else {
            return Ok(None);
        };
        let permit = self.dledger_ids.acquire().await;
        self.await_current_state().await?;
        let machine = self.machine();
        match machine.groups.iter().find(|(_name, group)| !group.members.is_empty()) {
            Some((other, _group)) if machine.groups.get(name).is_none() => Err(invalid_request(format!(
                "brokerName={name} differs from brokerName={other} of another broker in dLegerGroup={dledger_group}, and a \
                 DLedger group replicates one log; fix: set brokerName={other} on all brokers of dLegerPeers"
            ))),
            _ => Ok(Some(permit)),
        }
    }
}

/// Refuses a request that lacks `field`, which every supported release sends.
fn check_release(connection: &Connection, request: &Frame, field: &str, address: &str) -> Result<(), Refused> {
    let is_supported = request.ext().get(field).is_some();
    is_supported.ok_or_else(|| refuse_old_peer(connection, &remoting::TooOld::broker(address)))
}

fn heartbeat(
    connection: &Connection,
    request: &Frame,
    header: &BrokerHeartbeatRequest,
    more: &ControllerHeartbeat,
) -> Result<Heartbeat, Refused> {
    let report = Report::decode(request).map_err(|field| {
        let remark = format!("the heartbeat's field {field} is missing or invalid");
        invalid_request(remark)
    })?;
    let millis = header
        .heartbeat_timeout_mills
        .unwrap_or(HEARTBEAT_TIMEOUT_MS)
        .clamp(100, 600_000);
    Ok(Heartbeat {
        connection: connection.id(),
        received_at: Instant::now(),
        timeout: Duration::from_millis(millis.unsigned_abs()),
        address: header.broker_addr.clone(),
        epoch: header.epoch.unwrap_or(0).clamp(0, EPOCH_MAX),
        last_in_sync: more.last_in_sync.split(';').filter_map(|id| id.parse().ok()).collect(),
        last_epochs: (more.last_master_epoch, more.last_in_sync_epoch),
        max_offset: header.max_offset.unwrap_or(0),
        priority: header.election_priority.unwrap_or(i32::MAX),
        may_be_first: more.may_be_first,
        hands_over: more.hands_over,
        broken: None,
        report,
    })
}

fn refusal(name: &str, id: i64, heartbeat: &Heartbeat, conflict: &Conflict) -> Refused {
    let (admitted, fenced) = (&conflict.admitted, &heartbeat.address);
    if !conflict.proven {
        let remark =
            format!("waiting for the previous incarnation of broker {id} of {name}, at {admitted}, to time out");
        return Refused::new(NOT_ADMITTED, remark);
    }
    let remark = format!(
        "two live brokers have the identity of broker {id} of {name}, because a store was copied: the one at {admitted} \
         continues and the one at {fenced} is fenced; fix: stop the fenced one; to run it as another replica, delete \
         brokerIdentity.json from its storePathRootDir and start it again"
    );
    if conflict.newly_proven {
        tracing::error!(broker_name = name, id, "{remark}");
    }
    Refused::new(DUPLICATE, remark)
}
