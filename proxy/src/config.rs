//! Parses `rmq-proxy.json`, RocketMQ's proxy configuration file.

use crate::{Error, Options};
use auth::{Credentials, Guard};
use remoting::tls::{CONFIG_FILE, TlsOptions};
use runtime::probe::{IoPath, Refusal};
use serde_json::{Map, Value};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;

/// Default port of the gRPC service.
pub const DEFAULT_PORT: u16 = 8081;
/// Default port for remoting clients.
const DEFAULT_REMOTING_PORT: u16 = 8080;
/// Default maximum size of a message body.
pub const DEFAULT_MESSAGE_SIZE: usize = 4 * 1024 * 1024;
/// The file is read before the event loop starts.
const BLOCKING: IoPath = IoPath::Blocking(Refusal::Configured);

/// Supported keys. Other keys are accepted, ignored and logged once.
const KEYS: [&str; 20] = [
    "proxyMode",
    "namesrvAddr",
    "rocketMQClusterName",
    "bindAddress",
    "grpcServerPort",
    "remotingListenPort",
    "remotingAccessAddr",
    "maxMessageSize",
    "authenticationEnabled",
    "authorizationEnabled",
    "innerClientAuthenticationCredentials",
    "enableACL",
    "enableAclRpcHookForClusterMode",
    "allowAnonymousClients",
    "tlsTestModeEnable",
    "tlsCertPath",
    "tlsKeyPath",
    "tls.server.mode",
    "tls.config.file",
    "useTLS",
];

/// The key of the proxy's own credentials.
pub(crate) const OWN: &str = "innerClientAuthenticationCredentials";

/// The parsed configuration file.
struct File(Map<String, Value>);

impl Options {
    /// Reads the options from `rmq-proxy.json`, if a path is given. `name_servers` overrides the file's value.
    ///
    /// # Errors
    /// The file is unreadable, a value is invalid, or no name server is configured.
    pub fn read(path: Option<&Path>, name_servers: Option<String>) -> Result<Options, Error> {
        let options = Options::read_unchecked(path, name_servers)?;
        if options.guard.authentication && options.credentials.is_none() {
            return Err(Error::NoCredentials);
        }
        Ok(options)
    }

    /// Like [`Options::read`], for a proxy embedded in a broker. `guard` and `credentials` are the broker's.
    ///
    /// # Errors
    /// As [`Options::read`], and if the file enables authentication but the broker does not.
    pub fn read_for_broker(
        path: Option<&Path>,
        name_servers: String,
        guard: Guard,
        credentials: Option<Credentials>,
    ) -> Result<Options, Error> {
        let options = Options::read_unchecked(path, Some(name_servers))?;
        if options.guard.authentication && guard.is_open() {
            return Err(Error::BrokerWithoutAuthentication);
        }
        Ok(Options {
            allow_anonymous: guard.is_open(),
            credentials: guard.server.clone().or(options.credentials).or(credentials),
            guard: Guard {
                authorization: guard.authorization || options.guard.authorization,
                ..guard
            },
            ..options
        })
    }

    fn read_unchecked(path: Option<&Path>, name_servers: Option<String>) -> Result<Options, Error> {
        let file = File(path.map(read).transpose()?.unwrap_or_default());
        let is_set = |addresses: &String| !addresses.trim().is_empty();
        let name_servers = name_servers.filter(is_set).or_else(|| file.text("namesrvAddr"));
        let address = match file.text("bindAddress") {
            None => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            Some(address) => {
                let parsed = address.parse();
                parsed.map_err(|_error| Error::InvalidBindAddress { value: address })?
            }
        };
        let remoting_port = file.number("remotingListenPort", DEFAULT_REMOTING_PORT)?;
        let (guard, credentials) = file.access()?;
        Ok(Options {
            name_servers: name_servers.ok_or(Error::NoNameServer)?,
            listen: SocketAddr::new(address, file.number("grpcServerPort", DEFAULT_PORT)?),
            remoting: (remoting_port != 0).then(|| SocketAddr::new(address, remoting_port)),
            remoting_name: file.text("remotingAccessAddr"),
            max_message_size: file.number("maxMessageSize", DEFAULT_MESSAGE_SIZE)?,
            guard,
            credentials,
            allow_anonymous: file.flag("allowAnonymousClients", false)?,
            tls: file.tls()?,
        })
    }
}

fn read(path: &Path) -> Result<Map<String, Value>, Error> {
    let bytes = runtime::core::run_here(&BLOCKING, runtime::file::read(path)).flatten();
    let bytes = bytes.map_err(|source| Error::ReadFile {
        path: path.to_owned(),
        source,
    })?;
    let text = bytes.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(&bytes);
    let file: Map<String, Value> = serde_json::from_slice(text).map_err(|source| Error::ParseFile {
        path: path.to_owned(),
        source,
    })?;
    if file.contains_key(OWN) {
        let protected = runtime::core::run_here(&BLOCKING, runtime::file::deny_others(path));
        protected.map_err(Error::EventLoop)?;
    }
    let ignored: Vec<&str> = file
        .keys()
        .map(String::as_str)
        .filter(|key| !KEYS.contains(key))
        .collect();
    if !ignored.is_empty() {
        let shown = path.display();
        tracing::info!(keys = ignored.join(", "), file = %shown, "ignoring configuration keys that have no effect");
    }
    Ok(file)
}

/// Reads the account in `conf/tools.yml`, which RocketMQ's proxy uses to sign requests under ACL 1.0.
fn tools_account() -> Result<Credentials, Error> {
    let home = std::env::var_os("ROCKETMQ_HOME").unwrap_or_default();
    let path = Path::new(&home).join("conf/tools.yml");
    let bytes = runtime::core::run_here(&BLOCKING, runtime::file::read(&path)).flatten();
    let bytes = bytes.map_err(|source| Error::ReadToolsAccount {
        path: path.clone(),
        source,
    })?;
    let account = Credentials::parse_yaml(&String::from_utf8_lossy(&bytes));
    account.map_err(|source| Error::InvalidToolsAccount { path, source })
}

impl File {
    /// Returns a non-blank value as a string. Like RocketMQ's parser, it accepts a JSON object in place of a string.
    fn text(&self, key: &str) -> Option<String> {
        let text = match self.0.get(key)? {
            Value::String(text) => text.clone(),
            Value::Null => return None,
            other => other.to_string(),
        };
        (!text.trim().is_empty()).then_some(text)
    }

    /// Returns a number, which may be written as a string.
    fn number<T: TryFrom<u64>>(&self, key: &'static str, default: T) -> Result<T, Error> {
        let Some(text) = self.text(key) else {
            return Ok(default);
        };
        let number = text.trim().parse::<u64>().ok();
        let number = number.and_then(|number| T::try_from(number).ok());
        number.ok_or(Error::InvalidNumber { key, value: text })
    }

    fn flag(&self, key: &'static str, default: bool) -> Result<bool, Error> {
        let Some(text) = self.text(key) else {
            return Ok(default);
        };
        let flag = text.trim().to_ascii_lowercase().parse();
        flag.map_err(|_error| Error::InvalidFlag { key, value: text })
    }

    /// Returns the access control settings and the proxy's own credentials.
    fn access(&self) -> Result<(Guard, Option<Credentials>), Error> {
        let own = self.text(OWN).map(|text| Credentials::parse_json(&text));
        let credentials = own.transpose().map_err(Error::InvalidCredentials)?;
        let credentials = match credentials {
            None if self.flag("enableAclRpcHookForClusterMode", false)? => Some(tools_account()?),
            credentials => credentials,
        };
        let is_plain = self.flag("enableACL", false)?;
        let guard = Guard {
            authentication: self.flag("authenticationEnabled", false)? || is_plain,
            authorization: self.flag("authorizationEnabled", false)? || is_plain,
            is_plain,
            cluster: self
                .text("rocketMQClusterName")
                .unwrap_or_else(|| "DefaultCluster".to_owned()),
            ..Guard::default()
        };
        if guard.authorization && !guard.authentication {
            return Err(Error::AuthorizationWithoutAuthentication);
        }
        for key in auth::PROVIDER_KEYS.into_iter().filter(|_key| guard.authentication) {
            let class = self.text(key).unwrap_or_default();
            auth::check_provider(&class).map_err(|reason| Error::UnsupportedProvider { key, class, reason })?;
        }
        Ok((guard, credentials.map(Credentials::for_server)))
    }

    /// Like RocketMQ's proxy, uses a self-signed certificate unless `tlsTestModeEnable` is false.
    fn tls(&self) -> Result<TlsOptions, Error> {
        let mut options = TlsOptions {
            server_mode: self.text("tls.server.mode").unwrap_or_else(|| "permissive".to_owned()),
            config_file: self
                .text("tls.config.file")
                .unwrap_or_else(|| CONFIG_FILE.to_owned())
                .into(),
            outgoing: self.flag("useTLS", false)?,
            ..TlsOptions::default()
        };
        if !self.flag("tlsTestModeEnable", true)? {
            let mut set = |key: &str, value: String| options.properties.insert(key.to_owned(), value);
            set("tls.test.mode.enable", "false".to_owned());
            for (key, property) in [
                ("tlsCertPath", "tls.server.certPath"),
                ("tlsKeyPath", "tls.server.keyPath"),
            ] {
                let path = self.text(key);
                set(property, path.ok_or(Error::NoTlsPath { key })?);
            }
        }
        Ok(options)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn file(value: Value) -> File {
        let Value::Object(map) = value else {
            panic!("expected a JSON object")
        };
        File(map)
    }

    #[test]
    fn numbers_may_be_strings() {
        let file = file(json!({"a": 8082, "b": "8083", "c": 70000, "d": true}));
        let port = |key| file.number::<u16>(key, DEFAULT_PORT).ok();
        assert_eq!(
            (port("a"), port("b"), port("x")),
            (Some(8082), Some(8083), Some(DEFAULT_PORT))
        );
        assert!(port("c").is_none() && port("d").is_none());
    }

    #[test]
    fn authorization_needs_authentication_and_inner_credentials_are_optional() {
        let open = file(json!({})).access().unwrap();
        assert!(open.0.is_open() && open.1.is_none());
        assert!(file(json!({"authorizationEnabled": true})).access().is_err());
        let (guard, credentials) = file(json!({"authenticationEnabled": true})).access().unwrap();
        assert!(!guard.is_open() && credentials.is_none());
        let own = r#"{"accessKey":"root","secretKey":"secret"}"#;
        for own in [json!(own), serde_json::from_str(own).unwrap()] {
            let secured = json!({"authenticationEnabled": "true", "innerClientAuthenticationCredentials": own});
            let (guard, credentials) = file(secured).access().unwrap();
            assert!(!guard.is_open());
            assert_eq!(credentials.unwrap().access_key(), "root");
        }
    }

    #[test]
    fn certificates_are_named_as_in_rocketmqs_file() {
        let own = file(json!({})).tls().unwrap();
        assert!(own.properties.is_empty());
        let named = json!({"tlsTestModeEnable": false, "tlsCertPath": "/a.crt", "tlsKeyPath": "/a.key"});
        let named = file(named).tls().unwrap();
        assert_eq!(named.properties["tls.server.keyPath"], "/a.key");
        assert!(file(json!({"tlsTestModeEnable": false})).tls().is_err());
    }
}
