//! Values that are empty or invalid, with which RocketMQ starts anyway.
//!
//! RocketMQ reads every boolean but `true` as `false`, and keeps the default instead of a number or a word that it cannot
//! parse. A file that has always had such a line must work with the same meaning. The exception is a
//! [strict](Key::is_strict) key, unless that meaning is what the line says.

use super::{ConfigError, IfEmpty, Key, Kind, Notice, NoticeKind, Origin, Settings, Status};

impl Key {
    /// Returns RocketMQ's result for an invalid value, if it clearly is the intended one. RocketMQ keeps `current` when it
    /// discards a value.
    pub(super) fn intended_fallback<'a>(&self, value: &str, current: &'a str) -> Option<&'a str> {
        let is = |word: &str| value.eq_ignore_ascii_case(word);
        let is_intended = match self.kind {
            Kind::Bool => ["no", "n", "off", "0"].into_iter().any(is),
            _ => is(current),
        };
        self.fallback(value, current)
            .filter(|_fallback| is_intended || !self.has_effect())
    }

    /// Returns RocketMQ's result for an invalid value. Returns `None` if RocketMQ would use the value itself, such as a
    /// number outside this key's range.
    fn fallback<'a>(&self, value: &str, current: &'a str) -> Option<&'a str> {
        let is_discarded = match self.kind {
            Kind::Bool => return (!value.eq_ignore_ascii_case("true")).then_some("false"),
            Kind::Text | Kind::Path | Kind::Addresses | Kind::Networks => false,
            _ if !self.has_effect() => true,
            // This bound marks a Java `int`.
            Kind::Int { max, .. } if max == i64::from(i32::MAX) => value.parse::<i32>().is_err(),
            Kind::Int { .. } => value.parse::<i64>().is_err(),
            Kind::Float { .. } => value.parse::<f64>().is_err(),
            Kind::Choice(words) => !words.contains(&value),
        };
        is_discarded.then_some(current)
    }
}

impl Settings {
    /// Replaces the invalid value of a file's line, and returns `error` as a warning. `before` has the values without
    /// the file.
    ///
    /// # Errors
    /// Returns `error` if there is no safe replacement.
    pub(super) fn fall_back(
        &mut self,
        key: &Key,
        value: &str,
        before: &Settings,
        error: ConfigError,
    ) -> Result<Notice, ConfigError> {
        let current = before.text(key.name);
        let intended = key.intended_fallback(value, current);
        let used = intended.or_else(|| key.fallback(value, current).filter(|_fallback| !key.is_strict()));
        let Some(used) = used else { return Err(error) };
        match &error {
            ConfigError::BadValue { origin, .. } if used != current => {
                *self.slot(key.name) = (used.to_owned(), origin.clone());
            }
            _ if used == current => *self.slot(key.name) = before.get(key.name).clone(),
            _ => return Err(error),
        }
        let text = match &error {
            ConfigError::Unsupported { origin, .. } => format!("{}={value} in {origin} is not {}", key.name, key.kind),
            _ => error.to_string(),
        };
        let (problem, fix) = text.split_once("; fix: ").unwrap_or((&text, "correct it"));
        let used = if used.is_empty() { "the default" } else { used };
        Ok(Notice {
            kind: NoticeKind::InvalidValue,
            text: format!("{problem}; using {used}, as RocketMQ does; fix: {fix}"),
        })
    }

    /// Handles a key that a file gives no value. Returns `None` if an empty value is an ordinary one, which is the case
    /// for most text keys and for keys without a default.
    pub(super) fn replace_empty(&mut self, key: &str, origin: &Origin) -> Option<Notice> {
        let known = self.table.find(key)?;
        let is_refused = matches!(known.status, Status::RefusedUnlessDefault(_));
        let kind = match known.if_empty {
            Some(IfEmpty::Default) => NoticeKind::Warning,
            Some(IfEmpty::Loopback) => {
                *self.slot(key) = ("127.0.0.1".to_owned(), origin.clone());
                NoticeKind::Warning
            }
            None if (known.kind != Kind::Text || is_refused) && !known.default.is_empty() => NoticeKind::Information,
            None => return None,
        };
        // A default that depends on the host may also depend on other keys.
        let used = if known.default.is_empty() {
            "the default"
        } else {
            self.text(key)
        };
        let text = format!("{key} in {origin} has no value; using {used}");
        Some(Notice { kind, text })
    }
}
