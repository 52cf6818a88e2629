//! RocketMQ request signatures: HMAC-SHA1, keyed with the password, over the values of all ext fields sorted by name,
//! followed by the body. Adding or removing a field in transit invalidates the signature.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac::{self, HMAC_SHA1_FOR_LEGACY_USE_ONLY as HMAC_SHA1, Tag};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use protocol::ext::ExtFields;
use protocol::version::Version;
use std::sync::Arc;

/// The ext field with the user's name.
pub(crate) const ACCESS_KEY: &str = "AccessKey";
/// The ext field with the signature: the only one that is not signed.
pub(crate) const SIGNATURE: &str = "Signature";
/// Clients up to 4.9.3 add this field after signing.
const UNIQUE_KEY_QUERY: &str = "_UNIQUE_KEY_QUERY";

/// An HMAC key prepared from a password. Copies of an account share it, because it has more than 1 KiB.
#[derive(Clone)]
pub(crate) struct Key(Arc<hmac::Key>, KeyId);

/// Identifies one of a user's passwords without storing the password.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct KeyId(u64);

impl std::fmt::Debug for KeyId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("KeyId")
    }
}

impl Key {
    pub(crate) fn new(password: &str) -> Key {
        let key = hmac::Key::new(HMAC_SHA1, password.as_bytes());
        let digest = hmac::sign(&key, &[]);
        let id = digest
            .as_ref()
            .iter()
            .take(8)
            .fold(0, |id, byte| id << 8 | u64::from(*byte));
        Key(Arc::new(key), KeyId(id))
    }

    pub(crate) fn id(&self) -> KeyId {
        self.1
    }

    /// Whether `signature` is valid for the request under this key.
    pub(crate) fn verifies(&self, signature: &str, ext: ExtFields<'_>, body: &[u8], version: Version) -> bool {
        let excluded = (version <= Version::V4_9_3).then_some(UNIQUE_KEY_QUERY);
        verify_base64(signature, self.mac_over(ext, None, body, excluded))
    }

    /// Whether `proof` is the result of [`Key::sign`] for `words` with no ext fields.
    pub(crate) fn is_proof(&self, proof: &str, access_key: &str, words: &[u8]) -> bool {
        verify_base64(proof, self.mac_over(ExtFields::Empty, Some(access_key), words, None))
    }

    /// Whether `signature` is the hexadecimal HMAC of `words`.
    pub(crate) fn verifies_hex(&self, signature: &str, words: &[u8]) -> bool {
        let digit = |digit: u8| {
            char::from(digit)
                .to_digit(16)
                .and_then(|value| u8::try_from(value).ok())
        };
        let (pairs, rest) = signature.as_bytes().as_chunks::<2>();
        let mut bytes = [0_u8; 20];
        if pairs.len() != bytes.len() || !rest.is_empty() {
            return false;
        }
        for (byte, [high, low]) in bytes.iter_mut().zip(pairs) {
            let (Some(high), Some(low)) = (digit(*high), digit(*low)) else {
                return false;
            };
            *byte = high << 4 | low;
        }
        hmac::verify(&self.0, words, &bytes).is_ok()
    }

    /// Returns the hexadecimal HMAC of `words`.
    pub(crate) fn sign_hex(&self, words: &[u8]) -> String {
        let digest = hmac::sign(&self.0, words);
        digest.as_ref().iter().map(|byte| format!("{byte:02X}")).collect()
    }

    /// Signs a request as if it already had the `AccessKey` field.
    pub(crate) fn sign(&self, ext: ExtFields<'_>, access_key: &str, body: &[u8]) -> String {
        STANDARD.encode(self.mac_over(ext, Some(access_key), body, None))
    }

    fn mac_over(&self, ext: ExtFields<'_>, mut access_key: Option<&str>, body: &[u8], excluded: Option<&str>) -> Tag {
        let mut mac = BufferedMac::new(&self.0);
        ext.each_sorted(
            #[inline(always)]
            |name, value| {
                if let Some(user) = access_key.take_if(|_user| name >= ACCESS_KEY.as_bytes()) {
                    mac.push(user);
                    if name == ACCESS_KEY.as_bytes() {
                        return;
                    }
                }
                if name != SIGNATURE.as_bytes() && excluded.is_none_or(|excluded| name != excluded.as_bytes()) {
                    value.text().each_piece(|piece| mac.push(piece));
                }
            },
        );
        if let Some(user) = access_key {
            mac.push(user);
        }
        mac.update(body);
        mac.context.sign()
    }
}

/// Collects short texts, because one update costs less than one for each value and escape.
struct BufferedMac {
    context: hmac::Context,
    buffer: [u8; 512],
    length: usize,
}

impl BufferedMac {
    fn new(key: &hmac::Key) -> BufferedMac {
        BufferedMac {
            context: hmac::Context::with_key(key),
            buffer: [0; _],
            length: 0,
        }
    }

    #[inline(always)]
    fn push(&mut self, text: &str) {
        let end = self.length + text.len();
        let Some(room) = self.buffer.get_mut(self.length..end) else {
            return self.update(text.as_bytes());
        };
        room.copy_from_slice(text.as_bytes());
        self.length = end;
    }

    /// Hashes the collected texts, and then `bytes`.
    fn update(&mut self, bytes: &[u8]) {
        self.context.update(&self.buffer[..std::mem::take(&mut self.length)]);
        self.context.update(bytes);
    }
}

/// Compares in constant time.
fn verify_base64(signature: &str, mac: Tag) -> bool {
    // 20 bytes are 28 Base64 characters, so a longer string is not a signature.
    let mut bytes = [0_u8; 24];
    let decoded = (signature.len() <= 28).then(|| STANDARD.decode_slice(signature, &mut bytes).ok());
    let decoded = decoded.flatten().and_then(|length| bytes.get(..length));
    decoded.is_some_and(|bytes| verify_slices_are_equal(bytes, mac.as_ref()).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::BytesMut;
    use proptest::prelude::*;
    use protocol::frame::{Frame, Serialize, split_frame};
    use protocol::header_writer::HeaderWriter;
    use protocol::request_code::RequestCode;

    fn frame(fields: &[(String, String)], body: &[u8], serialize: Serialize) -> Frame {
        let mut out = BytesMut::new();
        let mut writer = HeaderWriter::request(&mut out, serialize, RequestCode::SEND_MESSAGE, 1, 0);
        for (name, value) in fields {
            writer.put(name, value);
        }
        writer.finish(body.len()).unwrap();
        out.extend_from_slice(body);
        split_frame(&mut out).unwrap().unwrap()
    }

    fn owned(fields: &[(&str, &str)]) -> Vec<(String, String)> {
        fields
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect()
    }

    #[test]
    fn the_signature_matches_rocketmqs() {
        // AclUtils.calSignature of 5.3.2 over the values "user", "T", "a\u{1}b" and the body "hello", with the password
        // "12345678".
        let request = frame(&owned(&[("topic", "T"), ("z", "a\u{1}b")]), b"hello", Serialize::Json);
        assert_eq!(Key::new("12345678").sign(request.ext(), "user", b"hello"), EXPECTED);
    }

    const EXPECTED: &str = "bHX3JCJnplWb+OMbYXI6kEXH7SU=";

    #[test]
    fn the_unique_key_query_field_is_skipped_only_for_old_clients() {
        let key = Key::new("12345678");
        let before = frame(&owned(&[("topic", "T")]), b"", Serialize::Json);
        let signature = key.sign(before.ext(), "user", b"");
        let fields = [("topic", "T"), ("AccessKey", "user"), ("_UNIQUE_KEY_QUERY", "true")];
        let sent = frame(&owned(&fields), b"", Serialize::Json);
        assert!(key.verifies(&signature, sent.ext(), b"", Version(399)));
        assert!(!key.verifies(&signature, sent.ext(), b"", Version(400)));
    }

    proptest! {
        #[test]
        fn a_signature_is_the_hmac_of_the_sorted_values_and_the_body(
            fields in prop::collection::vec(("[AB]{1,2}|AccessKey|Signature|[a-z]{1,9}", "[a\\x01é]{0,9}|\\PC{0,400}"), 0..24),
            body in prop::collection::vec(any::<u8>(), 0..200),
            form in prop_oneof![Just(Serialize::Json), Just(Serialize::Binary)],
        ) {
            let mut sorted = std::collections::BTreeMap::from_iter(fields.clone());
            sorted.insert(ACCESS_KEY.to_owned(), "me".to_owned());
            sorted.remove(SIGNATURE);
            let signed = [sorted.into_values().collect::<String>().as_bytes(), &body].concat();
            let expected = STANDARD.encode(hmac::sign(&hmac::Key::new(HMAC_SHA1, b"secret"), &signed));
            prop_assert_eq!(Key::new("secret").sign(frame(&fields, &body, form).ext(), "me", &body), expected);
        }

        #[test]
        fn a_signature_verifies_in_any_field_order_and_detects_tampering(
            fields in prop::collection::btree_map("[a-zA-Z]{1,8}", "\\PC{0,12}|[\\x01-\\x1f\"\\\\é]{0,6}", 0..30),
            body in prop::collection::vec(any::<u8>(), 0..50),
            binary in any::<bool>(),
            flipped in any::<prop::sample::Index>(),
        ) {
            let key = Key::new("secret");
            let mut fields: Vec<(String, String)> = fields.into_iter().collect();
            let unsigned = frame(&fields, &body, Serialize::Json);
            let signature = key.sign(unsigned.ext(), "me", &body);
            fields.push((ACCESS_KEY.to_owned(), "me".to_owned()));
            fields.push((SIGNATURE.to_owned(), signature.clone()));
            fields.reverse();
            let form = if binary { Serialize::Binary } else { Serialize::Json };
            let signed = frame(&fields, &body, form);
            prop_assert!(key.verifies(&signature, signed.ext(), &body, Version(500)));
            prop_assert!(!Key::new("Secret").verifies(&signature, signed.ext(), &body, Version(500)));
            let mut other = body.clone();
            other.push(0);
            prop_assert!(!key.verifies(&signature, signed.ext(), &other, Version(500)));
            let mut wrong = signature.into_bytes();
            let at = flipped.index(wrong.len() - 2);
            wrong[at] = if wrong[at] == b'A' { b'B' } else { b'A' };
            prop_assert!(!key.verifies(std::str::from_utf8(&wrong).unwrap(), signed.ext(), &body, Version(500)));
        }

        #[test]
        fn arbitrary_text_is_an_invalid_signature(text in "\\PC{0,60}") {
            let request = frame(&[], b"", Serialize::Json);
            prop_assert!(!Key::new("secret").verifies(&text, request.ext(), b"", Version(500)));
        }
    }
}
