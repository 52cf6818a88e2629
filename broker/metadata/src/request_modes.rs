//! The consumption modes (pull or pop) that were set explicitly for a group and a topic.

use protocol::body::assignment::{MessageRequestModes, SetMessageRequestModeRequestBody};

/// The configured modes. A mode is kept until its topic or group is deleted.
#[derive(Debug, Default)]
pub struct RequestModes(MessageRequestModes);

impl RequestModes {
    /// Returns the mode set for a group and a topic.
    #[must_use]
    pub fn get(&self, topic: &str, consumer_group: &str) -> Option<&SetMessageRequestModeRequestBody> {
        self.0.message_request_mode_map.get(topic)?.get(consumer_group)
    }

    /// Sets a mode, from an admin request or a log record.
    pub fn set(&mut self, mode: SetMessageRequestModeRequestBody) {
        let groups = self.0.message_request_mode_map.entry(mode.topic.clone()).or_default();
        groups.insert(mode.consumer_group.clone(), mode);
    }

    /// Drops the modes of a deleted topic.
    pub fn remove_topic(&mut self, topic: &str) {
        self.0.message_request_mode_map.remove(topic);
    }

    /// Drops the modes of a deleted group.
    pub fn remove_group(&mut self, consumer_group: &str) {
        self.0.message_request_mode_map.retain(|_topic, groups| {
            groups.remove(consumer_group);
            !groups.is_empty()
        });
    }

    /// Returns all modes in the format that tools read.
    #[must_use]
    pub fn all(&self) -> &MessageRequestModes {
        &self.0
    }

    /// Iterates over the modes, for a checkpoint.
    pub fn iter(&self) -> impl Iterator<Item = &SetMessageRequestModeRequestBody> {
        self.0
            .message_request_mode_map
            .values()
            .flat_map(|groups| groups.values())
    }
}
