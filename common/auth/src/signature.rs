//! RocketMQ request signatures: HMAC-SHA1, keyed with the password, over the values of all ext fields sorted by name,
//! followed by the body. Adding or removing a field in transit invalidates the signature.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use protocol::ext::{ExtFields, ExtText};
use protocol::version::Version;
use sha1::Sha1;
use smallvec::SmallVec;
use std::borrow::Cow;

/// The ext field with the user's name.
pub(crate) const ACCESS_KEY: &str = "AccessKey";
/// The ext field with the signature: the only one that is not signed.
pub(crate) const SIGNATURE: &str = "Signature";
/// Clients up to 4.9.3 add this field after signing.
const UNIQUE_KEY_QUERY: &str = "_UNIQUE_KEY_QUERY";

/// The number of fields that are sorted without an allocation.
const FIELDS_INLINE: usize = 24;

/// An HMAC key prepared from a password.
#[derive(Clone)]
pub(crate) struct Key(Hmac<Sha1>, KeyId);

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
        let mac = Hmac::<Sha1>::new_from_slice(password.as_bytes()).expect("HMAC accepts keys of any length");
        let digest = mac.clone().finalize().into_bytes();
        let id = digest.iter().take(8).fold(0, |id, byte| id << 8 | u64::from(*byte));
        Key(mac, KeyId(id))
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
        let mut mac = self.0.clone();
        mac.update(words);
        mac.verify_slice(&bytes).is_ok()
    }

    /// Returns the hexadecimal HMAC of `words`.
    pub(crate) fn sign_hex(&self, words: &[u8]) -> String {
        let digest = self.0.clone().chain_update(words).finalize().into_bytes();
        digest.iter().map(|byte| format!("{byte:02X}")).collect()
    }

    /// Signs a request as if it already had the `AccessKey` field.
    pub(crate) fn sign(&self, ext: ExtFields<'_>, access_key: &str, body: &[u8]) -> String {
        let mac = self.mac_over(ext, Some(access_key), body, None);
        STANDARD.encode(mac.finalize().into_bytes())
    }

    fn mac_over(
        &self,
        ext: ExtFields<'_>,
        access_key: Option<&str>,
        body: &[u8],
        excluded: Option<&str>,
    ) -> Hmac<Sha1> {
        let mut fields = SmallVec::<[(Cow<'_, [u8]>, ExtText<'_>); FIELDS_INLINE]>::new();
        let mut length = 0;
        ext.each_raw(
            #[inline(always)]
            |name, value| {
                let name = name.bytes();
                if *name != *SIGNATURE.as_bytes() && excluded.is_none_or(|excluded| *name != *excluded.as_bytes()) {
                    let value = value.text();
                    length += value.length_max();
                    fields.push((name, value));
                }
            },
        );
        if let Some(name) = access_key {
            fields.push((Cow::Borrowed(ACCESS_KEY.as_bytes()), ExtText::Plain(name)));
        }
        // One update costs less than one for each value and escape.
        let mut values = String::with_capacity(length);
        each_in_order(&fields, |value| value.push_to(&mut values));
        let mut mac = self.0.clone();
        mac.update(values.as_bytes());
        mac.update(body);
        mac
    }
}

/// Visits the values in the order of their names. For duplicate names the last value wins, as in Java's map.
fn each_in_order<T>(fields: &[(Cow<'_, [u8]>, T)], mut visit: impl FnMut(&T)) {
    // Nearly all names differ in their first eight bytes. With the position below them, a key compares as one number.
    let key = |(at, (name, _value)): (usize, &(Cow<'_, [u8]>, T))| {
        let prefix = match name.first_chunk() {
            Some(bytes) => u64::from_be_bytes(*bytes),
            None => name
                .iter()
                .rfold(0, |prefix, byte| prefix >> 8 | u64::from(*byte) << 56),
        };
        u128::from(prefix) << 64 | at as u128
    };
    let field = |key: &u128| &fields[usize::try_from(key & u128::from(u64::MAX)).expect("it was a position")];
    let mut order: SmallVec<[u128; FIELDS_INLINE]> = fields.iter().enumerate().map(key).collect();
    order.sort_unstable();
    for alike in order.chunk_by_mut(|one, next| one >> 64 == next >> 64) {
        if let [only] = alike {
            visit(&field(only).1);
            continue;
        }
        // The sort is stable.
        alike.sort_by_key(|key| &field(key).0);
        for repeated in alike.chunk_by(|one, next| field(one).0 == field(next).0) {
            visit(&field(&repeated[repeated.len() - 1]).1);
        }
    }
}

/// Compares in constant time.
fn verify_base64(signature: &str, mac: Hmac<Sha1>) -> bool {
    // 20 bytes are 28 Base64 characters, so a longer string is not a signature.
    let mut bytes = [0_u8; 24];
    let decoded = (signature.len() <= 28).then(|| STANDARD.decode_slice(signature, &mut bytes).ok());
    let decoded = decoded.flatten().and_then(|length| bytes.get(..length));
    decoded.is_some_and(|bytes| mac.verify_slice(bytes).is_ok())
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
        fn values_are_visited_as_in_a_sorted_map(names in prop::collection::vec("(abcdefg)?[ab\\x00é]{0,3}", 0..40)) {
            let fields: Vec<_> = names.iter().map(|name| Cow::Borrowed(name.as_bytes())).zip(0..).collect();
            let mut visited = Vec::new();
            each_in_order(&fields, |number| visited.push(*number));
            let map: std::collections::BTreeMap<_, i32> = fields.into_iter().collect();
            prop_assert_eq!(visited, map.into_values().collect::<Vec<_>>());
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
