//! Parses URL query strings: form-encoded `name=value` pairs separated by `&`.

/// Returns the decoded pairs, in order.
pub(crate) fn pairs(query: &str) -> Vec<(String, String)> {
    let parts = query.split('&').filter(|part| !part.is_empty());
    parts
        .map(|part| {
            let (name, value) = part.split_once('=').unwrap_or((part, ""));
            (decode(name), decode(value))
        })
        .collect()
}

/// Decodes `+` and percent escapes. Invalid UTF-8 becomes U+FFFD.
fn decode(text: &str) -> String {
    let mut out = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((&byte, more)) = rest.split_first() {
        rest = more;
        match byte {
            b'+' => out.push(b' '),
            b'%' => match hex(more) {
                Some((decoded, more)) => {
                    out.push(decoded);
                    rest = more;
                }
                None => out.push(b'%'),
            },
            byte => out.push(byte),
        }
    }
    String::from_utf8_lossy(&out).into_owned()
}

fn hex(text: &[u8]) -> Option<(u8, &[u8])> {
    let (digits, rest) = text.split_first_chunk::<2>()?;
    let digits = std::str::from_utf8(digits).ok()?;
    // `from_str_radix` would accept a sign.
    if !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }
    Some((u8::from_str_radix(digits, 16).ok()?, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_are_decoded_and_invalid_ones_are_kept() {
        let of = |query: &str| -> Vec<String> {
            let pairs = pairs(query).into_iter();
            pairs.map(|(name, value)| format!("{name}|{value}")).collect()
        };
        assert_eq!(
            of("topic=%25RETRY%25g+1&key=%E8%AE%A2&&x"),
            ["topic|%RETRY%g 1", "key|订", "x|"]
        );
        assert_eq!(of("a=100%&b=%+1%zz%f"), ["a|100%", "b|% 1%zz%f"]);
        assert_eq!(of("a=%ff"), ["a|\u{fffd}"]);
    }
}
