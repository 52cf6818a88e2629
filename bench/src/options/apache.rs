//! The short options of Apache's benchmark `producer.sh` that have no direct equivalent in mqbench.
//!
//! `-n -t -w -s -q -l -p` map directly: name servers, topic, senders, size, quantity, tags and property size. The
//! others are translated here, so that `mqbench produce` can replace `producer.sh` in existing scripts.

use crate::error::Error;
use crate::options::Options;
use clap::{ArgAction, Args};
use client::environment;

/// Options of `producer.sh`. As in Apache's tool, the switches take `true` or `false`.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Compatibility with Apache's producer.sh")]
pub struct ApacheOptions {
    /// Add a key to each message. Without --keys, there are 256 distinct keys.
    #[arg(short = 'k', value_name = "BOOL", action = ArgAction::Set, default_value_t = false)]
    pub key_enable: bool,
    /// Send asynchronously: 64 requests in flight per connection, unless --depth is above 1.
    #[arg(short = 'y', value_name = "BOOL", action = ArgAction::Set, default_value_t = false)]
    pub async_enable: bool,
    /// Delay each message by the level given with -e.
    #[arg(short = 'd', value_name = "BOOL", action = ArgAction::Set, default_value_t = false)]
    pub delay_enable: bool,
    /// Delay level for -d.
    #[arg(short = 'e', value_name = "LEVEL", default_value_t = 1)]
    pub enabled_delay_level: u8,
    /// Message tracing; must be false.
    #[arg(short = 'm', value_name = "BOOL", action = ArgAction::Set, default_value_t = false, hide = true)]
    pub trace_enable: bool,
    /// Sign requests with RINGMQ_ACCESS_KEY and RINGMQ_SECRET_KEY.
    #[arg(short = 'a', value_name = "BOOL", action = ArgAction::Set, default_value_t = false)]
    pub acl_enable: bool,
    /// Compression; must be false.
    #[arg(short = 'c', value_name = "BOOL", action = ArgAction::Set, default_value_t = false, hide = true)]
    pub compress_enable: bool,
}

/// Requests in flight per connection with `-y true`.
const ASYNC_DEPTH: usize = 64;
/// Number of distinct keys with `-k true`. Apache's benchmark uses the current second as the key, so this corresponds
/// to a run of a few minutes.
const KEYS: u64 = 256;

impl ApacheOptions {
    /// Translates these options into mqbench's own.
    ///
    /// # Errors
    /// When an option requests an unsupported feature, or `-a true` is given without credentials.
    pub fn apply(&self, options: &mut Options) -> Result<(), Error> {
        let unsupported = [
            (
                self.trace_enable,
                "-m true: mqbench does not support message tracing; remove the option",
            ),
            (
                self.acl_enable && environment::credentials().is_none(),
                "-a true: no credentials are set; set RINGMQ_ACCESS_KEY and RINGMQ_SECRET_KEY",
            ),
            (
                self.compress_enable,
                "-c true: mqbench does not compress bodies; to generate compressible bodies, use --compressible",
            ),
        ];
        if let Some((_applies, why)) = unsupported.iter().find(|(applies, _why)| *applies) {
            return Err(Error::Arguments((*why).to_owned()));
        }
        if self.key_enable && options.messages.keys == 0 {
            options.messages.keys = KEYS;
        }
        if self.async_enable && options.depth == 1 {
            options.depth = ASYNC_DEPTH;
        }
        if self.delay_enable {
            options.messages.delay_level = self.enabled_delay_level;
        }
        Ok(())
    }
}

/// Rewrites Apache's two-letter short option `-ri`, which clap cannot parse, as a long option.
pub fn translate(arguments: impl IntoIterator<Item = String>) -> Vec<String> {
    arguments
        .into_iter()
        .map(|argument| match argument.as_str() {
            "-ri" => "--report-interval".to_owned(),
            _ => argument,
        })
        .collect()
}
