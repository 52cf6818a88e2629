//! Where a bucket is, according to a broker's configuration. The broker and `mqstore` read the same keys.

use std::fmt;
use std::path::PathBuf;
use url::Url;

/// The value of `messageStorePlugIn` that turns on tiered storage in Apache RocketMQ.
pub const APACHE_PLUGIN: &str = "org.apache.rocketmq.tieredstore.TieredMessageStore";

const URL_KEY: &str = "tieredStoreUrl";
const URL_FORMS: &str = "use s3://BUCKET/PREFIX, https://HOST:PORT/BUCKET/PREFIX or an absolute directory";

/// A bucket or directory. Its text form contains no secret.
#[derive(Clone, Debug)]
pub struct Location(pub(crate) Place);

#[derive(Clone, Debug)]
pub(crate) enum Place {
    Directory {
        path: PathBuf,
        /// Apache RocketMQ creates its directory. Otherwise a missing one may be a file system that is not mounted.
        creates: bool,
    },
    S3(Server),
}

#[derive(Clone)]
pub(crate) struct Server {
    /// `None` means Amazon S3.
    pub(crate) endpoint: Option<Url>,
    pub(crate) bucket: String,
    pub(crate) prefix: String,
    pub(crate) region: String,
    pub(crate) is_virtual_hosted: bool,
    /// Replaces the lookup of host names, for a server that has no DNS record.
    pub(crate) fixed_ip: Option<std::net::Ipv4Addr>,
    /// Returns a variable of the environment that chooses the proxy.
    pub(crate) variable: fn(&str) -> Option<String>,
    /// The access key and secret key. With `None`, the environment supplies credentials.
    pub(crate) keys: Option<(String, String)>,
}

/// A configuration key with a missing or invalid value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key} {problem}; fix: {fix}")]
pub struct InvalidKey {
    pub key: &'static str,
    problem: String,
    fix: String,
}

fn invalid(key: &'static str, problem: impl Into<String>, fix: impl Into<String>) -> InvalidKey {
    InvalidKey {
        key,
        problem: problem.into(),
        fix: fix.into(),
    }
}

impl Location {
    /// The same location, but a missing directory is an error.
    #[must_use]
    pub fn existing(mut self) -> Location {
        if let Place::Directory { creates, .. } = &mut self.0 {
            *creates = false;
        }
        self
    }

    /// Reads the location from configuration keys; `text` returns an empty string for a key that is not set. Returns
    /// `None` if tiered storage is off.
    ///
    /// # Errors
    /// A key is missing or invalid.
    pub fn from_keys<'a>(text: impl Fn(&str) -> &'a str) -> Result<Option<Location>, InvalidKey> {
        let (plugin, url) = (text("messageStorePlugIn"), text(URL_KEY));
        if !plugin.is_empty() && plugin != APACHE_PLUGIN {
            let problem = format!("is {plugin:?}, but store plugins are Java classes");
            return Err(invalid(
                "messageStorePlugIn",
                problem,
                format!("remove the line, or use {APACHE_PLUGIN}"),
            ));
        }
        let place = match (url, plugin, text("objectStoreBucket"), text("tieredStoreFilePath")) {
            ("", "", ..) => return Ok(None),
            ("", _, "", "") => {
                let fix = "set tieredStoreUrl, objectStoreBucket or tieredStoreFilePath";
                return Err(invalid(
                    "messageStorePlugIn",
                    "turns on tiered storage, which has no location",
                    fix,
                ));
            }
            ("", _, "", path) => directory("tieredStoreFilePath", path, true)?,
            ("", _, bucket, _) => Place::S3(server("objectStoreBucket", None, bucket, &text)?),
            (path, ..) if !path.contains("://") => directory(URL_KEY, path, false)?,
            (url, ..) => place_of_url(url, &text)?,
        };
        Ok(Some(Location(place)))
    }
}

fn directory(key: &'static str, path: &str, creates: bool) -> Result<Place, InvalidKey> {
    if !path.starts_with('/') {
        return Err(invalid(
            key,
            format!("is {path:?}, which is not an absolute path"),
            URL_FORMS,
        ));
    }
    let path = PathBuf::from(path).components().collect();
    Ok(Place::Directory { path, creates })
}

fn place_of_url<'a>(url: &str, text: &impl Fn(&str) -> &'a str) -> Result<Place, InvalidKey> {
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    match scheme {
        "file" => directory(URL_KEY, rest, false),
        "s3" => {
            check_plain(URL_KEY, url)?;
            Ok(Place::S3(server(URL_KEY, None, rest, text)?))
        }
        "http" | "https" => {
            check_plain(URL_KEY, url)?;
            let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
            let endpoint = endpoint(URL_KEY, &format!("{scheme}://{host}"))?;
            Ok(Place::S3(server(URL_KEY, Some(endpoint), path, text)?))
        }
        _ => Err(invalid(
            URL_KEY,
            format!("has the unsupported scheme {scheme:?}"),
            URL_FORMS,
        )),
    }
}

/// The error omits the value, which may contain a password.
fn check_plain(key: &'static str, url: &str) -> Result<(), InvalidKey> {
    if url.contains(['@', '?', '#']) {
        let fix = "remove it, and set objectStoreAccessKey, objectStoreSecretKey and objectStoreRegion instead";
        return Err(invalid(key, "contains a user name, a query or a fragment", fix));
    }
    Ok(())
}

fn endpoint(key: &'static str, text: &str) -> Result<Url, InvalidKey> {
    check_plain(key, text)?;
    let with_scheme = if text.contains("://") {
        text.to_owned()
    } else {
        format!("https://{text}")
    };
    let is_valid = |url: &Url| matches!(url.scheme(), "http" | "https") && url.path() == "/";
    let url = Url::parse(&with_scheme).ok().filter(is_valid);
    url.ok_or_else(|| {
        invalid(
            key,
            format!("has the invalid endpoint {text:?}"),
            "use https://HOST or http://HOST:PORT",
        )
    })
}

/// `path` is the bucket, optionally followed by a prefix.
fn server<'a>(
    key: &'static str,
    own_endpoint: Option<Url>,
    path: &str,
    text: &impl Fn(&str) -> &'a str,
) -> Result<Server, InvalidKey> {
    let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-._".contains(letter);
    if bucket.is_empty() || !bucket.chars().all(is_allowed) {
        return Err(invalid(
            key,
            format!("has the invalid bucket name {bucket:?}"),
            URL_FORMS,
        ));
    }
    let prefix = object_store::path::Path::parse(prefix)
        .map_err(|error| invalid(key, format!("has an invalid prefix: {error}"), URL_FORMS))?;
    let endpoint = match (own_endpoint, text("objectStoreEndpoint")) {
        (None, shared) if !shared.is_empty() => Some(endpoint("objectStoreEndpoint", shared)?),
        (own, _) => own,
    };
    let region = text("objectStoreRegion");
    if !region.chars().all(is_allowed) {
        return Err(invalid(
            "objectStoreRegion",
            format!("is {region:?}"),
            "use a name such as us-east-1",
        ));
    }
    Ok(Server {
        endpoint,
        bucket: bucket.to_owned(),
        prefix: prefix.to_string(),
        region: region.to_owned(),
        fixed_ip: None,
        variable: |name| std::env::var(name).ok(),
        is_virtual_hosted: text("objectStoreVirtualHosted").eq_ignore_ascii_case("true"),
        keys: keys(text)?,
    })
}

/// Without keys the library would query the cloud's metadata service, so that must be requested.
fn keys<'a>(text: &impl Fn(&str) -> &'a str) -> Result<Option<(String, String)>, InvalidKey> {
    if text("objectStoreCredentials").eq_ignore_ascii_case("environment") {
        return Ok(None);
    }
    let required = |key: &'static str| match text(key) {
        "" => {
            let fix = "set objectStoreAccessKey and objectStoreSecretKey, or objectStoreCredentials=environment";
            Err(invalid(key, "is not set", fix))
        }
        // It becomes part of an HTTP header.
        value if key == "objectStoreAccessKey" && !value.chars().all(|letter| letter.is_ascii_graphic()) => {
            Err(invalid(
                key,
                "contains a space or a character that is not ASCII",
                "copy the key again",
            ))
        }
        value => Ok(value.to_owned()),
    };
    Ok(Some((
        required("objectStoreAccessKey")?,
        required("objectStoreSecretKey")?,
    )))
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Place::Directory { path, .. } => path.display().fmt(f),
            Place::S3(server) => fmt::Debug::fmt(server, f),
        }
    }
}

/// Omits the keys.
impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let start = self.endpoint.as_ref().map_or("s3://", Url::as_str);
        let slash = if self.prefix.is_empty() { "" } else { "/" };
        write!(f, "{start}{}{slash}{}", self.bucket, self.prefix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEYS: &str = "objectStoreAccessKey=a objectStoreSecretKey=hunter2";

    fn read(lines: &str) -> Result<Option<String>, String> {
        let text = |key: &str| {
            let mut pairs = lines.split(' ').filter_map(|line| line.split_once('='));
            pairs.find(|(name, _)| *name == key).map_or("", |(_, value)| value)
        };
        let location = Location::from_keys(text).map_err(|error| error.to_string())?;
        assert!(!format!("{location:?}").contains("hunter2"));
        Ok(location.map(|location| location.to_string()))
    }

    #[test]
    fn a_url_or_apaches_keys_give_the_location() {
        let plugin = format!("messageStorePlugIn={APACHE_PLUGIN}");
        for (lines, url) in [
            ("tieredStoreUrl=/mnt/tier/".to_owned(), "/mnt/tier"),
            ("tieredStoreUrl=file:///mnt/a%b".to_owned(), "/mnt/a%b"),
            (format!("tieredStoreUrl=s3://b/p/q/ {KEYS}"), "s3://b/p/q"),
            (
                format!("tieredStoreUrl=s3://b objectStoreEndpoint=oss.example {KEYS}"),
                "https://oss.example/b",
            ),
            (
                format!("tieredStoreUrl=http://[::1]:9000/b/p {KEYS}"),
                "http://[::1]:9000/b/p",
            ),
            (
                "tieredStoreUrl=s3://b objectStoreCredentials=environment".to_owned(),
                "s3://b",
            ),
            (format!("{plugin} tieredStoreFilePath=/mnt/tier"), "/mnt/tier"),
            (
                format!("{plugin} objectStoreBucket=b objectStoreEndpoint=http://h:1 {KEYS}"),
                "http://h:1/b",
            ),
        ] {
            assert_eq!(read(&lines), Ok(Some(url.to_owned())), "{lines}");
        }
    }

    #[test]
    fn apaches_keys_have_no_effect_without_its_plugin() {
        assert_eq!(read("objectStoreBucket=b tieredStoreFilePath=x"), Ok(None));
    }

    #[test]
    fn an_invalid_location_is_refused_with_its_key_and_without_secrets() {
        for (lines, words) in [
            ("tieredStoreUrl=tier", "not an absolute path"),
            ("tieredStoreUrl=gs://b", "unsupported scheme \"gs\""),
            ("tieredStoreUrl=s3://b", "objectStoreAccessKey is not set"),
            (
                "tieredStoreUrl=s3://b objectStoreAccessKey=a",
                "objectStoreSecretKey is not set",
            ),
            ("tieredStoreUrl=s3://b objectStoreAccessKey=é", "not ASCII"),
            ("tieredStoreUrl=http://h:9000", "invalid bucket name \"\""),
            ("tieredStoreUrl=http://h:x/b", "invalid endpoint"),
            ("tieredStoreUrl=s3://b/a//c", "invalid prefix"),
            ("tieredStoreUrl=https://a:hunter2@h/b", "contains a user name"),
            ("messageStorePlugIn=org.example.Store", "Java classes"),
            (&format!("messageStorePlugIn={APACHE_PLUGIN}"), "has no location"),
        ] {
            let error = read(lines).unwrap_err();
            assert!(
                error.contains(words) && error.contains("fix:") && !error.contains("hunter2"),
                "{error}"
            );
        }
    }
}
