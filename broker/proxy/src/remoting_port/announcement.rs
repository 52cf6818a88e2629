//! The first request on a connection that relays a client. It reports the client's address, so that the client cannot
//! use permissions granted to the proxy's address, and requires the proxy's own level of access control.

use super::UpstreamError;
use crate::cluster::brokers::check_success;
use crate::service::Proxy;
use auth::{Checks, relay_announcement};
use bytes::Bytes;
use protocol::body::properties_text;
use protocol::header_writer::HeaderWriter;
use protocol::request_code::RequestCode;
use remoting::Connection;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

/// The default request timeout of clients.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Returns once the broker at `address` is known to check the client at least as the proxy's configuration requires.
pub(super) async fn announce(
    proxy: &Proxy,
    (upstream, address): (&Rc<Connection>, &str),
    client: IpAddr,
) -> Result<(), UpstreamError> {
    let required = proxy.options.guard.checks();
    let fields = |out: &mut HeaderWriter<'_>| {
        for (name, value) in relay_announcement(client, proxy.options.credentials.as_ref()) {
            out.put(name, &value);
        }
        out.put(Checks::FIELD, required.name());
    };
    if required == Checks::None {
        return Ok(upstream.notify(RequestCode::RELAY_CLIENT, fields, Bytes::new())?);
    }
    let response = upstream.invoke(RequestCode::RELAY_CLIENT, fields, Bytes::new(), TIMEOUT);
    if Checks::of_frame(&response.await?) >= required || configured_checks(proxy, address).await? >= required {
        return Ok(());
    }
    Err(UpstreamError::Unchecked {
        address: address.to_owned(),
        required: required.name(),
    })
}

/// Apache's brokers and those before 0.3 ignore the requirement, so their own configuration must meet it.
async fn configured_checks(proxy: &Proxy, address: &str) -> Result<Checks, UpstreamError> {
    let code = RequestCode::GET_BROKER_CONFIG;
    let response = proxy
        .brokers
        .invoke_with(address, code, |_out| {}, Bytes::new(), TIMEOUT);
    let response = check_success(response.await?)?;
    let config = properties_text::parse(&String::from_utf8_lossy(response.body()));
    let is_on = |key: &str| {
        let mut entries = config
            .iter()
            .filter(|entry| entry.key == key || entry.key == "aclEnable");
        entries.any(|entry| entry.value.trim().eq_ignore_ascii_case("true"))
    };
    Ok(Checks::new(
        is_on("authenticationEnabled"),
        is_on("authorizationEnabled"),
    ))
}
