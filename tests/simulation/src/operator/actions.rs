//! Performs an action; implements those on disks and membership.
//!
//! The operator destroys a broker's disk only after the cluster was seen healthy, so that another copy of every
//! acknowledged message exists. Destroying all copies is one of the [`super::endings`].

use super::ledger::Kind;
use super::machines::{BROKER_MACHINES, BROKER_NAME, controller_addresses};
use super::plan::Action;
use super::producers::{probe_epoch, send};
use super::site::{HOUR, Site, Stop};
use super::topics::{BULK, QUEUES_MAX};
use crate::cluster::{CLUSTER, peer_list};
use protocol::body::controller::ReplicasInfo;
use protocol::header::controller::{CleanBrokerDataRequest, ElectMasterRequest};
use std::path::Path;
use std::time::Duration;

/// A master closes even a half-open connection to a slave within this time.
const DISCONNECT_LIMIT: Duration = Duration::from_secs(30);

impl Site {
    pub(super) fn perform(&mut self, action: Action) -> Result<(), Stop> {
        self.take_backups();
        self.note(format!("| {action:?}"));
        match action {
            Action::Configure => self.configure()?,
            Action::LowerRetention => self.set_retention(self.pick(&[1, 2, 24]).unwrap_or(1)),
            Action::MisconfigureSlave => self.misconfigure_slave()?,
            Action::MoveQueue => self.move_queue()?,
            Action::Drain => self.drain_broker(),
            Action::ResizeTopic => self.resize_topic()?,
            Action::RecreateTopic => self.recreate_topic()?,
            Action::RecreateGroup => self.recreate_group()?,
            Action::ResetOffset => self.reset_offset(),
            Action::Clean => self.clean(),
            Action::Burst => self.burst(),
            Action::SkipTime => self.skip_time(self.pick(&[HOUR / 5, HOUR / 5, 2 * HOUR, 30 * HOUR]).unwrap_or(HOUR)),
            Action::Expire => self.expire(),
            Action::FillDisk => {
                self.burst();
                self.fill_disks();
            }
            Action::WipeBroker => self.replace_broker_disk(false)?,
            Action::RestoreBroker => self.replace_broker_disk(true)?,
            Action::CloneBroker => self.clone_broker()?,
            Action::MoveBroker => self.move_broker()?,
            Action::RebuildIndexes => {
                let index = self.pick(&self.members()).unwrap_or(0);
                self.note(self.machines[index].name.clone());
                self.rebuild_indexes(index);
            }
            Action::AddMember => self.add_member(),
            Action::RemoveMember => self.remove_member()?,
            Action::Elect => self.elect(),
            Action::WipeController => self.wipe_controllers()?,
            Action::RestoreController => self.restore_controller()?,
            Action::ResizeControllers => self.resize_controllers()?,
            Action::Restart => self.restart_server(),
            Action::Crash => self.crash_server(),
            Action::HostFailure => self.fail_host(),
            Action::Pause => self.pause_server(),
            Action::Partition => self.partition(),
            Action::InjectError => self.inject_error(),
            Action::StepClock => self.step_clock(),
            Action::ObjectOutage => self.fail_object_store(),
            Action::ReserveTime => self.change_reserve_time()?,
            Action::BucketRetention => self.change_bucket_retention(),
            Action::PauseGroup => self.pause_group()?,
            Action::ExcludeClient => self.exclude_client()?,
            Action::Purge => self.purge()?,
            Action::SetExpiry => self.change_expiry()?,
        }
        Ok(())
    }

    fn take_backups(&mut self) {
        for index in self.servers() {
            if self.machines[index].backup.is_none() || self.draw(5) == 0 {
                self.machines[index].backup = Some(self.simulation.backup(self.machines[index].node));
            }
        }
    }

    /// Writes more than a segment to each queue of the bulk topic.
    fn burst(&mut self) {
        let link = self.link.clone();
        self.call(async move {
            let master = link.master().await?;
            let stream = link.ledger.borrow().stream_of(BULK)?;
            for message in 0..4 * QUEUES_MAX {
                send(&link, &master, (stream, message % QUEUES_MAX), Kind::Plain, 20_000).await?;
            }
            Some(())
        });
    }

    fn expire(&mut self) {
        self.burst();
        let retention = self.ledger.borrow().retention.shortest;
        self.skip_time(retention + HOUR);
        self.wait(self.draw_ms(2_500));
        self.note_queue_starts();
    }

    fn clean(&mut self) {
        let index = self.pick(&self.members()).unwrap_or(0);
        let (link, address) = (self.link.clone(), self.machines[index].address.clone());
        self.call(async move {
            link.accept(&address, link.admin().delete_expired_commitlog(&address).await)?;
            link.accept(&address, link.admin().clean_unused_topics(&address).await)
        });
    }

    /// A member whose disk can be lost without losing data. Without controllers, nothing replaces the master.
    fn pick_redundant_member(&mut self) -> Result<Option<usize>, Stop> {
        let mut members = self.members();
        if members.len() < 2 {
            return Ok(None);
        }
        members.retain(|index| *index > 0 || self.plan.controllers > 0);
        self.settle()?;
        self.note_queue_starts();
        self.settle()?;
        let index = self.pick(&members).unwrap_or(1);
        let role = if index == self.master { "master" } else { "slave" };
        self.note(format!("{role} {}", self.machines[index].name));
        Ok(Some(index))
    }

    /// Half of the time the whole site is down, so that no server sees another one leave.
    fn maybe_stop_site(&mut self) {
        if self.draw(2) == 0 {
            self.note("with the site down");
            for index in self.servers() {
                self.kill(index);
                self.keep_down(index, self.draw_ms(1 << self.draw(12)));
            }
        }
    }

    fn replace_broker_disk(&mut self, from_backup: bool) -> Result<(), Stop> {
        let Some(index) = self.pick_redundant_member()? else {
            return Ok(());
        };
        let backup = self.machines[index].backup.clone().filter(|_backup| from_backup);
        self.maybe_stop_site();
        self.replace_disk(index, backup.unwrap_or_else(|| self.empty_disk.clone()));
        Ok(())
    }

    fn spare_machine(&self) -> Option<usize> {
        (0..BROKER_MACHINES).find(|index| !self.machines[*index].in_service)
    }

    fn add_member(&mut self) {
        if let Some(index) = self.spare_machine().filter(|_index| self.members().len() < 3) {
            self.note(self.machines[index].name.clone());
            self.simulation
                .set_disk(self.machines[index].node, self.empty_disk.clone());
            self.machines[index].backup = None;
            self.set_in_service(index, true);
        }
    }

    fn remove_member(&mut self) -> Result<(), Stop> {
        let needs_slave = self.plan.controllers == 0 || self.plan.copies > 1;
        if needs_slave && self.members().len() < 3 {
            return Ok(());
        }
        let Some(index) = self.pick_redundant_member()? else {
            return Ok(());
        };
        let id = self.broker_id(index);
        self.stop(index);
        self.set_in_service(index, false);
        if self.plan.controllers == 0 {
            return self.await_slave_forgotten(index);
        }
        let header = CleanBrokerDataRequest {
            cluster_name: Some(CLUSTER.to_owned()),
            broker_name: BROKER_NAME.to_owned(),
            broker_controller_ids_to_clean: id.map(|id| id.to_string()),
            is_clean_living_broker: false,
        };
        if let (Some(_id), Some(controller)) = (id, self.controller_address()) {
            self.wait(self.draw_ms(1_500));
            let link = self.link.clone();
            self.call(async move {
                link.accept(
                    &controller,
                    link.admin().clean_broker_metadata(&controller, &header).await,
                )
            });
        }
        Ok(())
    }

    /// Until the master has seen a slave leave, that slave may be the only one with an acknowledged message. A master
    /// that loses power is then right to wait for it.
    fn await_slave_forgotten(&mut self, index: usize) -> Result<(), Stop> {
        let forgotten = self.eventually(DISCONNECT_LIMIT, |site| {
            let master = site.machines[site.master].node;
            let file = site.simulation.file(master, Path::new("/store/slaves.json"));
            let slaves = String::from_utf8_lossy(&file.unwrap_or_default()).into_owned();
            match slaves.contains(&format!("\"{index}\":")) {
                true => Err(format!("the master still lists the removed slave {index}: {slaves}")),
                false => Ok(()),
            }
        });
        forgotten.map_err(Stop::Failed)
    }

    fn controller_address(&self) -> Option<String> {
        Some(self.machines[self.pick(&self.controllers())?].address.clone())
    }

    pub(super) fn group_at_controllers(&self) -> Option<ReplicasInfo> {
        let (link, controller) = (self.link.clone(), self.controller_address()?);
        let mut info =
            self.call(async move { link.admin().replicas(&controller, &[BROKER_NAME.to_owned()]).await.ok() })?;
        info.replicas_info_table.remove(BROKER_NAME)
    }

    /// The id under which the controllers have a live broker at this machine's address.
    pub(super) fn broker_id(&self, index: usize) -> Option<i64> {
        let group = self.group_at_controllers()?;
        let mut replicas = group.in_sync_replicas.iter().chain(&group.not_in_sync_replicas);
        let replica = replicas.find(|replica| replica.alive && replica.broker_address == self.machines[index].address);
        replica.map(|replica| replica.broker_id)
    }

    /// The controllers must refuse a broker that is not in sync.
    pub(super) fn elect(&mut self) {
        let index = self.pick(&self.members()).unwrap_or(0);
        if let Some(id) = self.broker_id(index) {
            self.note(self.machines[index].name.clone());
            self.elect_id(id);
        }
    }

    pub(super) fn elect_id(&self, broker_id: i64) -> Option<()> {
        let controller = self.controller_address()?;
        let header = ElectMasterRequest {
            cluster_name: CLUSTER.to_owned(),
            broker_name: BROKER_NAME.to_owned(),
            broker_id,
            designate_elect: true,
        };
        let link = self.link.clone();
        self.call(async move { link.accept(&controller, link.admin().elect_master(&controller, &header).await) })
            .map(drop)
    }

    /// Starts a broker on a spare machine with a copy of a member's disk; returns both machines.
    fn copy_member(&mut self, stop_original: bool) -> Result<Option<(usize, usize)>, Stop> {
        let Some(copy) = self.spare_machine().filter(|_copy| self.plan.controllers > 0) else {
            return Ok(None);
        };
        if !stop_original && self.members().len() == 1 {
            // A sole replica that misses its heartbeats cannot be fenced (docs/concepts/replication.md, Limitations).
            // A packet that was delayed before the faults ended is in flight for up to this long.
            self.end_faults();
            self.wait(Duration::from_secs(2));
        }
        self.settle()?;
        let original = self.pick(&self.members()).unwrap_or(0);
        self.note(format!(
            "{} to {}",
            self.machines[original].name, self.machines[copy].name
        ));
        if stop_original {
            self.stop(original);
            self.set_in_service(original, false);
        }
        self.replace_disk(copy, self.simulation.backup(self.machines[original].node));
        self.machines[copy].backup = None;
        self.machines[copy].overrides = self.machines[original].overrides.clone();
        self.set_in_service(copy, true);
        Ok(Some((original, copy)))
    }

    fn move_broker(&mut self) -> Result<(), Stop> {
        self.copy_member(true).map(drop)
    }

    /// Both brokers run for a while, and the conflict must be logged. Then the operator removes the one that is not
    /// master.
    fn clone_broker(&mut self) -> Result<(), Stop> {
        let Some((original, copy)) = self.copy_member(false)? else {
            return Ok(());
        };
        let began = self.now();
        let mut removed = copy;
        for _round in 0..4 {
            self.wait(Duration::from_millis(600));
            for (index, other) in [(copy, original), (original, copy)] {
                let (link, address) = (self.link.clone(), self.machines[index].address.clone());
                if self.call(async move { probe_epoch(&link, &address).await }).is_some() {
                    removed = other;
                }
            }
        }
        if self
            .logs
            .find(began, |line| line.is_error || line.has_remedy())
            .is_none()
        {
            return Err(Stop::Failed(
                "unreported: two brokers run on copies of one store".to_owned(),
            ));
        }
        self.note_queue_starts();
        self.stop(removed);
        self.set_in_service(removed, false);
        Ok(())
    }

    pub(super) fn rebuild_indexes(&mut self, index: usize) {
        self.stop(index);
        let node = self.machines[index].node;
        let mut disk = self.simulation.disk(node);
        for (path, _length) in disk.files() {
            if path.iter().any(|part| part == "consumequeue" || part == "index") {
                disk.remove(&path).expect("the file was just listed");
            }
        }
        self.simulation.set_disk(node, disk);
    }

    /// One controller may lose its disk at any time if the others have theirs; the brokers also survive the loss of
    /// all.
    fn wipe_controllers(&mut self) -> Result<(), Stop> {
        let mut controllers = self.controllers();
        if !self.controllers_intact {
            self.settle()?;
        }
        if self.draw(4) > 0 {
            controllers = self.pick(&controllers).into_iter().collect();
        }
        for index in controllers {
            self.note(self.machines[index].name.clone());
            self.replace_disk(index, self.empty_disk.clone());
            self.machines[index].backup = None;
            self.controllers_intact = false;
        }
        Ok(())
    }

    /// Grows one controller to three, or shrinks three to one, while the cluster serves.
    fn resize_controllers(&mut self) -> Result<(), Stop> {
        self.settle()?;
        let count = if self.controller_count == 1 { 3 } else { 1 };
        self.note(format!("to {count}"));
        let others = BROKER_MACHINES + 1..self.machines.len();
        if count == 3 {
            self.controller_count = count;
            for index in others.clone() {
                self.kill(index);
                self.simulation
                    .set_disk(self.machines[index].node, self.empty_disk.clone());
                self.set_in_service(index, true);
            }
        }
        let changed = self.eventually(Duration::from_secs(20), |site| {
            let (link, controller) = (site.link.clone(), site.machines[BROKER_MACHINES].address.clone());
            let peers = peer_list(&controller_addresses(count));
            let changed = site.call(async move { link.admin().set_controller_peers(&controller, &peers).await });
            changed.map_err(|error| format!("failed to change the controllers: {error}"))
        });
        changed.map_err(Stop::Failed)?;
        self.controller_count = count;
        if count == 1 {
            // They are restarted as plain name servers.
            others.for_each(|index| self.kill(index));
        }
        // An older backup has another membership, with which it would form a cluster of its own.
        self.machines[BROKER_MACHINES..]
            .iter_mut()
            .for_each(|machine| machine.backup = None);
        self.settle()
    }

    /// A restored controller has forgotten its votes, which Raft survives only while the others are up to date and
    /// reachable.
    fn restore_controller(&mut self) -> Result<(), Stop> {
        let Some(index) = self.pick(&self.controllers()) else {
            return Ok(());
        };
        let Some(backup) = self.machines[index].backup.clone() else {
            return Ok(());
        };
        self.settle()?;
        self.note(self.machines[index].name.clone());
        self.replace_disk(index, backup);
        self.settle()
    }
}
