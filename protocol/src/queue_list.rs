//! The `broker:count;...` list of an ordered topic's write queues, as in `orderTopicConf`.
//!
//! The order of its entries decides the queue of each key, so a change keeps it. An operator can store any text, and
//! an entry that does not parse stays as it is.

use std::fmt;

/// The entries of a list, in their order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueList(Vec<String>);

impl QueueList {
    #[must_use]
    pub fn parse(text: &str) -> QueueList {
        let entries = text.split(';').filter(|entry| !entry.trim().is_empty());
        QueueList(entries.map(str::to_owned).collect())
    }

    /// The broker name and queue count of each entry, or `None` for one that does not parse.
    pub fn entries(&self) -> impl Iterator<Item = Option<(&str, i32)>> {
        self.0.iter().map(|entry| parts(entry))
    }

    #[must_use]
    pub fn count_of(&self, broker_name: &str) -> Option<i32> {
        let mut entries = self.entries().flatten();
        entries.find_map(|(name, count)| (name == broker_name).then_some(count))
    }

    /// Changes a broker's entry in its place, or appends one.
    pub fn set(&mut self, broker_name: &str, count: i32) {
        let wanted = format!("{broker_name}:{count}");
        let is_own = |entry: &&mut String| parts(entry).is_some_and(|(name, _count)| name == broker_name);
        match self.0.iter_mut().find(is_own) {
            Some(entry) => *entry = wanted,
            None => self.0.push(wanted),
        }
    }

    pub fn remove(&mut self, broker_name: &str) {
        self.0
            .retain(|entry| parts(entry).is_none_or(|(name, _count)| name != broker_name));
    }

    /// The list as name servers store it. They store no empty one.
    #[must_use]
    pub fn text(&self) -> Option<String> {
        (!self.0.is_empty()).then(|| self.to_string())
    }
}

impl<'a> FromIterator<(&'a str, i32)> for QueueList {
    fn from_iter<I: IntoIterator<Item = (&'a str, i32)>>(counts: I) -> QueueList {
        let entries = counts.into_iter().map(|(name, count)| format!("{name}:{count}"));
        QueueList(entries.collect())
    }
}

impl fmt::Display for QueueList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(";"))
    }
}

fn parts(entry: &str) -> Option<(&str, i32)> {
    let (name, count) = entry.rsplit_once(':')?;
    Some((name.trim(), count.trim().parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_keeps_the_order_and_the_entries_that_do_not_parse() {
        let mut list = QueueList::parse("c:1; b : 2;oops;a:3;");
        assert_eq!((list.count_of("b"), list.count_of("oops")), (Some(2), None));
        list.set("b", 4);
        list.set("d", 5);
        list.remove("c");
        assert_eq!(list.to_string(), "b:4;oops;a:3;d:5");
        assert_eq!(QueueList::parse(";").text(), None);
    }
}
