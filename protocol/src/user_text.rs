//! Keeps names that users choose from becoming commands or further lines of output.

use std::borrow::Cow;
use std::fmt::Write as _;

/// Quotes an argument of a suggested command, if a shell would interpret it.
#[must_use]
pub fn shell_word(word: &str) -> Cow<'_, str> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "%@._-:/,+".contains(c);
    // Backticks delimit a command in a text.
    let is_hidden = |c: char| c.is_control() || c == '`';
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.into();
    }
    if !word.contains(is_hidden) {
        return format!("'{}'", word.replace('\'', r"'\''")).into();
    }
    let mut quoted = "$'".to_owned();
    for byte in word.bytes() {
        match char::from(byte) {
            plain if is_plain(plain) => quoted.push(plain),
            _ => write!(quoted, "\\x{byte:02x}").expect("a string accepts any text"),
        }
    }
    (quoted + "'").into()
}

/// Escapes the characters that end a line, control a terminal or reverse the text after them. Tabs stay. The escapes are
/// those of JSON, such as `\n` and `\u001b`, so a JSON string keeps its value.
#[must_use]
pub fn one_line(text: &str) -> String {
    let (mut line, mut rest) = (String::with_capacity(text.len()), text);
    loop {
        let (plain, others) = rest.split_at(plain_length(rest.as_bytes()));
        line.push_str(plain);
        let mut others = others.chars();
        let Some(c) = others.next() else { return line };
        rest = others.as_str();
        match c {
            '\t' => line.push(c),
            '\n' => line.push_str("\\n"),
            '\r' => line.push_str("\\r"),
            '\0'..='\u{1f}' | '\u{7f}'..='\u{9f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
                write!(line, "\\u{:04x}", u32::from(c)).expect("a string accepts any text");
            }
            _ => line.push(c),
        }
    }
}

/// The number of bytes before the first character that [`one_line`] may escape.
fn plain_length(text: &[u8]) -> usize {
    let may_escape = |byte: &u8| (*byte < 0x20) | matches!(byte, 0x7f | 0xc2 | 0xe2);
    // Without an early exit, a whole chunk takes a few vector instructions.
    let is_plain = |chunk: &&[u8; 32]| !chunk.iter().fold(false, |any, byte| any | may_escape(byte));
    let start = 32 * text.as_chunks().0.iter().take_while(is_plain).count();
    start + text[start..].iter().take_while(|byte| !may_escape(byte)).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_each_word_back_unchanged() {
        for word in ["%RETRY%g", "", "a|b", "%LMQ%$chats$7", "it's; #", "a\n`b`'\\é"] {
            let quoted = shell_word(word);
            assert!(!quoted.contains(['\n', '`']), "{quoted}");
            let printed = std::process::Command::new("bash")
                .args(["-c", &format!("printf '[%s]' {quoted}")])
                .output();
            assert_eq!(printed.unwrap().stdout, format!("[{word}]").as_bytes());
        }
    }

    #[test]
    fn a_character_is_escaped_at_every_position_of_a_long_text() {
        for (c, escaped) in [
            ("\n", r"\n"),
            ("\u{85}", r"\u0085"),
            ("\u{2069}", r"\u2069"),
            ("€©\t", "€©\t"),
        ] {
            for at in 0..70 {
                let (before, after) = ("x".repeat(at), "订单".repeat(10));
                assert_eq!(
                    one_line(&[&before, c, &after].concat()),
                    [&before, escaped, &after].concat()
                );
            }
        }
    }

    #[test]
    fn an_escaped_line_has_no_active_character() {
        let text = "订单\r\n\x1b[2J\x07\x7f\u{85}\u{2028}\u{202e}";
        let line = one_line(text);
        assert_eq!(line, r"订单\r\n\u001b[2J\u0007\u007f\u0085\u2028\u202e");
        assert_eq!(serde_json::from_str::<String>(&format!("\"{line}\"")).unwrap(), text);
    }
}
