//! The expression tree and its evaluation. Null, the value of a missing property, is neither true nor false.

use super::values::Value;
use std::cmp::Ordering;

pub use super::values::Incomparable;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Expression {
    Null,
    Bool(bool),
    Int(i32),
    Long(i64),
    Double(f64),
    Text(Box<str>),
    Property(Box<str>),
    Negate(Box<Expression>),
    /// A value used as a condition. Only a boolean can be true, and properties are always strings.
    Condition(Box<Expression>),
    Not(Box<Expression>),
    All(Vec<Expression>),
    Any(Vec<Expression>),
    Equal(Box<[Expression; 2]>),
    Order(Order, Box<[Expression; 2]>),
    Search(Box<Search>),
    In(Box<In>),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Order {
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Anchor {
    Anywhere,
    Start,
    End,
}

/// `[NOT] CONTAINS`, `STARTSWITH`, `ENDSWITH`.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Search {
    pub(super) of: Expression,
    pub(super) anchor: Anchor,
    pub(super) text: Box<str>,
    pub(super) not: bool,
}

/// `[NOT] IN (...)`.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct In {
    pub(super) property: Box<str>,
    /// The listed strings, in ascending order.
    pub(super) texts: Box<[Box<str>]>,
    pub(super) not: bool,
}

impl Order {
    fn matches(self, order: Ordering) -> bool {
        match self {
            Order::Less => order.is_lt(),
            Order::LessOrEqual => order.is_le(),
            Order::Greater => order.is_gt(),
            Order::GreaterOrEqual => order.is_ge(),
        }
    }
}

impl Search {
    /// Whether the value passes the test. For a null or non-string value, both the test and its negation are false. The
    /// caller treats an empty pattern the same way for every value.
    fn matches(&self, value: Value<'_>) -> bool {
        let Value::Text(value) = value else { return false };
        let found = match self.anchor {
            Anchor::Anywhere => value.contains(&*self.text),
            Anchor::Start => value.starts_with(&*self.text),
            Anchor::End => value.ends_with(&*self.text),
        };
        found != self.not
    }
}

impl In {
    fn matches(&self, value: &str) -> bool {
        self.texts.binary_search_by(|text| (**text).cmp(value)).is_ok() != self.not
    }
}

impl Expression {
    pub(super) fn evaluate<'a, F>(&'a self, property: &F) -> Result<Value<'a>, Incomparable>
    where
        F: Fn(&str) -> Option<&'a str>,
    {
        Ok(match self {
            Expression::Null => Value::Null,
            Expression::Bool(truth) => Value::Bool(*truth),
            Expression::Int(number) => Value::Int(*number),
            Expression::Long(number) => Value::Long(*number),
            Expression::Double(number) => Value::Double(*number),
            Expression::Text(text) => Value::Text(text),
            Expression::Property(name) => property(name).map_or(Value::Null, Value::Text),
            Expression::Negate(of) => match of.evaluate(property)? {
                Value::Int(number) => Value::Int(number.wrapping_neg()),
                Value::Long(number) => Value::Long(number.wrapping_neg()),
                Value::Double(number) => Value::Double(-number),
                Value::Null | Value::Bool(_) | Value::Text(_) => Value::Null,
            },
            Expression::Condition(of) => match of.evaluate(property)? {
                Value::Null => Value::Null,
                value => Value::Bool(matches!(value, Value::Bool(true))),
            },
            Expression::Not(of) => match of.evaluate(property)? {
                Value::Bool(truth) => Value::Bool(!truth),
                _ => Value::Null,
            },
            Expression::All(parts) => short_circuit(parts, property, false)?,
            Expression::Any(parts) => short_circuit(parts, property, true)?,
            Expression::Equal(sides) => equal(sides, property)?,
            Expression::Order(order, sides) => ordered(*order, sides, property)?,
            Expression::Search(search) if search.text.is_empty() => Value::Bool(false),
            Expression::Search(search) => Value::Bool(search.matches(search.of.evaluate(property)?)),
            Expression::In(list) => {
                property(&list.property).map_or(Value::Null, |value| Value::Bool(list.matches(value)))
            }
        })
    }
}

/// Evaluates AND (`end` is false) or OR (`end` is true). Stops at the first operand equal to `end`. Otherwise the
/// result is null if any operand is null.
fn short_circuit<'a, F>(parts: &'a [Expression], property: &F, end: bool) -> Result<Value<'a>, Incomparable>
where
    F: Fn(&str) -> Option<&'a str>,
{
    let mut result = Value::Bool(!end);
    for part in parts {
        match part.evaluate(property)? {
            Value::Bool(truth) if truth == end => return Ok(Value::Bool(end)),
            Value::Bool(_) => {}
            _ => result = Value::Null,
        }
    }
    Ok(result)
}

/// Evaluates `=` and `IS NULL`. As in Apache, a missing property yields null as the left operand and false as the right
/// operand.
fn equal<'a, F>([left, right]: &'a [Expression; 2], property: &F) -> Result<Value<'a>, Incomparable>
where
    F: Fn(&str) -> Option<&'a str>,
{
    Ok(match (left.evaluate(property)?, right.evaluate(property)?) {
        (Value::Null, Value::Null) => Value::Bool(true),
        (Value::Null, _) => Value::Null,
        (_, Value::Null) => Value::Bool(false),
        (left, right) => Value::Bool(left.compare(right)?.is_eq()),
    })
}

/// Ordering comparison. Two strings are compared as numbers.
fn ordered<'a, F>(order: Order, [left, right]: &'a [Expression; 2], property: &F) -> Result<Value<'a>, Incomparable>
where
    F: Fn(&str) -> Option<&'a str>,
{
    let found = match (left.evaluate(property)?, right.evaluate(property)?) {
        (Value::Null, _) | (_, Value::Null) => return Ok(Value::Null),
        (Value::Text(left), Value::Text(right)) => {
            let (left, right) = (super::values::double(left)?, super::values::double(right)?);
            Value::Double(left).compare(Value::Double(right))?
        }
        (left, right) => left.compare(right)?,
    };
    Ok(Value::Bool(order.matches(found)))
}
