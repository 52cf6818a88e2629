//! RocketMQ's TLS settings: `tls.*` properties in the file that `tls.config.file` names, made into what sockets need.
//!
//! As there, a server without certificate makes one for itself, so that clients with `tls.enable=true` are served at once; it proves nothing about
//! who the server is. Files are read again when they change, and what they said before holds while they are wrong.

use protocol::body::properties_text;
use runtime::tls::{Material, Outgoing, ServerTls, set_material};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, ServerConfig, SignatureScheme};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Where RocketMQ looks for the file.
pub const CONFIG_FILE: &str = "/etc/rocketmq/tls.properties";
/// How often the files are looked at.
const PERIOD: Duration = Duration::from_secs(5);

/// What the configuration of a server or tool says of TLS.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsOptions {
    /// `tls.server.mode`: disabled, permissive or enforcing.
    pub server_mode: String,
    /// `tls.config.file`.
    pub config_file: PathBuf,
    /// `useTLS`, `tls.enable`: other servers are spoken to by TLS.
    pub outgoing: bool,
    /// Properties that hold unless the file has them.
    pub properties: BTreeMap<String, String>,
}

/// Everything that the files say, to see whether it has changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Files {
    properties: BTreeMap<String, String>,
    /// By the property that names them.
    contents: BTreeMap<String, Vec<u8>>,
}

/// Reads the files, and has every new connection of this process follow them.
///
/// # Errors
/// A file that is missing or wrong, with its name and the fix.
pub async fn apply(options: &TlsOptions) -> Result<(), String> {
    set_material(material(options, &read(options).await?)?);
    Ok(())
}

/// Applies the files again whenever they change, for ever. Where there is none at the start, nothing is looked for: an idle process sleeps.
pub async fn watch(options: TlsOptions) {
    if options.properties.is_empty() && matches!(crate::config_file::is_present(&options.config_file).await, Ok(false))
    {
        return;
    }
    let mut known = read(&options).await.ok();
    let mut told = String::new();
    loop {
        runtime::sleep(PERIOD).await;
        let files = read(&options).await;
        if files.as_ref().ok() == known.as_ref() {
            continue;
        }
        match files.and_then(|files| material(&options, &files).map(|material| (files, material))) {
            Ok((files, material)) => {
                set_material(material);
                tracing::info!("TLS files were read again; new connections use what they say now");
                known = Some(files);
                told.clear();
            }
            Err(error) if error != told => {
                tracing::error!(
                    error,
                    "TLS files were changed and cannot be used; what they said before holds"
                );
                told = error;
            }
            Err(_same) => {}
        }
    }
}

async fn read(options: &TlsOptions) -> Result<Files, String> {
    let path = &options.config_file;
    let mut files = Files {
        properties: options.properties.clone(),
        ..Files::default()
    };
    let cannot = |path: &str, error: std::io::Error| format!("{path} cannot be read: {error}");
    let present = crate::config_file::is_present(path).await;
    if present.map_err(|error| cannot(&path.display().to_string(), error))? {
        let text = runtime::file::read(path)
            .await
            .map_err(|error| cannot(&path.display().to_string(), error))?;
        for entry in properties_text::parse(&String::from_utf8_lossy(&text)) {
            files.properties.insert(entry.key, entry.value.trim().to_owned());
        }
    } else if path != Path::new(CONFIG_FILE) {
        return Err(format!("tls.config.file={} is not there", path.display()));
    }
    for (key, value) in &files.properties {
        if key.ends_with("Path") && !value.is_empty() {
            let bytes = runtime::file::read(Path::new(value)).await;
            let bytes = bytes.map_err(|error| format!("{key}: {}", cannot(value, error)))?;
            files.contents.insert(key.clone(), bytes);
        }
    }
    Ok(files)
}

type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

impl Files {
    fn is(&self, key: &str, otherwise: bool) -> bool {
        let text = self.properties.get(key).filter(|text| !text.is_empty());
        text.map_or(otherwise, |text| text.eq_ignore_ascii_case("true"))
    }

    fn certificates(&self, key: &str) -> Result<Vec<CertificateDer<'static>>, String> {
        let Some(bytes) = self.contents.get(key) else {
            return Ok(Vec::new());
        };
        let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(bytes).collect();
        match read {
            Ok(certificates) if !certificates.is_empty() => Ok(certificates),
            Ok(_none) => Err(format!("{key} has no certificate; it must be in PEM form")),
            Err(error) => Err(format!("{key} cannot be used: {error}")),
        }
    }

    /// Certificate and key of one side, `server` or `client`.
    fn identity(&self, side: &str) -> Result<Option<Identity>, String> {
        let (certificate, key) = (format!("tls.{side}.certPath"), format!("tls.{side}.keyPath"));
        let (certificates, Some(bytes)) = (self.certificates(&certificate)?, self.contents.get(&key)) else {
            return Ok(None);
        };
        if certificates.is_empty() {
            return Err(format!("{key} has no {certificate} beside it"));
        }
        let read = PrivateKeyDer::from_pem_slice(bytes).map_err(|_no_key| {
            format!(
                "{key} has no key that can be read; an encrypted one must be opened: openssl pkcs8 -in KEY -out NEW"
            )
        })?;
        Ok(Some((certificates, read)))
    }

    fn roots(&self, key: &str) -> Result<RootCertStore, String> {
        let mut roots = RootCertStore::empty();
        for certificate in self.certificates(key)? {
            roots
                .add(certificate)
                .map_err(|error| format!("{key} cannot be used: {error}"))?;
        }
        if roots.is_empty() {
            return Err(format!("{key} is not set, so nobody could be trusted"));
        }
        Ok(roots)
    }
}

fn material(options: &TlsOptions, files: &Files) -> Result<Material, String> {
    let provider = Arc::new(provider());
    let server = match options.server_mode.as_str() {
        "disabled" => None,
        mode => server(files, &provider)?.map(|config| ServerTls {
            config: Arc::new(config),
            only: mode == "enforcing",
        }),
    };
    let client = (options.outgoing || files.is("tls.enable", false)).then(|| client(files, &provider));
    Ok(Material {
        server,
        client: client.transpose()?.map(Arc::new),
    })
}

#[expect(
    deprecated,
    reason = "ring has no post-quantum algorithms; the provider that has them is built by a C toolchain of some size"
)]
fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

fn unusable(error: impl std::fmt::Display) -> String {
    format!("the TLS files cannot be used: {error}")
}

fn server(files: &Files, provider: &Arc<CryptoProvider>) -> Result<Option<ServerConfig>, String> {
    let (certificates, key) = match files.identity("server")? {
        Some(identity) => identity,
        None if files.is("tls.test.mode.enable", true) => own_identity()?,
        None => return Ok(None),
    };
    let builder = ServerConfig::builder_with_provider(Arc::clone(provider))
        .with_safe_default_protocol_versions()
        .map_err(unusable)?;
    let wanted = files
        .properties
        .get("tls.server.need.client.auth")
        .map_or("none", String::as_str);
    let builder = match wanted {
        "none" | "" => builder.with_no_client_auth(),
        "optional" | "require" if files.is("tls.server.authClient", false) => {
            let roots = Arc::new(files.roots("tls.server.trustCertPath")?);
            let verifier = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(provider));
            let verifier = if wanted == "optional" {
                verifier.allow_unauthenticated()
            } else {
                verifier
            };
            builder.with_client_cert_verifier(verifier.build().map_err(unusable)?)
        }
        "optional" => builder.with_no_client_auth(),
        "require" => {
            let text = "tls.server.need.client.auth=require would take any certificate; fix: set tls.server.authClient=true and \
                        tls.server.trustCertPath to who signs those of clients";
            return Err(text.to_owned());
        }
        other => {
            return Err(format!(
                "tls.server.need.client.auth={other} is none of none, optional, require"
            ));
        }
    };
    builder.with_single_cert(certificates, key).map(Some).map_err(unusable)
}

/// A certificate that nobody has signed.
fn own_identity() -> Result<Identity, String> {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).map_err(unusable)?;
    let key = PrivateKeyDer::try_from(made.signing_key.serialize_der()).map_err(unusable)?;
    Ok((vec![made.cert.der().clone()], key))
}

fn client(files: &Files, provider: &Arc<CryptoProvider>) -> Result<ClientConfig, String> {
    let trusted = files.is("tls.client.authServer", false).then(|| {
        let roots = Arc::new(files.roots("tls.client.trustCertPath")?);
        WebPkiServerVerifier::builder_with_provider(roots, Arc::clone(provider))
            .build()
            .map_err(unusable)
    });
    let verifier = Servers {
        trusted: trusted.transpose()?,
        provider: Arc::clone(provider),
    };
    let builder = ClientConfig::builder_with_provider(Arc::clone(provider))
        .with_safe_default_protocol_versions()
        .map_err(unusable)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    match files.identity("client")? {
        Some((certificates, key)) => builder.with_client_auth_cert(certificates, key).map_err(unusable),
        None => Ok(builder.with_no_client_auth()),
    }
}

/// TLS with a server that is none of ours: it has the name `host` in a certificate that this machine trusts, and speaks `protocol`.
///
/// # Errors
/// What is no name, and a machine that trusts nobody.
pub fn with_stranger(host: &str, protocol: &str) -> Result<Outgoing, String> {
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())
        .map_err(|_no_name| format!("{host:?} is neither name nor address"))?;
    let mut roots = RootCertStore::empty();
    let found = rustls_native_certs::load_native_certs();
    roots.add_parsable_certificates(found.certs);
    if roots.is_empty() {
        let why = found.errors.first().map(|error| format!(" ({error})"));
        return Err(format!(
            "this machine has no certificates that it trusts{}; fix: install ca-certificates, or set SSL_CERT_FILE",
            why.unwrap_or_default()
        ));
    }
    let mut config = ClientConfig::builder_with_provider(Arc::new(provider()))
        .with_safe_default_protocol_versions()
        .map_err(unusable)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![protocol.as_bytes().to_vec()];
    Ok(Outgoing::Secure(Arc::new(config), name))
}

/// Which servers are believed, as RocketMQ has it: all, or with `tls.client.authServer` those whose certificate somebody trusted has signed. Servers
/// are found by addresses that change, so the name in a certificate does not count.
#[derive(Debug)]
struct Servers {
    trusted: Option<Arc<WebPkiServerVerifier>>,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for Servers {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let Some(trusted) = &self.trusted else {
            return Ok(ServerCertVerified::assertion());
        };
        match trusted.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now) {
            // The name is looked at last: all else was right.
            Err(rustls::Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => Ok(ServerCertVerified::assertion()),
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

    /// Sends `size` bytes there and back.
    async fn echo(size: usize) -> io::Result<()> {
        let listener = TcpListener::bind(SocketAddr::from(([127, 0, 0, 1], 0)), false)?;
        let address = listener.local_address()?;
        let sent: Vec<u8> = (0..size).map(|number| u8::try_from(number % 251).unwrap()).collect();
        let served = runtime::spawn(async move {
            let (stream, _peer) = listener.accept().await?;
            let heard = read(&stream, size).await?;
            write(&stream, &heard).await?;
            // What is written must arrive though nobody writes again.
            read(&stream, 1).await
        });
        let asked = async {
            let stream = TcpStream::connect(address).await?;
            write(&stream, &sent).await?;
            let heard = read(&stream, size).await?;
            assert!(heard == sent[..], "what comes back is what was sent");
            write(&stream, b".").await
        };
        let asked = asked.await;
        let served = served.await.expect("nobody ends the server");
        served.map(drop).and(asked)
    }

    fn material_of(
        mode: &str,
        outgoing: bool,
        properties: &[(&str, &str)],
        pems: &[(&str, &str)],
    ) -> Result<Material, String> {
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
        };
        material(&options, &files)
    }

    fn trust(pem: &str) -> [(&'static str, &str); 2] {
        [("tls.client.trustCertPath", pem), ("tls.server.trustCertPath", pem)]
    }

    /// One test, since the material is that of the process.
    #[test]
    fn each_side_speaks_what_its_files_say() {
        let blocking = IoPath::Blocking(Refusal::Configured);
        let made = rcgen::generate_simple_self_signed(["broker".to_owned()]).unwrap();
        let (certificate, key) = (made.cert.pem(), made.signing_key.serialize_pem());
        let stranger = rcgen::generate_simple_self_signed(["broker".to_owned()])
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
        let run = |material: Result<Material, String>| {
            set_material(material.unwrap());
            runtime::core::run_here(&blocking, echo(1 << 20)).unwrap()
        };
        run(material_of("permissive", false, &[], &[])).expect("plain is served beside TLS");
        run(material_of("permissive", true, &[], &[])).expect("a server without certificate makes one");
        run(material_of("enforcing", true, &[], &server)).expect("TLS is served");
        let plain = run(material_of("enforcing", false, &[], &server));
        assert!(plain.unwrap_err().to_string().contains("tls.server.mode=enforcing"));
        let both = [&server[..], &client[..], &trust(&certificate)[..]].concat();
        run(material_of("enforcing", true, &strict, &both)).expect("both show what the other trusts");
        let nameless = [&server[..], &trust(&certificate)[..]].concat();
        assert!(
            run(material_of("enforcing", true, &strict, &nameless)).is_err(),
            "a client without certificate"
        );
        let distrusted = [&server[..], &client[..], &trust(&stranger)[..]].concat();
        assert!(
            run(material_of("enforcing", true, &strict, &distrusted)).is_err(),
            "strangers"
        );
        let listener = std::net::TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let leaves = std::thread::spawn(move || {
            // It reads what has come, so that its end of the connection is closed and not reset.
            let (mut stream, _peer) = listener.accept().unwrap();
            stream.read(&mut [0; 4096]).unwrap()
        });
        let left = runtime::core::run_here(&blocking, TcpStream::connect(address));
        assert!(leaves.join().unwrap() > 0);
        let left = left.unwrap().expect_err("nobody has answered");
        assert!(left.to_string().contains("within the TLS handshake"), "{left}");
        set_material(Material::default());
        for (properties, pems) in [
            (&[("tls.server.need.client.auth", "require")][..], &server[..]),
            (&[][..], &server[1..]),
            (&[][..], &[("tls.server.certPath", "no PEM"), server[1]][..]),
        ] {
            assert!(
                material_of("permissive", false, properties, pems).is_err(),
                "{properties:?}"
            );
        }
    }
}
