//! Changes that must reach several servers. A failure on one server does not keep the change from the others.

use super::context::Context;
use super::error::{Error, fix};
use bytes::Bytes;
use protocol::header::Header;
use protocol::request_code::RequestCode;

/// The outcome of a change on each server.
#[derive(Debug, Default)]
pub(super) struct Outcomes {
    done: Vec<String>,
    failed: Vec<(String, client::Error)>,
    skipped: Vec<String>,
}

impl Outcomes {
    /// Records one server's result, and returns its value if it succeeded.
    pub(super) fn record<T>(&mut self, server: &str, result: Result<T, client::Error>) -> Option<T> {
        match result {
            Ok(value) => {
                self.done.push(server.to_owned());
                Some(value)
            }
            Err(error) => {
                self.failed.push((server.to_owned(), error));
                None
            }
        }
    }

    /// Sends a request to every name server, because name servers do not replicate to each other.
    pub(super) async fn send_to_name_servers(&mut self, context: &Context, request: RequestCode, header: &dyn Header) {
        for server in context.client.name_servers() {
            let result = context.client.invoke(server, request, header, Bytes::new()).await;
            self.record(server, result);
        }
    }

    pub(super) fn has_failed(&self) -> bool {
        !self.failed.is_empty()
    }

    /// Records servers that get no request, because of an earlier failure.
    pub(super) fn skip(&mut self, servers: &[String]) {
        self.skipped.extend_from_slice(servers);
    }

    /// Fails if any server failed. The error lists the servers by outcome.
    pub(super) fn finish(mut self) -> Result<(), Error> {
        if self.failed.len() == 1 && self.done.is_empty() && self.skipped.is_empty() {
            return Err(self.failed.remove(0).1.into());
        }
        let Some((_server, first)) = self.failed.first() else {
            return Ok(());
        };
        let mut parts: Vec<String> = self.failed.iter().map(|(_server, error)| error.to_string()).collect();
        let failed: Vec<String> = self.failed.iter().map(|(server, _error)| server.clone()).collect();
        for (outcome, servers) in [("done", &self.done), ("failed", &failed), ("not tried", &self.skipped)] {
            if !servers.is_empty() {
                parts.push(format!("{outcome} on {}", servers.join(", ")));
            }
        }
        let advice = format!("{}; then repeat the command", fix(first));
        Err(Error::other(parts.join("; "), advice))
    }
}

#[cfg(test)]
#[path = "outcomes_tests.rs"]
mod tests;
