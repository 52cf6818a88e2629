//! Routes a sent message: directly to its queue, or first to a delay level, a timer or a transaction.

use crate::incoming::Incoming;
use crate::{Delivery, delayed_messages, lanes};
use config::settings::Settings;
use metadata::copies::ClientRetryLimit;
use metadata::error::Error;
use protocol::message::properties::names;
use protocol::message::record::PROPERTIES_LENGTH_MAX;
use protocol::model::{QueueId, names as topics};
use shard::context::PerCore;
use shard::map::CONTROL_CORE;
use shard::message::OwnedMessage;
use shard::store::MessageStore;
use std::rc::Rc;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destination<'a> {
    /// The message's target queue.
    Queue,
    /// The target queue, after the delay of this level.
    DelayLevel(i32),
    /// The target queue, at this time in milliseconds since 1970.
    Timer(i64),
    /// The target queue, once the producer commits the transaction.
    Half,
    /// This group's retry topic or dead letter topic. Used when a consumer sends directly to the retry topic.
    Retry(&'a str),
}

impl<'a> Destination<'a> {
    /// The destination of a message that a client sends to `topic`.
    ///
    /// # Errors
    /// The configuration disables this type of message, or its delay exceeds the maximum.
    #[inline]
    pub fn of(topic: &'a str, message: &Incoming, settings: &Settings) -> Result<Destination<'a>, Error> {
        if let Some((group, _origin)) = topics::split_retry_topic(topic) {
            return Ok(Destination::Retry(group));
        }
        if message.timing().is_default() && !message.transaction_half() {
            return Ok(Destination::Queue);
        }
        Destination::of_deferred(message, settings)
    }

    /// The destination of a half message, or of one with a timing property.
    fn of_deferred(message: &Incoming, settings: &Settings) -> Result<Destination<'a>, Error> {
        let timing = message.timing();
        let now_ms = runtime::wall_clock_ms();
        let due_ms = timing.due_ms(now_ms).filter(|&due_ms| due_ms > now_ms);
        if let Some(due_ms) = due_ms {
            check_time(settings, due_ms.saturating_sub(now_ms))?;
        }
        if message.transaction_half() {
            if settings.config.reject_transaction_message {
                return Err(Error::NoPermission(format!(
                    "the broker[{}] sending transaction message is forbidden: rejectTransactionMessage=true",
                    settings.store_host.ip()
                )));
            }
            return Ok(Destination::Half);
        }
        if let Some(level) = timing.delay_level() {
            return Ok(Destination::DelayLevel(level));
        }
        // A due time in the past means immediate delivery.
        Ok(due_ms.map_or(Destination::Queue, Destination::Timer))
    }
}

fn check_time(settings: &Settings, wait_ms: i64) -> Result<(), Error> {
    if !settings.config.timer_wheel_enable {
        return Err(Error::System(
            "accurate timer message is not enabled, timerWheelEnable is false".to_owned(),
        ));
    }
    let max_s = settings.config.timer_max_delay_seconds;
    if wait_ms > max_s.saturating_mul(1000) {
        return Err(Error::MessageIllegal(format!(
            "timer message illegal, the delay time should not be bigger than the max delay: {wait_ms} ms exceeds \
             timerMaxDelaySec={max_s}"
        )));
    }
    Ok(())
}

/// Prepares a message that a consumer sends to its retry topic, applying its delay level. The message becomes a dead
/// letter if it has used all its retries, or if the consumer is orderly (its group holds queue locks).
///
/// # Errors
/// The group does not exist, or its dead letter topic cannot be created.
pub async fn retry_or_dead_letter(
    delivery: &Delivery,
    group: &str,
    max_from_client: Option<ClientRetryLimit>,
    mut message: OwnedMessage,
) -> Result<OwnedMessage, Error> {
    let (store, locks) = (&delivery.store, &delivery.locks);
    let settings = store.subscription_group(group).await?;
    let max = settings.retry_limit(max_from_client);
    let name = group.to_owned();
    let locked = locks.call(CONTROL_CORE, |locks| async move { locks.is_locked(&name) });
    let is_last = message.reconsume_times > max || locked.await.ok_or_else(Error::stopping)?;
    let lane = store.tables.borrow().lane(group);
    match &lane {
        Some(lane) if !lanes::return_failed(store, lane, &mut message, is_last).await? => {
            return dead_letter(store, &lane.base, message).await;
        }
        None if is_last => return dead_letter(store, group, message).await,
        _ => {}
    }
    let level = message.property(names::DELAY).and_then(|level| level.parse().ok());
    if let Some(level) = level.filter(|&level| level > 0) {
        // The client has already counted this retry.
        let enforced_ms = settings.enforced_delay_ms(message.reconsume_times.saturating_sub(1));
        // A timer needs the message's home core, which the retry topic of a lane's base may not share.
        match enforced_ms.filter(|_delay_ms| lane.is_none()) {
            Some(delay_ms) => delay_retry(delivery, &mut message, delay_ms).await?,
            None => delayed_messages::delay(&store.settings(), &mut message, level),
        }
    }
    Ok(message)
}

/// Converts a retry into a timer message, because a group's delay need not be a delay level. Call this on the message's
/// home core, and append the message before any further wait, while its lane still accepts the due time.
///
/// # Errors
/// The wall clock has stepped back, and no lane can be reopened.
pub async fn delay_retry(delivery: &Delivery, message: &mut OwnedMessage, delay_ms: i64) -> Result<(), Error> {
    let timers = &delivery
        .of(delivery.store.home_shard(&message.topic, message.queue_id)?)
        .timers;
    let due_ms = runtime::wall_clock_ms().saturating_add(delay_ms);
    timers.open_lane(due_ms).await?;
    message.remove_property(names::DELAY);
    timers.schedule_delayed(message, due_ms);
    Ok(())
}

/// Redirects a message to a group's dead letter queue, and creates that topic if needed. Dead letters are not
/// redelivered automatically.
///
/// # Errors
/// The topic cannot be created.
pub async fn dead_letter(
    store: &Rc<MessageStore>,
    group: &str,
    mut message: OwnedMessage,
) -> Result<OwnedMessage, Error> {
    let origin = message
        .property(names::RETRY_TOPIC)
        .unwrap_or(&message.topic)
        .to_owned();
    store.stats.dead_lettered(&origin, group);
    message.set_property(names::DLQ_ORIGIN_TOPIC, &origin);
    if let Some(id) = message.property(names::ORIGIN_MESSAGE_ID).map(str::to_owned) {
        message.set_property(names::DLQ_ORIGIN_MESSAGE_ID, &id);
    }
    message.remove_property(names::DELAY);
    // The message matters more than the properties that brokers have added. A redelivery needs only the last one.
    for added in [
        names::DLQ_ORIGIN_MESSAGE_ID,
        names::DLQ_ORIGIN_TOPIC,
        names::ORIGIN_MESSAGE_ID,
        names::CLUSTER,
        names::MSG_REGION,
        names::TRACE_ON,
        names::RETRY_TOPIC,
    ] {
        if message.properties.len() > PROPERTIES_LENGTH_MAX {
            message.remove_property(added);
        }
    }
    message.topic = topics::dlq_topic(group);
    message.queue_id = QueueId::ZERO;
    store.ensure_topic(&message.topic, 1).await?;
    Ok(message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::settings::AddedProperties;
    use config::{BrokerConfig, Machine, Sources};
    use std::path::Path;

    fn of_with(lines: &str, topic: &str, sent: &str) -> Result<Destination<'static>, Error> {
        let mut message = Incoming::default();
        let added = AddedProperties::new("R", true, "C");
        message.read(&protocol::ext::ExtText::Plain(sent), &added, |id| id.push('U'))?;
        Destination::of(topic.to_owned().leak(), &message, &settings(lines))
    }

    fn settings(lines: &str) -> Settings {
        let machine = Machine {
            cpus: 1,
            host_name: "host".to_owned(),
            home: "/home/mq".into(),
            address: Some("10.0.0.1".parse().expect("the address is valid")),
            namesrv_addr: None,
            rocketmq_home: None,
        };
        let sources = Sources {
            file: Some((Path::new("broker.conf"), lines.as_bytes())),
            options: &[],
            machine: &machine,
        };
        Settings::new(BrokerConfig::load(&sources).expect("the configuration parses").0)
            .expect("the configuration is valid")
    }

    fn of(topic: &str, sent: &str) -> Result<Destination<'static>, Error> {
        of_with("", topic, sent)
    }

    #[test]
    fn topic_and_properties_determine_the_destination() {
        assert_eq!(of("T", "").unwrap(), Destination::Queue);
        assert_eq!(of("T", "DELAY\u{1}0\u{2}").unwrap(), Destination::Queue);
        assert_eq!(of("T", "DELAY\u{1}3\u{2}").unwrap(), Destination::DelayLevel(3));
        assert_eq!(of("%RETRY%g", "DELAY\u{1}3\u{2}").unwrap(), Destination::Retry("g"));
        assert_eq!(of("%RETRY%g+T", "").unwrap(), Destination::Retry("g"));
        assert_eq!(of("T", "TRAN_MSG\u{1}true\u{2}").unwrap(), Destination::Half);
        let due_ms = runtime::wall_clock_ms() + 100_000;
        let timer = format!("TIMER_DELIVER_MS\u{1}{due_ms}\u{2}");
        assert_eq!(of("T", &timer).unwrap(), Destination::Timer(due_ms));
        assert_eq!(of("T", "TIMER_DELIVER_MS\u{1}5\u{2}").unwrap(), Destination::Queue);
    }

    #[test]
    fn a_rejection_names_the_configuration_key() {
        let refusal = |lines, sent| of_with(lines, "T", sent).expect_err(sent).to_string();
        let waits = "TIMER_DELAY_SEC\u{1}11\u{2}";
        assert!(refusal("timerMaxDelaySec=10", waits).contains("timerMaxDelaySec=10"));
        assert!(refusal("timerWheelEnable=false", waits).contains("timerWheelEnable"));
        let half = "TRAN_MSG\u{1}true\u{2}";
        assert!(refusal("rejectTransactionMessage=true", half).contains("rejectTransactionMessage"));
    }
}
