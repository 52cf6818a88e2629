//! Splits an expression into tokens with their positions.

use super::SqlError;
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Token<'a> {
    Word(Word),
    /// An operator or punctuation, such as `=` or `(`.
    Symbol(&'static str),
    Name(&'a str),
    /// A string literal without its outer quotes. Inner quotes are still doubled.
    Text(&'a str),
    Integer(&'a str),
    Decimal(&'a str),
    End,
}

macro_rules! words {
    ($($word:ident $text:literal,)*) => {
        /// Keywords. They are case-insensitive and cannot be property names.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(super) enum Word {
            $($word,)*
        }

        impl Word {
            fn of(text: &str) -> Option<Word> {
                $(if text.eq_ignore_ascii_case($text) {
                    return Some(Word::$word);
                })*
                None
            }

            fn text(self) -> &'static str {
                match self {
                    $(Word::$word => $text,)*
                }
            }
        }
    };
}

words! {
    Not "NOT",
    And "AND",
    Or "OR",
    Between "BETWEEN",
    In "IN",
    True "TRUE",
    False "FALSE",
    Null "NULL",
    Is "IS",
    Contains "CONTAINS",
    StartsWith "STARTSWITH",
    EndsWith "ENDSWITH",
}

/// Operators and punctuation, longest first.
const SYMBOLS: [&str; 11] = ["<>", "<=", ">=", "=", "<", ">", "(", ")", ",", "+", "-"];

/// Maximum number of token characters shown in an error message.
const SHOWN_MAX: usize = 40;

impl fmt::Display for Token<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Token::Word(word) => f.write_str(word.text()),
            Token::Symbol(symbol) => f.write_str(symbol),
            Token::Name(text) | Token::Integer(text) | Token::Decimal(text) => shorten(text, f),
            Token::Text(text) => {
                f.write_str("'")?;
                shorten(text, f)?;
                f.write_str("'")
            }
            Token::End => f.write_str("end of input"),
        }
    }
}

fn shorten(text: &str, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    match text.char_indices().nth(SHOWN_MAX) {
        Some((end, _char)) => write!(f, "{}...", &text[..end]),
        None => f.write_str(text),
    }
}

#[derive(Clone, Debug)]
pub(super) struct Lexer<'a> {
    text: &'a str,
    /// Byte offset of the next token.
    position: usize,
}

impl<'a> Lexer<'a> {
    pub(super) fn new(text: &'a str) -> Lexer<'a> {
        Lexer { text, position: 0 }
    }

    /// Creates an error at a byte offset.
    pub(super) fn error(&self, position: usize, what: impl Into<String>) -> SqlError {
        let before = self.text.get(..position).unwrap_or(self.text);
        SqlError {
            at: before.chars().count() + 1,
            what: what.into(),
        }
    }

    fn rest(&self) -> &'a str {
        &self.text[self.position..]
    }

    /// Returns the byte offset of the next token, and the token.
    pub(super) fn next(&mut self) -> Result<(usize, Token<'a>), SqlError> {
        self.skip_whitespace()?;
        let (start, rest) = (self.position, self.rest());
        let Some(first) = rest.chars().next() else {
            return Ok((start, Token::End));
        };
        let (length, token) = match first {
            '\'' => self.quoted(rest)?,
            '0'..='9' | '.' => self.number(rest)?,
            'a'..='z' | 'A'..='Z' | '_' | '$' => {
                let is_part = |char: char| char.is_ascii_alphanumeric() || char == '_' || char == '$';
                let name = &rest[..length_while(rest, is_part)];
                (name.len(), Word::of(name).map_or(Token::Name(name), Token::Word))
            }
            _ => match SYMBOLS.iter().find(|symbol| rest.starts_with(**symbol)) {
                Some(symbol) => (symbol.len(), Token::Symbol(symbol)),
                None => return Err(self.error(start, unknown(first))),
            },
        };
        self.position += length;
        Ok((start, token))
    }

    fn skip_whitespace(&mut self) -> Result<(), SqlError> {
        loop {
            let rest = self.rest();
            let blanks = length_while(rest, |char| matches!(char, ' ' | '\t' | '\n' | '\r' | '\u{c}'));
            let comment = &rest[blanks..];
            self.position += blanks;
            if comment.starts_with("--") {
                self.position += length_while(comment, |char| !matches!(char, '\n' | '\r'));
            } else if let Some(inside) = comment.strip_prefix("/*") {
                let end = inside.find("*/");
                let end = end.ok_or_else(|| self.error(self.position, "unterminated comment; close it with */"))?;
                self.position += end + 4;
            } else {
                return Ok(());
            }
        }
    }

    fn quoted(&self, rest: &'a str) -> Result<(usize, Token<'a>), SqlError> {
        let mut end = 1;
        while let Some(quote) = rest[end..].find('\'') {
            end += quote + 1;
            if !rest[end..].starts_with('\'') {
                return Ok((end, Token::Text(&rest[1..end - 1])));
            }
            end += 1;
        }
        Err(self.error(
            self.position,
            "unterminated string; close it with ', and write a quote inside it as ''",
        ))
    }

    /// Scans a numeric literal, such as `7`, `7L`, `7.5`, `.5`, `7.` or `7e3`.
    fn number(&self, rest: &'a str) -> Result<(usize, Token<'a>), SqlError> {
        let digits = |from: usize| length_while(&rest[from..], |char| char.is_ascii_digit());
        let whole = digits(0);
        let mut end = whole;
        if rest[end..].starts_with('.') {
            end += 1 + digits(end + 1);
            if end == 1 {
                return Err(self.error(self.position, "decimal point without digits"));
            }
        }
        if rest[end..].starts_with(['e', 'E']) {
            let signed = end + 1 + usize::from(rest[end + 1..].starts_with(['+', '-']));
            let exponent = digits(signed);
            if exponent > 0 {
                end = signed + exponent;
            }
        }
        if end > whole {
            return Ok((end, Token::Decimal(&rest[..end])));
        }
        let with_suffix = whole + usize::from(rest[whole..].starts_with(['l', 'L']));
        Ok((with_suffix, Token::Integer(&rest[..whole])))
    }
}

fn length_while(text: &str, matches: impl Fn(char) -> bool) -> usize {
    text.find(|char| !matches(char)).unwrap_or(text.len())
}

fn unknown(char: char) -> String {
    let hint = match char {
        '"' | '\u{2018}' | '\u{2019}' | '\u{201c}' | '\u{201d}' => "enclose strings in straight single quotes: 'text'",
        '!' => "use <> for inequality",
        '&' | '|' => "join conditions with AND or OR",
        '%' | '*' => "wildcards are not supported; use CONTAINS, STARTSWITH or ENDSWITH",
        _ => "property names consist of letters, digits, _ and $",
    };
    format!("unexpected character {char:?}; {hint}")
}
