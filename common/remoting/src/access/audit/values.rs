//! The new values that a request sets, without its secrets.

use super::{BODY_BYTES_MAX, sets_properties};
use crate::secrets::{self, MASK};
use protocol::body::{lenient, properties_text};
use protocol::frame::Frame;
use serde_json::{Map, Value};

const LENGTH_MAX: usize = 2048;
/// A field is masked if its name contains one of these, in any case.
const SECRET_WORDS: [&str; 6] = [
    "passw",
    "secret",
    "token",
    "signature",
    "credential",
    "authenticationuser",
];

/// Returns the header's and the body's fields as JSON.
pub(super) fn of(request: &Frame) -> String {
    let header = request
        .ext()
        .map(|(name, value)| (name.into_owned(), Value::from(value.into_cow())));
    let mut fields: Map<String, Value> = header.collect();
    // The line names the user, and the name servers' key-value store can hold anything.
    fields.retain(|name, _value| !["AccessKey", "Signature", "value"].contains(&name.as_str()));
    let body = match request.request_code() {
        _ if request.body().len() > BODY_BYTES_MAX => Some(format!("{} bytes", request.body().len()).into()),
        code if sets_properties(code) => {
            let entries = properties_text::parse(&String::from_utf8_lossy(request.body()));
            Some(
                entries
                    .into_iter()
                    .map(|entry| (entry.key, setting(entry.value)))
                    .collect(),
            )
        }
        _ => lenient::from_request(request.body()).ok(),
    };
    fields.extend(body.map(|body| ("body".to_owned(), body)));
    let mut fields = Value::Object(fields);
    mask(&mut fields);
    let mut text = fields.to_string();
    if text.len() > LENGTH_MAX {
        text.replace_range(text.floor_char_boundary(LENGTH_MAX).., "...");
    }
    text
}

/// A misspelled key can hold a secret, so only numbers, addresses, durations, switches and constants are shown.
fn setting(value: String) -> String {
    let consists_of = |is_part: fn(char) -> bool| value.chars().all(is_part);
    let is_plain = value.parse::<bool>().is_ok()
        || consists_of(|c| c.is_ascii_digit() || " .,:;-smhd".contains(c))
        || consists_of(|c| c.is_ascii_uppercase() || c == '_');
    if is_plain { value } else { MASK.to_owned() }
}

fn mask(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(mask),
        Value::Object(fields) => {
            for (name, value) in fields {
                let lowercase = name.to_ascii_lowercase();
                if secrets::is_secret(name) || SECRET_WORDS.iter().any(|word| lowercase.contains(word)) {
                    *value = MASK.into();
                }
                mask(value);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn secrets_are_masked_at_any_depth_and_under_misspelled_keys() {
        let mut user = json!({"body": [{"username": "shop", "Password": 1234}], "secretKey": "s"});
        mask(&mut user);
        assert_eq!(
            user,
            json!({"body": [{"username": "shop", "Password": MASK}], "secretKey": MASK})
        );
        let shown = ["48", "false", "1s 5m", "SYNC_FLUSH", "hunter2"].map(|value| setting(value.to_owned()));
        assert_eq!(shown, ["48", "false", "1s 5m", "SYNC_FLUSH", MASK]);
    }
}
