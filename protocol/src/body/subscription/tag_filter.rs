//! The tag filter of release 0.1.0, which the crate `filter` has replaced.
#![expect(deprecated, reason = "this module implements and tests the deprecated items")]

use super::{ALL, SubscriptionData, SubscriptionError, is_tag_type, tags};
use crate::model::java_hash;

/// Selects messages by the tag hash in their consume queue entries.
#[derive(Debug, Clone, PartialEq, Eq)]
#[deprecated = "use `Tags` of the crate `filter`"]
pub enum TagFilter {
    /// Every message.
    All,
    /// The messages with one of these hashes, which are in ascending order.
    Hashes(Vec<i32>),
}

impl TagFilter {
    /// Parses a tag expression.
    ///
    /// # Errors
    /// The expression contains no tag.
    pub fn of_expression(expression: &str) -> Result<Self, SubscriptionError> {
        Ok(SubscriptionData::of_tags("", expression)?.tag_filter())
    }

    /// Whether a message with this tag hash passes. Only the low 32 bits count, as in Java.
    #[must_use]
    pub fn passes(&self, tag_hash: i64) -> bool {
        let [_, _, _, _, low @ ..] = tag_hash.to_be_bytes();
        match self {
            Self::All => true,
            Self::Hashes(hashes) => hashes.binary_search(&i32::from_be_bytes(low)).is_ok(),
        }
    }
}

impl SubscriptionData {
    /// The filter for this subscription's tags. With an SQL expression, every message passes.
    #[must_use]
    #[deprecated = "use `Tags` of the crate `filter`"]
    pub fn tag_filter(&self) -> TagFilter {
        let expression = self.sub_string.trim();
        if self.class_filter_mode || expression == ALL || !is_tag_type(&self.expression_type) {
            return TagFilter::All;
        }
        // Some clients hash their tags with the surrounding whitespace, so the expression counts too.
        let mut hashes = self.code_set.clone();
        hashes.extend(tags(expression).into_iter().flatten().map(java_hash));
        TagFilter::Hashes(hashes.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::body::subscription::SQL92;
    use crate::model::tag_hash;

    #[test]
    fn an_expression_passes_only_its_tags() {
        let filter = TagFilter::of_expression(" TagB||TagA || ||polygenelubricants").unwrap();
        let tags = [
            Some("TagA"),
            Some("TagB"),
            Some("polygenelubricants"),
            Some("TagC"),
            None,
        ];
        assert_eq!(
            tags.map(|tag| filter.passes(tag_hash(tag))),
            [true, true, true, false, false]
        );
        for expression in ["", "*", " * "] {
            assert!(TagFilter::of_expression(expression).unwrap().passes(7));
        }
        assert!(TagFilter::of_expression("||").is_err());
    }

    #[test]
    fn a_subscription_passes_its_hashes_and_its_tags_unless_it_has_sql() {
        let mut data = SubscriptionData::of_tags("T", "a").unwrap();
        data.code_set = [7].into();
        assert_eq!(data.tag_filter(), TagFilter::Hashes(vec![7, 97]));
        data.expression_type = SQL92.to_owned();
        assert_eq!(data.tag_filter(), TagFilter::All);
    }
}
