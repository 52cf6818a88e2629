//! SQL92 filters: the expression language of Apache's `SelectorParser`, with the same results.
//!
//! Precedence, lowest first: `OR`; `AND`; `=`, `<>`, `IS [NOT] NULL`; `<`, `<=`, `>`, `>=`,
//! `[NOT] BETWEEN x AND y`, `[NOT] IN (...)`, `[NOT] CONTAINS | STARTSWITH | ENDSWITH 'text'`; `NOT`, `+`, `-`.
//! Operators of equal precedence are left-associative.
//!
//! Deliberate differences from Apache: trailing input after a complete expression is an error (Apache ignores it, so
//! `a = 1 b = 2` matches every message with a = 1), a comment may end the expression, and `0.0` is a valid number.

mod evaluate;
mod lexer;
mod parser;
mod values;

pub use evaluate::Incomparable;
pub use parser::{DEPTH_MAX, EXPRESSION_MAX};

use evaluate::Expression;
use values::Value;

/// A syntax or type error in an expression.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("SQL92 expression, character {at}: {what}")]
pub struct SqlError {
    /// Character position, starting at 1.
    pub at: usize,
    /// The problem and how to fix it.
    pub what: String,
}

/// A parsed expression.
#[derive(Clone, Debug)]
pub struct Sql {
    expression: Expression,
    pub(crate) text: Box<str>,
}

/// The spelling does not count.
impl PartialEq for Sql {
    fn eq(&self, other: &Sql) -> bool {
        self.expression == other.expression
    }
}

impl Sql {
    /// Parses an expression.
    ///
    /// # Errors
    /// The first error in the expression.
    pub fn parse(text: &str) -> Result<Sql, SqlError> {
        let (expression, text) = (parser::parse(text)?, text.into());
        Ok(Sql { expression, text })
    }

    /// Whether a message with these properties matches. Does not allocate.
    pub fn matches<'a>(&'a self, property: impl Fn(&str) -> Option<&'a str>) -> bool {
        matches!(self.evaluate(property), Ok(Some(true)))
    }

    /// Evaluates the expression. Returns `None` if the result is unknown because a property is missing.
    ///
    /// # Errors
    /// A non-numeric property is compared with a number. Such a message never matches, regardless of the rest of the
    /// expression.
    pub fn evaluate<'a>(&'a self, property: impl Fn(&str) -> Option<&'a str>) -> Result<Option<bool>, Incomparable> {
        match self.expression.evaluate(&property)? {
            Value::Bool(truth) => Ok(Some(truth)),
            _ => Ok(None),
        }
    }
}

#[cfg(test)]
mod tests;
