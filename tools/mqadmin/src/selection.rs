//! The options that narrow a list of topics or groups, before any request is made for each of them.

use clap::Args;
use std::io::{self, Write};

#[derive(Debug, Args)]
pub(super) struct Selection {
    /// Only names that contain this text, in any case
    #[arg(long, value_name = "TEXT")]
    filter: Option<String>,
    /// List at most N names, and report the number of omitted ones on standard error
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
}

impl Selection {
    /// Returns the selected names.
    pub(super) fn apply(&self, names: impl IntoIterator<Item = String>) -> io::Result<Vec<String>> {
        let accepts = name_filter(self.filter.as_deref().unwrap_or_default());
        let mut matching = names.into_iter().filter(|name| accepts(name)).fuse();
        let selected = matching.by_ref().take(self.limit.unwrap_or(usize::MAX)).collect();
        if let omitted @ 1.. = matching.count() {
            writeln!(
                io::stderr(),
                "{omitted} more not listed; raise --limit or narrow --filter"
            )?;
        }
        Ok(selected)
    }
}

/// Returns a test for names that contain `text`, in any case.
pub(super) fn name_filter(text: &str) -> impl Fn(&str) -> bool + use<> {
    let text = text.trim().to_lowercase();
    move |name| text.is_empty() || name.to_lowercase().contains(&text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_filter_applies_before_the_limit() {
        let selection = Selection {
            filter: Some("ORDER".to_owned()),
            limit: Some(2),
        };
        let names = ["audit", "Orders", "payroll", "reorders"].map(str::to_owned);
        assert_eq!(selection.apply(names).unwrap(), ["Orders", "reorders"]);
    }
}
