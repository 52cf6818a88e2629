//! Parsing and resolution of `host:port` addresses and address lists.

use runtime::resolver::Lookup;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;

/// Normalizes an address list: full-width characters from Chinese input methods become ASCII, and `,` becomes `;`.
#[must_use]
pub fn normalize_addresses(list: &str) -> String {
    list.chars()
        .map(|c| match c {
            '\u{ff01}'..='\u{ff5e}' => char::from_u32(u32::from(c) - 0xfee0).unwrap_or(c),
            '\u{3000}' => ' ',
            '\u{3001}' => ',',
            '\u{3002}' => '.',
            c => c,
        })
        .map(|c| if c == ',' { ';' } else { c })
        .collect()
}

/// Splits a `;`-separated list such as `namesrvAddr`, dropping whitespace and empty entries.
#[must_use]
pub fn split_addresses(list: &str) -> Vec<String> {
    normalize_addresses(list)
        .split(';')
        .map(str::trim)
        .filter(|part| !part.is_empty())
        .map(str::to_owned)
        .collect()
}

/// Splits a list such as `external:9877,vpn:9879` into the name of each listener and the rest of its entry.
pub fn split_listeners(list: &str) -> impl Iterator<Item = (&str, &str)> {
    let entries = list.split([',', ';']).map(str::trim).filter(|entry| !entry.is_empty());
    entries.map(|entry| entry.split_once(':').unwrap_or(("", entry)))
}

/// Whether a listener can have this name. It starts with a letter, so that an IP address is never taken for one.
#[must_use]
pub fn is_listener_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    name.starts_with(|first: char| first.is_ascii_alphabetic()) && name.bytes().all(is_allowed)
}

/// Parses the key `listeners` into the name of each port.
///
/// # Errors
/// What is wrong with the value, and the fix.
pub fn parse_listeners(list: &str) -> Result<BTreeMap<u16, String>, (&'static str, &'static str)> {
    let mut listeners = BTreeMap::new();
    for (name, port) in split_listeners(list) {
        let Some(port) = port.parse().ok().filter(|&port| port != 0 && is_listener_name(name)) else {
            return Err(("is not a list of NAME:PORT", "use a value such as external:9877"));
        };
        if listeners.values().any(|known| known == name) || listeners.insert(port, name.to_owned()).is_some() {
            return Err(("repeats a name or a port", "give each listener its own"));
        }
    }
    Ok(listeners)
}

/// Resolves `host:port` for a connection. If DNS is slow or unavailable, returns the previous result. Prefers IPv4,
/// because RocketMQ's clients identify themselves by IPv4 address.
///
/// # Errors
/// The address is not `host:port`, or the host cannot be resolved.
#[runtime::boxed(?Send)]
pub async fn resolve(address: &str) -> io::Result<SocketAddr> {
    if let Some(local) = crate::own_address::local_for(address) {
        return Ok(local);
    }
    let found = resolve_with(address, |lookup| lookup.current_or_previous(runtime::sleep)).await?;
    Ok(*found.first().expect("an empty result is an error"))
}

/// Like [`resolve`], but waits for DNS and returns all addresses of the preferred family. The result is never empty.
///
/// # Errors
/// Same as [`resolve`].
#[runtime::boxed(?Send)]
pub async fn resolve_all(address: &str) -> io::Result<Vec<SocketAddr>> {
    resolve_with(address, Lookup::current).await
}

async fn resolve_with<F>(address: &str, wait: impl FnOnce(Lookup) -> F) -> io::Result<Vec<SocketAddr>>
where
    F: Future<Output = io::Result<Vec<SocketAddr>>>,
{
    if let Ok(known) = address.parse() {
        return Ok(vec![known]);
    }
    let (host, port) = address
        .rsplit_once(':')
        .and_then(|(host, port)| Some((host.to_owned(), port.parse::<u16>().ok()?)))
        .filter(|(host, _port)| !host.is_empty())
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, format!("{address:?} is not host:port")))?;
    let mut found = wait(Lookup::start(&host)?).await?;
    found.iter_mut().for_each(|address| address.set_port(port));
    if found.iter().any(SocketAddr::is_ipv4) {
        found.retain(SocketAddr::is_ipv4);
    }
    if found.is_empty() {
        return Err(io::Error::new(
            io::ErrorKind::NotFound,
            format!("failed to resolve host {host:?}"),
        ));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_split_at_semicolons() {
        assert_eq!(split_addresses(" a:1 ;; b:2;"), ["a:1", "b:2"]);
        assert!(split_addresses(" ; ").is_empty());
        assert_eq!(
            split_addresses("10.0.0.1：9876；b:2, c：３、d。e:4"),
            ["10.0.0.1:9876", "b:2", "c:3", "d.e:4"]
        );
    }

    #[test]
    fn names_and_ip_addresses_resolve_and_invalid_input_is_reported() {
        let io = runtime::probe::IoPath::Blocking(runtime::probe::Refusal::Configured);
        runtime::core::run_here(&io, async {
            assert_eq!(
                resolve("127.0.0.1:9876").await.unwrap(),
                "127.0.0.1:9876".parse().unwrap()
            );
            assert_eq!(resolve("[::1]:1").await.unwrap(), "[::1]:1".parse().unwrap());
            assert_eq!(resolve("localhost:80").await.unwrap().port(), 80);
            for bad in ["", "host", ":1", "host:x", "host:99999"] {
                let error = resolve(bad).await.unwrap_err();
                assert!(error.to_string().contains("is not host:port"), "{bad:?}: {error}");
            }
        })
        .unwrap();
    }
}
