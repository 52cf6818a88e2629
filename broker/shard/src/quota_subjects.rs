//! Keeps the quotas of users, topics and groups current on all cores, and finds those that apply to a request.

use crate::admission::is_operator;
use crate::context::{Context, PerCore};
use crate::quotas::Meters;
use crate::quotas::meter::Meter;
use crate::requests::Request;
use protocol::lite_topic;
use protocol::quota::{Direction, QUOTA_USER, Quota, QuotaKind};
use std::sync::Arc;

impl Context {
    /// Sets or deletes a quota on all cores. Runs on core 0.
    pub(crate) fn apply_quota(&self, quota: &Quota) {
        let previous = self.quotas.get(quota.kind, &quota.name, quota.direction);
        let is_unchanged = previous
            .as_ref()
            .map_or(quota.is_unlimited(), |meter| meter.quota == *quota);
        if is_unchanged {
            return;
        }
        let usage = previous.map(|meter| meter.retire()).unwrap_or_default();
        let meter = (!quota.is_unlimited()).then(|| Arc::new(Meter::new(quota.clone(), usage)));
        for other in (0..self.map.cores()).filter(|other| *other != self.index) {
            let (quota, meter) = (quota.clone(), meter.clone());
            self.run_on(other, move |context| context.quotas.put(&quota, meter));
        }
        self.quotas.put(quota, meter);
    }

    /// Deletes the quotas of a deleted user, topic or group. Runs on core 0.
    pub(crate) fn delete_quotas(&self, kind: QuotaKind, name: &str) {
        for direction in Direction::ALL {
            self.apply_quota(&Quota::unlimited(kind, name, direction));
        }
    }

    /// The meters of a request. It consumes if it has a group, and otherwise sends.
    #[must_use]
    pub fn meters_of(&self, request: &Request, topic: &str, group: Option<&str>) -> Meters {
        let direction = group.map_or(Direction::Send, |_group| Direction::Consume);
        let named = is_operator(self, request).then(|| request.frame.ext().get(QUOTA_USER));
        let named = named.flatten().map(protocol::ext::ExtText::into_cow);
        let topic = lite_topic::of_light_queue(topic).map_or(topic, |(parent, _lite_topic)| parent);
        let names = [
            (QuotaKind::User, named.as_deref().or(request.principal.user())),
            (QuotaKind::Topic, Some(topic)),
            (QuotaKind::Group, group),
        ];
        let meter = |(kind, name): (QuotaKind, Option<&str>)| self.quotas.get(kind, name?, direction);
        names.into_iter().filter_map(meter).collect()
    }
}
