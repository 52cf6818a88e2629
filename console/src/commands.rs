//! What the pages may ask of the cluster: commands of mqadmin, each with the options that it may be given here. What reads or writes files of
//! this machine, or goes on for ever, is not among them.

use crate::query;
use serde::de::{self, Deserialize, Deserializer, MapAccess, Visitor};
use std::fmt;

/// Bytes of an option's value.
const VALUE_MAX: usize = 1 << 20;
const OPTIONS_MAX: usize = 32;

/// A command of mqadmin.
#[derive(Debug)]
struct Command {
    name: &'static str,
    options: &'static [&'static str],
    changes: bool,
}

const fn look(name: &'static str, options: &'static [&'static str]) -> Command {
    Command {
        name,
        options,
        changes: false,
    }
}

const fn change(name: &'static str, options: &'static [&'static str]) -> Command {
    Command {
        name,
        options,
        changes: true,
    }
}

const COMMANDS: &[Command] = &[
    look("clusterList", &["clusterName"]),
    look("brokerStatus", &["brokerAddr"]),
    look("getBrokerConfig", &["brokerAddr"]),
    look("haStatus", &["brokerAddr", "clusterName"]),
    look("doctor", &["lag"]),
    look("topicList", &[]),
    look("topicRoute", &["topic"]),
    look("topicStatus", &["topic"]),
    look("statsAll", &["topic"]),
    look("brokerConsumeStats", &["brokerAddr"]),
    look("consumerProgress", &["groupName", "topicName", "showClientIP"]),
    look("consumerConnection", &["consumerGroup"]),
    look("getConsumerConfig", &["groupName"]),
    look("producer", &["broker"]),
    look(
        "queryMsgByKey",
        &["topic", "msgKey", "beginTimestamp", "endTimestamp", "maxNum"],
    ),
    look("queryMsgByUniqueKey", &["topic", "msgId"]),
    look("queryMsgById", &["topic", "msgId"]),
    look("queryMsgByOffset", &["topic", "brokerName", "queueId", "offset"]),
    look("queryMsgTraceById", &["msgId", "traceTopic"]),
    look(
        "printMsg",
        &["topic", "subExpression", "beginTimestamp", "endTimestamp", "newest"],
    ),
    change(
        "updateTopic",
        &[
            "clusterName",
            "topic",
            "readQueueNums",
            "writeQueueNums",
            "perm",
            "attributes",
        ],
    ),
    change("deleteTopic", &["clusterName", "topic"]),
    change(
        "updateSubGroup",
        &["clusterName", "groupName", "consumeEnable", "retryMaxTimes"],
    ),
    change("deleteSubGroup", &["clusterName", "groupName", "removeOffset"]),
    change(
        "resetOffsetByTime",
        &["group", "topic", "timestamp", "broker", "queue", "offset"],
    ),
    change("skipAccumulatedMessage", &["group", "topic"]),
    change("sendMessage", &["topic", "body", "key", "tags"]),
    change("redeliver", &["group", "msgId", "to-topic"]),
];

/// The arguments of a look, from the query of an address; or what is wrong.
pub(crate) fn of_look(name: &str, query: &str) -> Result<Vec<String>, String> {
    arguments(find(name, false)?, query::pairs(query))
}

/// The arguments of a change, from a JSON object of texts, numbers and booleans; or what is wrong.
pub(crate) fn of_change(name: &str, body: &[u8]) -> Result<Vec<String>, String> {
    let command = find(name, true)?;
    let Fields(fields) =
        serde_json::from_slice(body).map_err(|error| format!("the request is no JSON object of options: {error}"))?;
    let pairs = fields.into_iter().map(|(name, Scalar(value))| (name, value));
    arguments(command, pairs.collect())
}

/// The options of a change. They are decoded by hand so that nested values and long lists are rejected before they take memory.
struct Fields(Vec<(String, Scalar)>);

/// A text, number or boolean, as mqadmin takes it.
struct Scalar(String);

impl<'de> Deserialize<'de> for Scalar {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Scalar, D::Error> {
        let raw = <&serde_json::value::RawValue>::deserialize(deserializer)?.get();
        match raw.bytes().next() {
            Some(b'"') => serde_json::from_str(raw).map(Scalar).map_err(de::Error::custom),
            Some(b'{' | b'[' | b'n') => Err(de::Error::custom("a value is not a text, number or boolean")),
            _ => Ok(Scalar(raw.to_owned())),
        }
    }
}

impl<'de> Deserialize<'de> for Fields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Fields, D::Error> {
        deserializer.deserialize_map(Fields(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Fields {
    type Value = Fields;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Fields, A::Error> {
        while let Some(field) = map.next_entry()? {
            if self.0.len() == OPTIONS_MAX {
                return Err(de::Error::custom(format!("it has more than {OPTIONS_MAX} options")));
            }
            self.0.push(field);
        }
        Ok(self)
    }
}

fn find(name: &str, changes: bool) -> Result<&'static Command, String> {
    let mut commands = COMMANDS.iter();
    let found = commands.find(|command| command.name == name && command.changes == changes);
    found.ok_or_else(|| format!("the console has no command {name:?} of this kind"))
}

fn arguments(command: &Command, pairs: Vec<(String, String)>) -> Result<Vec<String>, String> {
    let mut arguments = vec![command.name.to_owned(), "--output=json".to_owned()];
    for (name, value) in pairs {
        if !command.options.contains(&name.as_str()) {
            return Err(format!("{} has no option {name:?} here", command.name));
        }
        if value.len() > VALUE_MAX {
            return Err(format!("{name} has {} bytes; {VALUE_MAX} are the most", value.len()));
        }
        // One word each, so that no value is taken for an option.
        arguments.push(format!("--{name}={value}"));
    }
    Ok(arguments)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_never_taken_for_an_option() {
        let arguments = of_look("topicStatus", "topic=--config%3D/etc/passwd").unwrap();
        assert_eq!(
            arguments,
            ["topicStatus", "--output=json", "--topic=--config=/etc/passwd"]
        );
    }

    #[test]
    fn only_what_is_listed_may_be_asked_and_changes_not_by_an_address() {
        assert!(of_look("doctor", "config=/etc/passwd").is_err());
        assert!(of_look("exportMetadata", "").is_err() && of_look("deleteTopic", "topic=a").is_err());
        assert!(of_change("topicList", b"{}").is_err());
        assert!(of_change("deleteTopic", b"[]").is_err() && of_change("deleteTopic", br#"{"topic":{}}"#).is_err());
    }

    #[test]
    fn numbers_and_booleans_are_written_as_mqadmin_takes_them() {
        let arguments = of_change("deleteSubGroup", br#"{"groupName":"g","removeOffset":true}"#).unwrap();
        assert_eq!(arguments[2..], ["--groupName=g", "--removeOffset=true"]);
    }
}
