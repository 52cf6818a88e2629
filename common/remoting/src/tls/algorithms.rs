//! Restricts protocol versions and cipher suites to those in `tls.protocols` and `tls.ciphers`.
//!
//! A list without any supported entry is ignored with a warning: everything that rustls offers has forward secrecy and
//! authenticated encryption, so it is at least as strong as what the list names.

use rustls::crypto::CryptoProvider;
use rustls::{ProtocolVersion, SupportedCipherSuite};

/// Removes the cipher suites that the comma-separated lists exclude. An empty list excludes nothing.
pub(super) fn restrict(provider: &mut CryptoProvider, protocols: &str, ciphers: &str) {
    let protocol = |suite: &SupportedCipherSuite, name: &str| match suite.version().version {
        ProtocolVersion::TLSv1_3 => name == "TLSv1.3",
        _ => name == "TLSv1.2",
    };
    retain(provider, "tls.protocols", protocols, protocol);
    retain(provider, "tls.ciphers", ciphers, |suite, name| {
        words(&format!("{:?}", suite.suite())) == words(name)
    });
}

fn retain(
    provider: &mut CryptoProvider,
    key: &str,
    list: &str,
    is_named: impl Fn(&SupportedCipherSuite, &str) -> bool,
) {
    let is_listed = |suite: &SupportedCipherSuite| list.split(',').any(|name| is_named(suite, name.trim()));
    if provider.cipher_suites.iter().any(is_listed) {
        provider.cipher_suites.retain(is_listed);
    } else if !list.is_empty() {
        tracing::warn!(
            key,
            list,
            "the TLS setting lists nothing that is supported; ignoring it"
        );
    }
}

/// Normalizes the IANA, OpenSSL and rustls names of a cipher suite to a common form. OpenSSL omits the hash from the
/// names of ChaCha20 suites.
fn words(name: &str) -> String {
    let words = name
        .split(['_', '-'])
        .filter(|word| !matches!(*word, "TLS" | "TLS13" | "WITH"));
    words.collect::<String>().replace("POLY1305SHA256", "POLY1305")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn suites(protocols: &str, ciphers: &str) -> Vec<String> {
        let mut provider = super::super::provider();
        restrict(&mut provider, protocols, ciphers);
        let names = provider
            .cipher_suites
            .iter()
            .map(|suite| format!("{:?}", suite.suite()));
        names.collect()
    }

    #[test]
    fn only_the_listed_protocols_and_ciphers_remain() {
        let newest = suites("TLSv1.3", "");
        assert!(
            !newest.is_empty() && newest.iter().all(|name| name.starts_with("TLS13_")),
            "{newest:?}"
        );
        let listed = "TLS_AES_256_GCM_SHA384, ECDHE-RSA-AES128-GCM-SHA256,RC4-MD5";
        assert_eq!(
            suites("", listed),
            ["TLS13_AES_256_GCM_SHA384", "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"]
        );
        assert_eq!(
            suites("TLSv1.1,TLSv1.2", listed),
            ["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"]
        );
        assert_eq!(suites("TLSv1", "RC4-MD5"), suites("", ""));
    }
}
