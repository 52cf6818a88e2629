//! The topics and groups that each JSON request body names.

use auth::Need;
use metadata::lanes::{LaneChange, Step};
use protocol::access::Action;
use protocol::body::assignment::{QueryAssignmentRequestBody, SetMessageRequestModeRequestBody};
use protocol::body::group::{
    DeleteSubscriptionGroupListRequestBody, LockBatchRequestBody, SubscriptionGroupConfig, SubscriptionGroupList,
};
use protocol::body::heartbeat::{CheckClientRequestBody, HeartbeatData};
use protocol::body::lite::LiteSubscriptionCtlRequestBody;
use protocol::body::pop::BatchAckMessageRequestBody;
use protocol::body::topic::{CreateTopicListRequestBody, DeleteTopicListRequestBody};
use serde::de::DeserializeOwned;

/// A request body that lists its resources for authorization. Handlers can accept only such bodies.
pub trait Body: DeserializeOwned {
    /// The permissions needed to perform `action` on the resources in the body.
    fn needs(&self, action: Action) -> Vec<Need<'_>>;
}

fn both<'a>(action: Action, topic: &'a str, group: &'a str) -> [Need<'a>; 2] {
    [Need::Topic(action, topic), Need::Group(action, group)]
}

impl Body for HeartbeatData {
    /// Producer groups require no permissions. Requests to their members are authorized when the broker sends them.
    fn needs(&self, action: Action) -> Vec<Need<'_>> {
        let mut needs = Vec::new();
        for consumer in &self.consumer_data_set {
            let subscriptions = consumer.subscription_data_set.iter();
            needs.extend(subscriptions.map(|subscription| Need::Topic(action, &subscription.topic)));
            needs.push(Need::Group(action, &consumer.group_name));
        }
        needs
    }
}

impl Body for CheckClientRequestBody {
    fn needs(&self, action: Action) -> Vec<Need<'_>> {
        let topic = self
            .subscription_data
            .iter()
            .map(|data| Need::Topic(action, &data.topic));
        topic.chain([Need::Group(action, &self.group)]).collect()
    }
}

impl Body for LockBatchRequestBody {
    fn needs(&self, action: Action) -> Vec<Need<'_>> {
        let topics = self.mq_set.iter().map(|queue| Need::Topic(action, &queue.topic));
        topics.chain([Need::Group(action, &self.consumer_group)]).collect()
    }
}

impl Body for CreateTopicListRequestBody {
    fn needs(&self, action: Action) -> Vec<Need<'_>> {
        let topics = self.topic_config_list.iter();
        topics.map(|topic| Need::Topic(action, &topic.topic_name)).collect()
    }
}

impl Body for DeleteTopicListRequestBody {
    fn needs(&self, action: Action) -> Vec<Need<'_>> {
        self.topic_list.iter().map(|topic| Need::Topic(action, topic)).collect()
    }
}

impl Body for DeleteSubscriptionGroupListRequestBody {
    fn needs(&self, action: Action) -> Vec<Need<'_>> {
        let groups = self.group_name_list.iter();
        groups.map(|group| Need::Group(action, group)).collect()
    }
}

impl Body for SubscriptionGroupConfig {
    fn needs(&self, action: Action) -> Vec<Need<'_>> {
        vec![Need::Group(action, &self.group_name)]
    }
}

impl Body for SubscriptionGroupList {
    fn needs(&self, action: Action) -> Vec<Need<'_>> {
        let groups = self.group_config_list.iter();
        groups.flat_map(|group| group.needs(action)).collect()
    }
}

impl Body for LaneChange {
    /// A lane consumes in place of its base, so only a user who may do that can open one. The owner of the base can
    /// always close it.
    fn needs(&self, action: Action) -> Vec<Need<'_>> {
        let mut needs = vec![Need::Group(action, &self.base)];
        if !matches!(self.step, Step::Disable | Step::Close) {
            needs.extend([
                Need::Group(Action::Sub, &self.base),
                Need::Group(Action::Create, &self.lane),
            ]);
            needs.extend(self.topics.iter().map(|topic| Need::Topic(Action::Sub, topic)));
        }
        needs
    }
}

impl Body for QueryAssignmentRequestBody {
    fn needs(&self, action: Action) -> Vec<Need<'_>> {
        both(action, &self.topic, &self.consumer_group).into()
    }
}

impl Body for SetMessageRequestModeRequestBody {
    fn needs(&self, action: Action) -> Vec<Need<'_>> {
        both(action, &self.topic, &self.consumer_group).into()
    }
}

impl Body for BatchAckMessageRequestBody {
    fn needs(&self, action: Action) -> Vec<Need<'_>> {
        let acks = self.acks.iter();
        acks.flat_map(|ack| both(action, &ack.topic, &ack.consumer_group))
            .collect()
    }
}

impl Body for LiteSubscriptionCtlRequestBody {
    fn needs(&self, action: Action) -> Vec<Need<'_>> {
        let changes = self.subscription_set.iter();
        changes
            .flat_map(|change| both(action, &change.topic, &change.group))
            .collect()
    }
}
