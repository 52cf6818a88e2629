//! `group reset --dry-run`: counts the messages that a reset would repeat or skip.

use super::Reset;
use crate::error::{Error, is_unsupported};
use crate::targets::{Broker, Targets};
use protocol::body::offset::ResetPreview;
use protocol::request_code::RequestCode;
use serde_json::json;
use std::io::Write;

impl Reset<'_> {
    pub(super) async fn preview(&self, targets: &Targets, out: &mut dyn Write) -> Result<(), Error> {
        self.check_targets(targets)?;
        let done = targets.on_masters(async |master| self.preview_on(master).await).await;
        let done = done.required("the dry run is incomplete")?;
        let queues: Vec<ResetPreview> = done.into_iter().flat_map(|(_master, all)| all).collect();
        // One unknown count makes the sum unknown.
        let repeated: Option<i64> = queues.iter().map(|queue| queue.repeated).sum();
        let skipped: Option<i64> = queues.iter().map(|queue| queue.skipped).sum();
        let context = self.context;
        if context.wants_document() {
            let document = json!({
                "consumerGroup": self.group, "dryRun": true, "repeated": repeated, "skipped": skipped, "offsets": queues,
            });
            return context.document(out, &document);
        }
        let shown = |number: Option<i64>| number.map_or("?".to_owned(), |number| number.to_string());
        let line = |[broker, queue, from, to, repeated, skipped]: [&str; 6]| {
            format!("{broker:<32}  {queue:<8}  {from:<16}  {to:<16}  {repeated:<12}  {skipped}")
        };
        let titles = [
            "#brokerName",
            "#queueId",
            "#consumerOffset",
            "#offset",
            "#repeated",
            "#skipped",
        ];
        heading!(context, out, "{}", line(titles))?;
        for one in &queues {
            let id = Some(i64::from(one.queue_id));
            let [id, from, to, repeated, skipped] =
                [id, one.consumer_offset, Some(one.offset), one.repeated, one.skipped].map(shown);
            writeln!(
                out,
                "{}",
                line([&one.broker_name, &id, &from, &to, &repeated, &skipped])
            )?;
        }
        let effect = match repeated.zip(skipped) {
            Some((repeated, skipped)) => format!("messages that would repeat: {repeated}, be skipped: {skipped}"),
            None => "the counts are unknown where the broker has no offset of the group".to_owned(),
        };
        Ok(writeln!(out, "dry run, nothing changed; {effect}")?)
    }

    async fn preview_on(&self, master: &Broker) -> Result<Vec<ResetPreview>, Error> {
        let address = master.address.as_str();
        // A flag in the reset request would not do: an older broker would ignore it, and reset.
        let (header, request) = (self.header(address).await?, RequestCode::PREVIEW_OFFSET_RESET);
        let previewed = self.context.client.invoke_for_body(address, request, &header).await;
        let mut queues: Vec<ResetPreview> = match previewed {
            Err(error) if is_unsupported(&error) => {
                let cause = format!("broker {} does not support --dry-run, and nothing changed", master.name);
                return Err(Error::other(cause, "upgrade it"));
            }
            outcome => outcome?,
        };
        if self.never_skips {
            let kept = self.plan(address).await?.kept;
            for queue in &mut queues {
                if let Some((_name, &offset)) = kept.iter().find(|(name, _offset)| name.queue_id == queue.queue_id) {
                    (queue.offset, queue.repeated, queue.skipped) = (offset, Some(0), Some(0));
                }
            }
        }
        Ok(queues)
    }
}
