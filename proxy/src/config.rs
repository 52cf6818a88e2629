//! `rmq-proxy.json`, RocketMQ's file of a proxy: the keys that do something here.

use crate::Options;
use auth::{Credentials, Guard};
use remoting::tls::{CONFIG_FILE, TlsOptions};
use runtime::probe::{IoPath, Refusal};
use serde_json::{Map, Value};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;

/// Port of the gRPC service.
pub const DEFAULT_PORT: u16 = 8081;
/// Port for clients of the remoting protocol.
const DEFAULT_REMOTING_PORT: u16 = 8080;
/// Largest message body, unless the configuration says otherwise.
pub const DEFAULT_MESSAGE_SIZE: usize = 4 * 1024 * 1024;
/// It is read before there is an event loop.
const BLOCKING: IoPath = IoPath::Blocking(Refusal::Configured);

/// Keys that do something; others of RocketMQ's are accepted, and named once.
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

const OWN: &str = "innerClientAuthenticationCredentials";

/// What a file says.
struct File(Map<String, Value>);

impl Options {
    /// From `rmq-proxy.json`, if there is one; `name_servers` come before those in it.
    ///
    /// # Errors
    /// A file that cannot be read, a value that cannot hold, no name server.
    pub fn read(path: Option<&Path>, name_servers: Option<String>) -> Result<Options, String> {
        let options = Options::read_unchecked(path, name_servers)?;
        if options.guard.authentication && options.credentials.is_none() {
            return Err(format!(
                "authenticationEnabled=true and enableACL=true need {OWN}, with which the proxy reads the brokers' users; fix: set it as in \
                 the file of the brokers"
            ));
        }
        Ok(options)
    }

    /// As [`Options::read`], for a proxy inside a broker, whose access configuration is `guard` and whose own account is `credentials`.
    ///
    /// # Errors
    /// Also when the file demands authentication and the broker does not.
    pub fn read_for_broker(
        path: Option<&Path>,
        name_servers: String,
        guard: Guard,
        credentials: Option<Credentials>,
    ) -> Result<Options, String> {
        let options = Options::read_unchecked(path, Some(name_servers))?;
        if options.guard.authentication && guard.is_open() {
            let text = "the proxy's file enables authentication and the broker's does not, so clients could bypass the proxy; \
                        fix: set authenticationEnabled=true or aclEnable=true in the broker's file too";
            return Err(text.to_owned());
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

    fn read_unchecked(path: Option<&Path>, name_servers: Option<String>) -> Result<Options, String> {
        let file = File(path.map(read).transpose()?.unwrap_or_default());
        let given = |addresses: &String| !addresses.trim().is_empty();
        let name_servers = name_servers.filter(given).or_else(|| file.text("namesrvAddr"));
        let address = match file.text("bindAddress") {
            None => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            Some(address) => {
                let parsed = address.parse();
                parsed.map_err(|_error| format!("bindAddress={address} is no IP address of this machine"))?
            }
        };
        let remoting_port = file.number("remotingListenPort", DEFAULT_REMOTING_PORT)?;
        let (guard, credentials) = file.access()?;
        Ok(Options {
            name_servers: name_servers
                .ok_or("no name server is given; fix: -n HOST:9876, or namesrvAddr in the file")?,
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

fn read(path: &Path) -> Result<Map<String, Value>, String> {
    let shown = path.display();
    let bytes = runtime::core::run_here(&BLOCKING, runtime::file::read(path)).flatten();
    let bytes = bytes.map_err(|error| format!("cannot read {shown}: {error}"))?;
    let text = bytes.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(&bytes);
    let file: Map<String, Value> =
        serde_json::from_slice(text).map_err(|error| format!("{shown} is no JSON object: {error}"))?;
    if file.contains_key(OWN) {
        let protected = runtime::core::run_here(&BLOCKING, runtime::file::deny_others(path));
        protected.map_err(|error| format!("cannot make an event loop: {error}"))?;
    }
    let idle: Vec<&str> = file
        .keys()
        .map(String::as_str)
        .filter(|key| !KEYS.contains(key))
        .collect();
    if !idle.is_empty() {
        tracing::info!(keys = idle.join(", "), file = %shown, "these keys change nothing here");
    }
    Ok(file)
}

/// The account in `conf/tools.yml`, which RocketMQ's proxy signs with under ACL 1.0.
fn tools_account() -> Result<Credentials, String> {
    let home = std::env::var_os("ROCKETMQ_HOME").unwrap_or_default();
    let path = Path::new(&home).join("conf/tools.yml");
    let bytes = runtime::core::run_here(&BLOCKING, runtime::file::read(&path)).flatten();
    let account = bytes.map_err(|error| error.to_string());
    let account = account.and_then(|bytes| Credentials::from_yaml(&String::from_utf8_lossy(&bytes)));
    account.map_err(|problem| {
        let path = path.display();
        format!("enableAclRpcHookForClusterMode=true needs {path}: {problem}; fix: set ROCKETMQ_HOME, or {OWN}")
    })
}

impl File {
    /// A text that says something. RocketMQ's own reader takes an object for its text, too.
    fn text(&self, key: &str) -> Option<String> {
        let text = match self.0.get(key)? {
            Value::String(text) => text.clone(),
            Value::Null => return None,
            other => other.to_string(),
        };
        (!text.trim().is_empty()).then_some(text)
    }

    /// A number, also one that is written as a text.
    fn number<T: TryFrom<u64>>(&self, key: &str, default: T) -> Result<T, String> {
        let Some(text) = self.text(key) else {
            return Ok(default);
        };
        let number = text.trim().parse::<u64>().ok();
        let number = number.and_then(|number| T::try_from(number).ok());
        number.ok_or_else(|| format!("{key}={text} is no number that it can have"))
    }

    fn flag(&self, key: &str, default: bool) -> Result<bool, String> {
        let Some(text) = self.text(key) else {
            return Ok(default);
        };
        let flag = text.trim().to_ascii_lowercase().parse();
        flag.map_err(|_error| format!("{key}={text} is neither true nor false"))
    }

    /// Who is let in, and who the proxy is to the cluster.
    fn access(&self) -> Result<(Guard, Option<Credentials>), String> {
        let own = self.text(OWN).map(|text| Credentials::from_json(&text));
        let credentials = own
            .transpose()
            .map_err(|problem| format!("{OWN} cannot be used: {problem}"))?;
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
            let text = "authorizationEnabled=true asks what users may do, and authenticationEnabled=false lets everybody say to be any of them; \
                        fix: set authenticationEnabled=true";
            return Err(text.to_owned());
        }
        for key in auth::PROVIDER_KEYS.into_iter().filter(|_key| guard.authentication) {
            let class = self.text(key).unwrap_or_default();
            auth::check_provider(&class).map_err(|what| format!("{key}={class} {what}; fix: remove the key"))?;
        }
        Ok((guard, credentials.map(Credentials::for_server)))
    }

    /// As RocketMQ's proxy, it makes a certificate for itself unless `tlsTestModeEnable` is false.
    fn tls(&self) -> Result<TlsOptions, String> {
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
                set(
                    property,
                    path.ok_or_else(|| format!("tlsTestModeEnable=false needs {key}"))?,
                );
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
            panic!("it is an object")
        };
        File(map)
    }

    #[test]
    fn numbers_are_taken_as_people_write_them() {
        let file = file(json!({"a": 8082, "b": "8083", "c": 70000, "d": true}));
        let port = |key| file.number::<u16>(key, DEFAULT_PORT);
        assert_eq!(
            (port("a"), port("b"), port("x")),
            (Ok(8082), Ok(8083), Ok(DEFAULT_PORT))
        );
        assert!(port("c").is_err() && port("d").is_err());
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
            let closed = json!({"authenticationEnabled": "true", "innerClientAuthenticationCredentials": own});
            let (guard, credentials) = file(closed).access().unwrap();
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
