//! Pauses and exclusions (`--features`).
//!
//! Both must hold through a restart, a crash or an election. A pause excuses no message, so the checks of delivery
//! cover what follows it.

use super::machines;
use super::site::{Site, Stop};
use super::topics::{Group, REQUESTS_ARRIVE};
use bytes::Bytes;
use client::{Admin, Client, NoFields};
use protocol::body::group::SubscriptionGroupConfig;
use protocol::body::heartbeat::{ConsumerData, HeartbeatData};
use protocol::body::to_java_json;
use protocol::broadcast_member::owner_of;
use protocol::header::group::SuspendConsumptionRequest;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;

/// The other groups' consumers send no heartbeats.
const REGISTERED_GROUP: &str = "group-registered";
const CLIENTS: [&str; 2] = ["healthy", "hung"];

impl Site {
    pub(super) fn pause_group(&mut self) -> Result<(), Stop> {
        let group = self.pick(self.plan.groups).unwrap_or(Group::Pull);
        let request = |is_paused| SuspendConsumptionRequest {
            group: owner_of(group.name()).to_owned(),
            paused: Some(is_paused),
            excluded: None,
            client_id: None,
        };
        self.note(group.name());
        if !self.suspend(request(true))? {
            return Ok(());
        }
        // Responses to earlier reads may still be on their way.
        self.wait(REQUESTS_ARRIVE);
        self.link.shared.paused.set(Some(group));
        self.interrupt()?;
        self.wait(self.draw_ms(3_000));
        self.link.shared.paused.set(None);
        self.mark("group paused through an interruption");
        self.suspend(request(false)).map(drop)
    }

    pub(super) fn exclude_client(&mut self) -> Result<(), Stop> {
        self.settle()?;
        self.insist("create a group", async |link, master| {
            let config = SubscriptionGroupConfig {
                group_name: REGISTERED_GROUP.to_owned(),
                retry_queue_nums: 0,
                ..SubscriptionGroupConfig::default()
            };
            link.admin().create_group(&master, &config).await
        })?;
        self.suspend(SuspendConsumptionRequest {
            group: REGISTERED_GROUP.to_owned(),
            paused: None,
            excluded: Some(true),
            client_id: Some(CLIENTS[1].to_owned()),
        })?;
        self.interrupt()?;
        let name_servers = machines::name_servers(&self.plan);
        let members = self.insist("list the members", async move |_link, master| {
            let clients = CLIENTS.map(|_id| Client::new(&name_servers).expect("the addresses are valid"));
            for (client, id) in clients.iter().zip(CLIENTS) {
                let consumer = ConsumerData {
                    group_name: REGISTERED_GROUP.to_owned(),
                    ..ConsumerData::default()
                };
                let beat = HeartbeatData {
                    client_id: id.to_owned(),
                    consumer_data_set: [consumer].into_iter().collect(),
                    ..HeartbeatData::default()
                };
                let body = to_java_json(&beat).into();
                client.invoke(&master, RequestCode::HEART_BEAT, &NoFields, body).await?;
            }
            let members = Admin::new(&clients[0]).consumer_ids(&master, REGISTERED_GROUP).await;
            clients.iter().for_each(|client| client.rpc().disconnect(&master));
            members
        })?;
        if members != CLIENTS[..1] {
            return Err(Stop::Failed(format!(
                "an exclusion was lost: the members are {members:?}"
            )));
        }
        self.mark("client excluded through an interruption");
        self.insist("delete a group", async |link, master| {
            link.admin().delete_group(&master, REGISTERED_GROUP, true).await
        })?;
        self.settle()
    }

    /// Makes a change that all replicas have. Returns false if the group does not exist yet.
    fn suspend(&mut self, header: SuspendConsumptionRequest) -> Result<bool, Stop> {
        self.settle()?;
        let exists = self.insist("suspend consumption", async move |link, master| {
            let code = RequestCode::SUSPEND_CONSUMPTION;
            match link.client.invoke(&master, code, &header, Bytes::new()).await {
                Err(error) if error.code() == Some(ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST) => Ok(false),
                response => response.map(|_frame| true),
            }
        })?;
        self.settle().map(|()| exists)
    }

    fn interrupt(&mut self) -> Result<(), Stop> {
        match self.draw(3) {
            0 if self.plan.controllers > 0 => self.elect(),
            1 => self.restart_server(),
            _ => self.crash_server(),
        }
        self.wait(self.draw_ms(3_000));
        self.settle()
    }
}
