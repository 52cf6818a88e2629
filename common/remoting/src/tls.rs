//! Builds the TLS configuration from RocketMQ's `tls.*` properties, in the file that `tls.config.file` names.
//!
//! As in RocketMQ, a server without a certificate generates a self-signed one, so clients with `tls.enable=true` work
//! without setup; it does not authenticate the server. Changed files are reloaded. While they are invalid, the previous
//! configuration stays in use.

mod algorithms;
mod client_verifier;
mod encrypted_key;
mod error;
mod expiry;
mod java_options;
mod protections;
mod version_1;

pub use encrypted_key::DecryptError;
pub use error::TlsError;
pub use expiry::certificate_expiries;
pub use protections::protections_off;

use crate::secrets;
use client_verifier::ClientVerifier;
use encrypted_key::EncryptedKey;
use protocol::body::properties_text;
use runtime::LastError;
use runtime::tls::{Outgoing, ServerTls, TlsConfig, set_config};
use runtime::user_file::{self, Limit};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, ServerConfig, SignatureScheme};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use version_1::{verify_tls12_signature, verify_tls13_signature};

/// RocketMQ's default for `tls.config.file`.
pub const CONFIG_FILE: &str = "/etc/rocketmq/tls.properties";
/// Interval at which the files are polled for changes.
const PERIOD: Duration = Duration::from_secs(5);

/// The TLS settings of a server or tool.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsOptions {
    /// `tls.server.mode`: disabled, permissive or enforcing.
    pub server_mode: String,
    /// `tls.config.file`.
    pub config_file: PathBuf,
    /// `useTLS`, `tls.enable`: outgoing connections use TLS.
    pub outgoing: bool,
    /// Default properties, which the file overrides.
    pub properties: BTreeMap<String, String>,
}

/// The contents of all TLS files, for change detection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Files {
    properties: BTreeMap<String, String>,
    /// Keyed by the property that names the file.
    contents: BTreeMap<String, Vec<u8>>,
    has_literal_secret: bool,
}

/// Loads the files and applies them to every new connection of this process.
///
/// # Errors
/// A file is missing or invalid. The error names the file and the fix.
pub async fn apply(options: &TlsOptions) -> Result<(), TlsError> {
    set_config(tls_config(options, &read(options).await?)?);
    Ok(())
}

/// Like [`apply`], but for server startup.
///
/// # Errors
/// Same as [`apply`]. Also fails if the JVM options in the environment request TLS protection that `options` does not
/// provide.
pub async fn apply_to_server(options: &TlsOptions) -> Result<(), TlsError> {
    let files = read(options).await?;
    for variable in crate::environment::OPTION_VARIABLES {
        let text = std::env::var_os(variable).unwrap_or_default();
        java_options::check(variable, &text.to_string_lossy(), options, &files)?;
    }
    protections::check_mode(options, &files)?;
    set_config(tls_config(options, &files)?);
    expiry::record(&files);
    protections::record(options, &files);
    if files.has_literal_secret {
        runtime::file::deny_others(&options.config_file).await;
    }
    Ok(())
}

/// Reloads the files whenever they change. Returns immediately if none is configured at startup, so that an idle
/// process does not poll.
pub async fn watch(options: TlsOptions) {
    if java_options::defaults(&options).is_empty()
        && matches!(crate::config_file::is_present(&options.config_file).await, Ok(false))
    {
        return;
    }
    let mut known = read(&options).await.ok();
    let last_error = LastError::default();
    loop {
        runtime::sleep(PERIOD).await;
        let files = read(&options).await;
        if files.as_ref().ok() == known.as_ref() {
            continue;
        }
        match files.and_then(|files| tls_config(&options, &files).map(|tls_config| (files, tls_config))) {
            Ok((files, tls_config)) => {
                set_config(tls_config);
                expiry::record(&files);
                protections::record(&options, &files);
                tracing::info!("reloaded the TLS files; new connections will use them");
                known = Some(files);
                last_error.clear();
            }
            Err(error) => {
                let error = error.to_string();
                if last_error.is_new(&error) {
                    tracing::error!(
                        error,
                        "failed to reload the TLS files; keeping the previous configuration"
                    );
                }
            }
        }
    }
}

async fn read(options: &TlsOptions) -> Result<Files, TlsError> {
    let path = &options.config_file;
    let mut files = Files {
        properties: java_options::defaults(options),
        ..Files::default()
    };
    let unreadable = |source| TlsError::ReadConfigFile {
        path: path.clone(),
        source,
    };
    // A process that does not rely on TLS needs no access to the default directory.
    let is_optional = path == Path::new(CONFIG_FILE) && options.server_mode != "enforcing" && !options.outgoing;
    let present = match crate::config_file::is_present_strict(path).await {
        Err(error) if is_optional && error.kind() == std::io::ErrorKind::PermissionDenied => Ok(false),
        other => other,
    };
    if present.map_err(unreadable)? {
        let bytes = user_file::read(path, Limit::Configuration).await.map_err(unreadable)?;
        let text = crate::user_text::decode(&bytes).map_err(unreadable)?;
        for entry in properties_text::parse(&text) {
            crate::user_text::check(&text, &entry.value).map_err(unreadable)?;
            files.properties.insert(entry.key, entry.value.trim().to_owned());
        }
    } else if path != Path::new(CONFIG_FILE) {
        return Err(TlsError::ConfigFileMissing { path: path.clone() });
    }
    for (key, value) in files
        .properties
        .iter_mut()
        .filter(|(key, _value)| secrets::is_secret(key))
    {
        files.has_literal_secret |= secrets::is_literal(value) && options.properties.get(key) != Some(&*value);
        let resolved = secrets::resolve_in_place(value).await;
        resolved.map_err(|source| TlsError::Secret {
            key: key.clone(),
            source,
        })?;
    }
    for (key, value) in &files.properties {
        if key.ends_with("Path") && !value.is_empty() {
            let bytes = user_file::read(Path::new(value), Limit::Configuration).await;
            let bytes = bytes.map_err(|source| TlsError::ReadPemFile {
                key: key.clone(),
                path: PathBuf::from(value),
                source,
            })?;
            files.contents.insert(key.clone(), bytes);
        }
    }
    Ok(files)
}

type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

impl Files {
    fn text(&self, key: &str) -> &str {
        self.properties.get(key).map_or("", String::as_str)
    }

    fn is(&self, key: &str, otherwise: bool) -> bool {
        let text = self.properties.get(key).filter(|text| !text.is_empty());
        text.map_or(otherwise, |text| text.eq_ignore_ascii_case("true"))
    }

    fn certificates(&self, key: &str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let Some(bytes) = self.contents.get(key) else {
            return Ok(Vec::new());
        };
        let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(bytes).collect();
        match read {
            Ok(certificates) if !certificates.is_empty() => Ok(certificates),
            Ok(_none) => Err(TlsError::NoCertificate { key: key.to_owned() }),
            Err(source) => Err(TlsError::InvalidPem {
                key: key.to_owned(),
                source,
            }),
        }
    }

    /// Certificate and key of one side, `server` or `client`.
    fn identity(&self, side: &str) -> Result<Option<Identity>, TlsError> {
        let (certificate, key) = (format!("tls.{side}.certPath"), format!("tls.{side}.keyPath"));
        let certificates = self.certificates(&certificate)?;
        let Some(bytes) = self.contents.get(&key) else {
            return match certificates.is_empty() {
                true => Ok(None),
                false => Err(TlsError::CertificateWithoutKey { certificate, key }),
            };
        };
        if certificates.is_empty() {
            return Err(TlsError::KeyWithoutCertificate { key, certificate });
        }
        let password = format!("tls.{side}.keyPassword");
        let read = match EncryptedKey::find(bytes).map(|encrypted| encrypted.decrypt(self.text(&password))) {
            None => PrivateKeyDer::from_pem_slice(bytes).ok(),
            Some(Ok(der)) => PrivateKeyDer::try_from(der).ok(),
            Some(Err(_)) if self.text(&password).is_empty() => return Err(TlsError::NoPassword { key, password }),
            Some(Err(source)) => return Err(TlsError::Decrypt { key, password, source }),
        };
        let Some(private) = read else {
            return Err(TlsError::NoPrivateKey { key });
        };
        if provider().key_provider.load_private_key(private.clone_key()).is_err() {
            let path = PathBuf::from(self.text(&key));
            return Err(TlsError::UnsupportedKey { key, path });
        }
        Ok(Some((certificates, private)))
    }

    /// The trust anchors of a file, and the certificates that they come from.
    fn roots(&self, key: &str) -> Result<(Arc<RootCertStore>, Vec<CertificateDer<'static>>), TlsError> {
        let (mut roots, certificates) = (RootCertStore::empty(), self.certificates(key)?);
        for certificate in &certificates {
            roots.add(certificate.clone()).map_err(|source| TlsError::InvalidRoot {
                key: key.to_owned(),
                source,
            })?;
        }
        if roots.is_empty() {
            return Err(TlsError::NoRoots { key: key.to_owned() });
        }
        Ok((Arc::new(roots), certificates))
    }
}

fn tls_config(options: &TlsOptions, files: &Files) -> Result<TlsConfig, TlsError> {
    protections::check(options, files)?;
    let mut provider = provider();
    algorithms::restrict(&mut provider, files.text("tls.protocols"), files.text("tls.ciphers"));
    let provider = Arc::new(provider);
    let server = match options.server_mode.as_str() {
        "disabled" => None,
        mode => server(files, &provider)?.map(|config| ServerTls {
            config: Arc::new(config),
            required: mode == "enforcing",
        }),
    };
    if server.is_none() && options.server_mode == "enforcing" {
        return Err(TlsError::NothingToEnforce);
    }
    let client = (options.outgoing || files.is("tls.enable", false)).then(|| client(files, &provider));
    Ok(TlsConfig {
        server,
        client: client.transpose()?.map(Arc::new),
    })
}

fn provider() -> CryptoProvider {
    rustls::crypto::aws_lc_rs::default_provider()
}

fn server(files: &Files, provider: &Arc<CryptoProvider>) -> Result<Option<ServerConfig>, TlsError> {
    let (certificates, key) = match files.identity("server")? {
        Some(identity) => identity,
        None if files.is("tls.test.mode.enable", true) => self_signed_identity()?,
        None => return Ok(None),
    };
    let builder = ServerConfig::builder_with_provider(Arc::clone(provider)).with_safe_default_protocol_versions()?;
    let wanted = files.text("tls.server.need.client.auth").to_ascii_lowercase();
    let verifier = |trusted| {
        Arc::new(ClientVerifier {
            trusted,
            is_mandatory: wanted == "require",
            algorithms: provider.signature_verification_algorithms,
        })
    };
    let builder = match wanted.as_str() {
        "none" | "" => builder.with_no_client_auth(),
        "optional" | "require" if files.verifies_clients() => {
            let (roots, pinned) = files.roots("tls.server.trustCertPath")?;
            let chains = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(provider));
            builder.with_client_cert_verifier(verifier(Some((chains.build()?, pinned))))
        }
        "optional" => builder.with_no_client_auth(),
        "require" => builder.with_client_cert_verifier(verifier(None)),
        other => {
            return Err(TlsError::InvalidClientAuth {
                value: other.to_owned(),
            });
        }
    };
    Ok(Some(builder.with_cert_resolver(version_1::identity(
        certificates,
        key,
        provider,
    )?)))
}

/// Generates a self-signed certificate.
fn self_signed_identity() -> Result<Identity, TlsError> {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
    let key = PrivateKeyDer::try_from(made.signing_key.serialize_der())
        .map_err(|reason| TlsError::SelfSignedKey { reason })?;
    Ok((vec![made.cert.der().clone()], key))
}

fn client(files: &Files, provider: &Arc<CryptoProvider>) -> Result<ClientConfig, TlsError> {
    let trusted = files.verifies_servers().then(|| {
        let (roots, pinned) = files.roots("tls.client.trustCertPath")?;
        let chains = WebPkiServerVerifier::builder_with_provider(roots, Arc::clone(provider));
        Ok::<_, TlsError>((chains.build()?, pinned))
    });
    let verifier = ServerVerifier {
        trusted: trusted.transpose()?,
        provider: Arc::clone(provider),
    };
    let builder = ClientConfig::builder_with_provider(Arc::clone(provider))
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    match files.identity("client")? {
        Some((certificates, key)) => {
            Ok(builder.with_client_cert_resolver(version_1::identity(certificates, key, provider)?))
        }
        None => Ok(builder.with_no_client_auth()),
    }
}

/// TLS configuration for an external server: verifies its certificate for `host` against the system roots, and offers
/// `protocol` through ALPN.
///
/// # Errors
/// `host` is invalid, or the system has no trusted root certificates.
pub fn for_external_server(host: &str, protocol: &str) -> Result<Outgoing, TlsError> {
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())
        .map_err(|_no_name| TlsError::InvalidHost { host: host.to_owned() })?;
    let mut roots = RootCertStore::empty();
    let found = rustls_native_certs::load_native_certs();
    roots.add_parsable_certificates(found.certs);
    if roots.is_empty() {
        let source = found.errors.into_iter().next();
        return Err(TlsError::NoSystemRoots { source });
    }
    let mut config = ClientConfig::builder_with_provider(Arc::new(provider()))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![protocol.as_bytes().to_vec()];
    Ok(Outgoing::Secure(Arc::new(config), name))
}

/// Whether a rejected certificate is itself in the trust file, and has not expired. `openssl req -x509` marks its
/// certificates as those of a CA, which Java accepts from a peer and WebPKI does not.
fn is_pinned(certificate: &CertificateDer<'_>, roots: &[CertificateDer<'_>], error: &rustls::Error) -> bool {
    matches!(error, rustls::Error::InvalidCertificate(CertificateError::Other(_))) && roots.contains(certificate)
}

/// Accepts the certificates of a trusted CA, or any certificate if there is none. As in RocketMQ, the host name is not
/// verified, because server addresses can change.
#[derive(Debug)]
struct ServerVerifier {
    /// The verifier for the trust file, and that file's certificates.
    trusted: Option<(Arc<WebPkiServerVerifier>, Vec<CertificateDer<'static>>)>,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let Some((trusted, roots)) = &self.trusted else {
            return Ok(ServerCertVerified::assertion());
        };
        match trusted.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now) {
            // The name is verified last, so all other checks have passed.
            Err(rustls::Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => Ok(ServerCertVerified::assertion()),
            Err(error) if is_pinned(end_entity, roots, &error) => Ok(ServerCertVerified::assertion()),
            other => other,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(
            message,
            certificate,
            signature,
            &self.provider.signature_verification_algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(
            message,
            certificate,
            signature,
            &self.provider.signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::BytesMut;
    use runtime::probe::{IoPath, Refusal};
    use runtime::{TcpListener, TcpStream};
    use std::io::{self, IoSlice, Read as _};
    use std::net::SocketAddr;

    async fn write(stream: &TcpStream, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            match stream.try_write(&[IoSlice::new(bytes)]) {
                Ok(count) => bytes = &bytes[count..],
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => stream.writable().await?,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn read(stream: &TcpStream, size: usize) -> io::Result<BytesMut> {
        let mut all = BytesMut::new();
        while all.len() < size {
            all.reserve(4096);
            if stream.read(&mut all).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(all)
    }

    /// Sends `size` bytes to an echo server and reads them back.
    async fn echo(size: usize) -> io::Result<()> {
        let listener = TcpListener::bind(SocketAddr::from(([127, 0, 0, 1], 0)), false)?;
        let address = listener.local_address()?;
        let sent: Vec<u8> = (0..size).map(|number| u8::try_from(number % 251).unwrap()).collect();
        let served = runtime::spawn(async move {
            let (stream, _peer) = listener.accept().await?;
            let received = read(&stream, size).await?;
            write(&stream, &received).await?;
            // Written bytes must arrive without a further write.
            read(&stream, 1).await
        });
        let requested = async {
            let stream = TcpStream::connect(address).await?;
            write(&stream, &sent).await?;
            let received = read(&stream, size).await?;
            assert!(received == sent[..], "the echo differs from the sent bytes");
            write(&stream, b".").await
        };
        let requested = requested.await;
        let served = served.await.expect("the server task is not aborted");
        served.map(drop).and(requested)
    }

    fn tls_config_of(
        mode: &str,
        outgoing: bool,
        properties: &[(&str, &str)],
        pems: &[(&str, &str)],
    ) -> Result<TlsConfig, TlsError> {
        let options = TlsOptions {
            server_mode: mode.to_owned(),
            config_file: PathBuf::from(CONFIG_FILE),
            outgoing,
            properties: BTreeMap::new(),
        };
        let own = |(name, text): &(&str, &str)| ((*name).to_owned(), (*text).to_owned());
        let files = Files {
            properties: properties.iter().map(own).collect(),
            contents: pems
                .iter()
                .map(own)
                .map(|(name, text)| (name, text.into_bytes()))
                .collect(),
            ..Files::default()
        };
        tls_config(&options, &files)
    }

    fn trust(pem: &str) -> [(&'static str, &str); 2] {
        [("tls.client.trustCertPath", pem), ("tls.server.trustCertPath", pem)]
    }

    #[test]
    fn an_encrypted_key_needs_its_password() {
        let (plain, encrypted) = include_str!("tls/testdata/encrypted-keys.pem")
            .split_once("\n# ")
            .unwrap();
        let key = rcgen::KeyPair::from_pem(plain).unwrap();
        let certificate = rcgen::CertificateParams::default().self_signed(&key).unwrap().pem();
        let pems = [
            ("tls.server.certPath", certificate.as_str()),
            ("tls.server.keyPath", encrypted),
        ];
        let with = |password| tls_config_of("enforcing", false, &[("tls.server.keyPassword", password)], &pems);
        assert!(with("pässword").unwrap().server.is_some());
        let error = |password| with(password).err().unwrap().to_string();
        assert!(error("").ends_with("fix: set tls.server.keyPassword"));
        assert!(error("hush").ends_with("with tls.server.keyPassword: the password is wrong"));
    }

    #[test]
    fn keys_on_every_documented_curve_are_accepted() {
        use rcgen::{PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_ECDSA_P521_SHA512, PKCS_ED25519};
        for algorithm in [
            &PKCS_ECDSA_P256_SHA256,
            &PKCS_ECDSA_P384_SHA384,
            &PKCS_ECDSA_P521_SHA512,
            &PKCS_ED25519,
        ] {
            let key = rcgen::KeyPair::generate_for(algorithm).unwrap();
            let certificate = rcgen::CertificateParams::default().self_signed(&key).unwrap().pem();
            let pems = [
                ("tls.server.certPath", certificate.as_str()),
                ("tls.server.keyPath", &key.serialize_pem()),
            ];
            assert!(tls_config_of("enforcing", false, &[], &pems).unwrap().server.is_some());
        }
    }

    #[test]
    fn an_unusable_key_is_reported_with_its_cause() {
        let made = rcgen::generate_simple_self_signed(["broker".to_owned()]).unwrap();
        let certificate = made.cert.pem();
        let error = |key: &str| {
            let pems = [
                ("tls.server.certPath", certificate.as_str()),
                ("tls.server.keyPath", key),
            ];
            let refused = tls_config_of("enforcing", false, &[("tls.server.keyPath", "/a.key")], &pems);
            refused.err().unwrap().to_string()
        };
        for key in include_str!("tls/testdata/unsupported-keys.pem").split("\n# ") {
            assert!(
                error(key).starts_with("tls.server.keyPath=/a.key has an unsupported"),
                "{}",
                error(key)
            );
        }
        let other = rcgen::KeyPair::generate().unwrap().serialize_pem();
        assert!(error(&other).contains("does not belong to the certificate"));
    }

    /// A single test, because the TLS configuration is process-wide.
    #[test]
    fn client_and_server_follow_their_tls_settings() {
        let blocking = IoPath::Blocking(Refusal::Configured);
        let made = rcgen::generate_simple_self_signed(["broker".to_owned()]).unwrap();
        let (certificate, key) = (made.cert.pem(), made.signing_key.serialize_pem());
        let untrusted = rcgen::generate_simple_self_signed(["broker".to_owned()])
            .unwrap()
            .cert
            .pem();
        let server = [
            ("tls.server.certPath", certificate.as_str()),
            ("tls.server.keyPath", key.as_str()),
        ];
        let client = [
            ("tls.client.certPath", certificate.as_str()),
            ("tls.client.keyPath", key.as_str()),
        ];
        let strict = [
            ("tls.client.authServer", "true"),
            ("tls.server.authClient", "true"),
            ("tls.server.need.client.auth", "require"),
        ];
        let run = |tls_config: Result<TlsConfig, TlsError>| {
            set_config(tls_config.unwrap());
            runtime::core::run_here(&blocking, echo(1 << 20)).unwrap()
        };
        run(tls_config_of("permissive", false, &[], &[])).expect("plain is served beside TLS");
        run(tls_config_of("permissive", true, &[], &[])).expect("a server generates a certificate");
        run(tls_config_of("enforcing", true, &[], &server)).expect("TLS is served");
        let plain = run(tls_config_of("enforcing", false, &[], &server));
        assert!(plain.unwrap_err().to_string().contains("tls.server.mode=enforcing"));
        let both = [&server[..], &client[..], &trust(&certificate)[..]].concat();
        run(tls_config_of("enforcing", true, &strict, &both)).expect("mutual TLS succeeds");
        let nameless = [&server[..], &trust(&certificate)[..]].concat();
        assert!(
            run(tls_config_of("enforcing", true, &strict, &nameless)).is_err(),
            "a client without certificate"
        );
        let distrusted = [&server[..], &client[..], &trust(&untrusted)[..]].concat();
        assert!(
            run(tls_config_of("enforcing", true, &strict, &distrusted)).is_err(),
            "untrusted certificates"
        );
        let required = [("tls.server.need.client.auth", "require")];
        for (key, is_of_server) in [("tls.server.trustCertPath", true), ("tls.client.trustCertPath", false)] {
            let properties = if is_of_server { &required[..] } else { &[][..] };
            let passes = |root: &str| {
                let pems = [&server[..], &client[..], &[(key, root)][..]].concat();
                run(tls_config_of("enforcing", true, properties, &pems)).is_ok()
            };
            assert!(passes(&certificate) && !passes(&untrusted), "{key} applies by default");
        }
        let mut of_ca = rcgen::CertificateParams::default();
        of_ca.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let pinned = of_ca.self_signed(&made.signing_key).unwrap().pem();
        let own = [
            ("tls.server.certPath", &*pinned),
            ("tls.client.certPath", &pinned),
            server[1],
            client[1],
        ];
        for key in ["tls.server.trustCertPath", "tls.client.trustCertPath"] {
            let properties = [
                required[0],
                (
                    "tls.server.authClient",
                    if key.contains("server") { "true" } else { "false" },
                ),
            ];
            let passes = |root: &str| {
                run(tls_config_of(
                    "enforcing",
                    true,
                    &properties,
                    &[&own[..], &[(key, root)]].concat(),
                ))
                .is_ok()
            };
            assert!(
                passes(&pinned) && !passes(&untrusted),
                "{key} has the peer's own certificate"
            );
        }
        let any = [
            ("tls.server.need.client.auth", "REQUIRE"),
            ("tls.server.authClient", "false"),
            ("tls.client.authServer", "false"),
        ];
        run(tls_config_of("enforcing", true, &any, &distrusted)).expect("any client certificate is accepted");
        assert!(
            run(tls_config_of("enforcing", true, &any, &server)).is_err(),
            "a certificate is still required"
        );
        run(tls_config_of(
            "enforcing",
            true,
            &[("tls.protocols", "TLSv1.2")],
            &server,
        ))
        .expect("one version is enough");
        let old_certificate = include_str!("tls/testdata/version-1.pem");
        let (old_key, _encrypted) = include_str!("tls/testdata/encrypted-keys.pem")
            .split_once("\n# ")
            .unwrap();
        let old = [
            ("tls.server.certPath", old_certificate),
            ("tls.server.keyPath", old_key),
            ("tls.client.certPath", old_certificate),
            ("tls.client.keyPath", old_key),
        ];
        for protocol in ["TLSv1.2", "TLSv1.3"] {
            let properties = [any[0], any[1], ("tls.protocols", protocol)];
            run(tls_config_of("enforcing", true, &properties, &old)).expect("version 1 certificates work");
        }
        let unverified = [&old[..], &trust(&certificate)[..]].concat();
        assert!(
            run(tls_config_of("enforcing", true, &strict, &unverified)).is_err(),
            "the issuer is not trusted"
        );
        let unverifiable = tls_config_of("enforcing", true, &required, &unverified).err().unwrap();
        assert!(unverifiable.to_string().contains("version 1"), "{unverifiable}");
        assert!(
            tls_config_of("enforcing", false, &[], &[old[0], server[1]]).is_err(),
            "the key does not match"
        );
        let listener = std::net::TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let leaves = std::thread::spawn(move || {
            // Read the pending bytes, so that the connection is closed instead of reset.
            let (mut stream, _peer) = listener.accept().unwrap();
            stream.read(&mut [0; 4096]).unwrap()
        });
        let left = runtime::core::run_here(&blocking, TcpStream::connect(address));
        assert!(leaves.join().unwrap() > 0);
        let left = left.unwrap().expect_err("the server never responded");
        assert!(left.to_string().contains("during the TLS handshake"), "{left}");
        set_config(TlsConfig::default());
        for (properties, pems) in [
            (&[("tls.server.need.client.auth", "required")][..], &server[..]),
            (&[][..], &server[1..]),
            (&[][..], &server[..1]),
            (&[][..], &[("tls.server.certPath", "no PEM"), server[1]][..]),
        ] {
            assert!(
                tls_config_of("permissive", false, properties, pems).is_err(),
                "{properties:?}"
            );
        }
    }
}
