//! The expiry times of the configured certificates that this process has loaded.

use super::Files;
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

static LOADED: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());

/// Returns the expiry times in RFC 3339 format, by the property that names the file.
#[must_use]
pub fn certificate_expiries() -> BTreeMap<String, String> {
    LOADED.lock().unwrap_or_else(PoisonError::into_inner).clone()
}

pub(super) fn record(files: &Files) {
    let of_file = |key: &String| {
        let certificates = files.certificates(key).ok()?;
        let times = certificates.iter().filter_map(|certificate| not_after(certificate));
        // A chain ends with its first expiry. A trust file often keeps an old CA next to its successor.
        let time = if key.ends_with("trustCertPath") {
            times.max()
        } else {
            times.min()
        };
        Some((key.clone(), time?))
    };
    *LOADED.lock().unwrap_or_else(PoisonError::into_inner) = files.contents.keys().filter_map(of_file).collect();
}

fn not_after(certificate: &[u8]) -> Option<String> {
    const UTC_TIME: u8 = 0x17;
    const VERSION: u8 = 0xa0;
    let fields = |der: &[u8]| yasna::parse_der(der, |reader| reader.collect_sequence_of(|field| field.read_der())).ok();
    let signed = fields(fields(certificate)?.first()?)?;
    // Version 1 has no version field.
    let validity = signed.iter().filter(|field| field.first() != Some(&VERSION)).nth(3)?;
    let time = fields(validity)?.pop()?;
    let text = std::str::from_utf8(time.get(2..)?).ok()?;
    let century = match time.first() {
        Some(&UTC_TIME) if text < "50" => "20",
        Some(&UTC_TIME) => "19",
        _ => "",
    };
    let text = format!("{century}{text}");
    let pair = |start: usize| text.get(start..start + 2);
    let date = format!("{}-{}-{}", text.get(..4)?, pair(4)?, pair(6)?);
    Some(format!("{date}T{}:{}:{}Z", pair(8)?, pair(10)?, pair(12)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::pki_types::CertificateDer;
    use rustls::pki_types::pem::PemObject as _;

    #[test]
    fn the_expiry_is_read_from_both_time_formats_and_from_version_1() {
        let key = rcgen::KeyPair::generate().unwrap();
        for year in [1999, 2031, 2077] {
            let mut parameters = rcgen::CertificateParams::default();
            parameters.not_after = rcgen::date_time_ymd(year, 2, 3);
            let certificate = parameters.self_signed(&key).unwrap();
            assert_eq!(not_after(certificate.der()), Some(format!("{year}-02-03T00:00:00Z")));
        }
        let version_1 = CertificateDer::from_pem_slice(include_bytes!("testdata/version-1.pem")).unwrap();
        assert!(not_after(&version_1).is_some_and(|time| time.starts_with('2')));
        assert_eq!(not_after(b"not a certificate"), None);
    }
}
