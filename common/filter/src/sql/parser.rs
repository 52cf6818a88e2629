//! Parses tokens into an expression. The grammar and type checks are those of Apache's `SelectorParser`.

use super::SqlError;
use super::evaluate::{Anchor, Expression, In, Order, Search};
use super::lexer::{Lexer, Token, Word};
use super::values::double;

/// Maximum nesting of parentheses, NOT and signs, and maximum depth of the expression tree.
pub const DEPTH_MAX: usize = 100;

/// Maximum depth of the operand that BETWEEN tests. The operand is duplicated, so each nested BETWEEN would double the
/// expression's size.
const BETWEEN_DEPTH_MAX: usize = 8;
/// Maximum length of an expression in bytes. Limited because it is evaluated for every message.
pub const EXPRESSION_MAX: usize = 64 * 1024;

/// A subexpression.
struct Part {
    expression: Expression,
    /// Byte offset at which the subexpression starts.
    at: usize,
    depth: usize,
}

struct Parser<'a> {
    lexer: Lexer<'a>,
    /// The lookahead token and its byte offset.
    next: (usize, Token<'a>),
    /// Current nesting of parentheses and unary operators.
    open: usize,
}

pub(super) fn parse(text: &str) -> Result<Expression, SqlError> {
    if text.len() > EXPRESSION_MAX {
        let what = format!(
            "expression of {} bytes is too long; the limit is {EXPRESSION_MAX}",
            text.len()
        );
        return Err(SqlError { at: 1, what });
    }
    let mut lexer = Lexer::new(text);
    let next = lexer.next()?;
    let mut parser = Parser { lexer, next, open: 0 };
    let whole = parser.any()?;
    if parser.next.1 != Token::End {
        return Err(parser.unexpected("AND, OR or end of input"));
    }
    Ok(parser.condition(whole)?.expression)
}

impl<'a> Parser<'a> {
    fn advance(&mut self) -> Result<(usize, Token<'a>), SqlError> {
        let next = self.lexer.next()?;
        Ok(std::mem::replace(&mut self.next, next))
    }

    /// Consumes the next token if it equals `token`.
    fn take(&mut self, token: &Token<'_>) -> Result<bool, SqlError> {
        let is_it = self.next.1 == *token;
        if is_it {
            self.advance()?;
        }
        Ok(is_it)
    }

    fn take_word(&mut self, word: Word) -> Result<bool, SqlError> {
        self.take(&Token::Word(word))
    }

    fn expect(&mut self, token: &Token<'_>) -> Result<(), SqlError> {
        if self.take(token)? {
            Ok(())
        } else {
            Err(self.unexpected(&token.to_string()))
        }
    }

    fn unexpected(&self, wanted: &str) -> SqlError {
        let (at, found) = &self.next;
        self.lexer.error(*at, format!("found {found}, expected {wanted}"))
    }

    fn error(&self, at: usize, what: impl Into<String>) -> SqlError {
        self.lexer.error(at, what)
    }

    /// Creates a node whose deepest child has the given `depth`.
    fn part(&self, at: usize, depth: usize, expression: Expression) -> Result<Part, SqlError> {
        if depth >= DEPTH_MAX {
            return Err(self.too_deep(at));
        }
        Ok(Part {
            expression,
            at,
            depth: depth + 1,
        })
    }

    fn too_deep(&self, at: usize) -> SqlError {
        self.error(at, format!("nested more than {DEPTH_MAX} levels deep"))
    }

    fn any(&mut self) -> Result<Part, SqlError> {
        self.joined(Word::Or, Parser::all, Expression::Any)
    }

    fn all(&mut self) -> Result<Part, SqlError> {
        self.joined(Word::And, Parser::equality, Expression::All)
    }

    /// Parses conditions joined by AND or OR.
    fn joined(
        &mut self,
        word: Word,
        part: fn(&mut Self) -> Result<Part, SqlError>,
        join: fn(Vec<Expression>) -> Expression,
    ) -> Result<Part, SqlError> {
        let first = part(self)?;
        if self.next.1 != Token::Word(word) {
            return Ok(first);
        }
        let first = self.condition(first)?;
        let (at, mut depth, mut parts) = (first.at, first.depth, vec![first.expression]);
        while self.take_word(word)? {
            let next = part(self)?;
            let next = self.condition(next)?;
            depth = depth.max(next.depth);
            parts.push(next.expression);
        }
        self.part(at, depth, join(parts))
    }

    /// Checks that a subexpression is a condition. A bare property is accepted, although it is never true.
    fn condition(&self, part: Part) -> Result<Part, SqlError> {
        if part.expression.is_boolean() {
            return Ok(part);
        }
        if let Expression::Property(_) = part.expression {
            return self.part(part.at, part.depth, Expression::Condition(Box::new(part.expression)));
        }
        Err(self.error(part.at, "found a value, expected a condition such as a = 1"))
    }

    fn equality(&mut self) -> Result<Part, SqlError> {
        let mut left = self.comparison()?;
        loop {
            let not = if self.take(&Token::Symbol("="))? {
                false
            } else if self.take(&Token::Symbol("<>"))? {
                true
            } else if self.take_word(Word::Is)? {
                let not = self.take_word(Word::Not)?;
                self.expect(&Token::Word(Word::Null))?;
                left = self.equal(left, Expression::Null, 0, not)?;
                continue;
            } else {
                return Ok(left);
            };
            let right = self.comparison()?;
            for side in [&left, &right] {
                if matches!(side.expression, Expression::Null) {
                    return Err(self.error(side.at, "cannot compare with NULL; use IS NULL or IS NOT NULL"));
                }
            }
            if matches!(left.expression, Expression::Bool(_))
                && right.expression.is_constant()
                && !right.expression.is_boolean()
            {
                return Err(self.error(right.at, "TRUE and FALSE cannot be compared with this value"));
            }
            left = self.equal(left, right.expression, right.depth, not)?;
        }
    }

    fn equal(&self, left: Part, right: Expression, right_depth: usize, not: bool) -> Result<Part, SqlError> {
        let depth = left.depth.max(right_depth);
        let equal = self.part(left.at, depth, Expression::Equal(Box::new([left.expression, right])))?;
        self.negated(equal, not)
    }

    fn negated(&self, part: Part, not: bool) -> Result<Part, SqlError> {
        if not {
            self.part(part.at, part.depth, Expression::Not(Box::new(part.expression)))
        } else {
            Ok(part)
        }
    }

    fn comparison(&mut self) -> Result<Part, SqlError> {
        let mut left = self.unary()?;
        loop {
            let order = match self.next.1 {
                Token::Symbol(">") => Order::Greater,
                Token::Symbol(">=") => Order::GreaterOrEqual,
                Token::Symbol("<") => Order::Less,
                Token::Symbol("<=") => Order::LessOrEqual,
                Token::Word(
                    Word::Not | Word::Between | Word::In | Word::Contains | Word::StartsWith | Word::EndsWith,
                ) => {
                    left = self.test(left)?;
                    continue;
                }
                _ => return Ok(left),
            };
            self.advance()?;
            let right = self.unary()?;
            left = self.order(order, left, right)?;
        }
    }

    /// Parses `[NOT] BETWEEN`, `IN`, `CONTAINS`, `STARTSWITH` or `ENDSWITH` after a value.
    fn test(&mut self, left: Part) -> Result<Part, SqlError> {
        let not = self.take_word(Word::Not)?;
        let anchor = match self.next.1 {
            Token::Word(Word::Contains) => Anchor::Anywhere,
            Token::Word(Word::StartsWith) => Anchor::Start,
            Token::Word(Word::EndsWith) => Anchor::End,
            Token::Word(Word::Between) => return self.between(left, not),
            Token::Word(Word::In) => return self.in_list(left, not),
            _ => return Err(self.unexpected("BETWEEN, IN, CONTAINS, STARTSWITH or ENDSWITH")),
        };
        self.advance()?;
        let search = Search {
            text: self.text()?,
            of: left.expression,
            anchor,
            not,
        };
        self.part(left.at, left.depth, Expression::Search(Box::new(search)))
    }

    fn between(&mut self, value: Part, not: bool) -> Result<Part, SqlError> {
        if value.depth > BETWEEN_DEPTH_MAX {
            return Err(self.error(
                value.at,
                format!("the value before BETWEEN is nested more than {BETWEEN_DEPTH_MAX} levels deep"),
            ));
        }
        self.advance()?;
        let low = self.unary()?;
        self.expect(&Token::Word(Word::And))?;
        let high = self.unary()?;
        if !not && low.expression.is_greater_than(&high.expression) {
            return Err(self.error(low.at, "the lower bound is greater than the upper bound"));
        }
        let (at, again) = (
            value.at,
            Part {
                expression: value.expression.clone(),
                ..value
            },
        );
        let (below, above, join): (_, _, fn(_) -> _) = if not {
            (Order::Less, Order::Greater, Expression::Any)
        } else {
            (Order::GreaterOrEqual, Order::LessOrEqual, Expression::All)
        };
        let below = self.order(below, value, low)?;
        let above = self.order(above, again, high)?;
        let depth = below.depth.max(above.depth);
        self.part(at, depth, join(vec![below.expression, above.expression]))
    }

    fn order(&self, order: Order, left: Part, right: Part) -> Result<Part, SqlError> {
        for side in [&left, &right] {
            let expression = &side.expression;
            if expression.is_boolean() || matches!(expression, Expression::Text(_)) {
                return Err(self.error(side.at, "only numbers and properties can be ordered"));
            }
        }
        let sides = Box::new([left.expression, right.expression]);
        self.part(left.at, left.depth.max(right.depth), Expression::Order(order, sides))
    }

    fn in_list(&mut self, left: Part, not: bool) -> Result<Part, SqlError> {
        self.advance()?;
        let Expression::Property(property) = left.expression else {
            return Err(self.error(left.at, "IN must follow a property name"));
        };
        self.expect(&Token::Symbol("("))?;
        let mut texts = vec![self.text()?];
        while self.take(&Token::Symbol(","))? {
            texts.push(self.text()?);
        }
        self.expect(&Token::Symbol(")"))?;
        texts.sort_unstable();
        let texts = texts.into();
        self.part(
            left.at,
            left.depth,
            Expression::In(Box::new(In { property, texts, not })),
        )
    }

    fn text(&mut self) -> Result<Box<str>, SqlError> {
        let Token::Text(text) = self.next.1 else {
            return Err(self.unexpected("a string such as 'paid'"));
        };
        self.advance()?;
        Ok(text.replace("''", "'").into())
    }

    fn unary(&mut self) -> Result<Part, SqlError> {
        let (at, is_not) = (self.next.0, self.next.1 == Token::Word(Word::Not));
        let is_minus = self.next.1 == Token::Symbol("-");
        if !is_not && !is_minus && self.next.1 != Token::Symbol("+") {
            return self.primary();
        }
        self.advance()?;
        let of = self.nested(at, Parser::unary)?;
        if is_not {
            let of = self.condition(of)?;
            self.negated(Part { at, ..of }, true)
        } else if is_minus {
            self.part(at, of.depth, Expression::Negate(Box::new(of.expression)))
        } else {
            Ok(Part { at, ..of })
        }
    }

    fn nested(&mut self, at: usize, inner: fn(&mut Self) -> Result<Part, SqlError>) -> Result<Part, SqlError> {
        if self.open == DEPTH_MAX {
            return Err(self.too_deep(at));
        }
        self.open += 1;
        let part = inner(self)?;
        self.open -= 1;
        Ok(part)
    }

    fn primary(&mut self) -> Result<Part, SqlError> {
        let at = self.next.0;
        let expression = match self.next.1 {
            Token::Symbol("(") => {
                self.advance()?;
                let inner = self.nested(at, Parser::any)?;
                self.expect(&Token::Symbol(")"))?;
                return Ok(Part { at, ..inner });
            }
            Token::Text(_) => Expression::Text(self.text()?),
            Token::Name(name) => Expression::Property(name.into()),
            Token::Word(Word::True) => Expression::Bool(true),
            Token::Word(Word::False) => Expression::Bool(false),
            Token::Word(Word::Null) => Expression::Null,
            Token::Integer(digits) => self.integer(at, digits)?,
            Token::Decimal(text) => match double(text) {
                Ok(number) if number.is_finite() => Expression::Double(number),
                _ => return Err(self.error(at, format!("{} is out of range for a number", self.next.1))),
            },
            _ => return Err(self.unexpected("a property, a string, a number or (")),
        };
        if !matches!(expression, Expression::Text(_)) {
            self.advance()?;
        }
        self.part(at, 0, expression)
    }

    fn integer(&self, at: usize, digits: &str) -> Result<Expression, SqlError> {
        if digits.len() > 1 && digits.starts_with('0') {
            return Err(self.error(at, "a number must not have a leading 0"));
        }
        let number: i64 = digits
            .parse()
            .map_err(|_error| self.error(at, format!("{} does not fit into 64 bits", self.next.1)))?;
        Ok(i32::try_from(number).map_or(Expression::Long(number), Expression::Int))
    }
}

impl Expression {
    /// Whether the expression evaluates to true, false or null (Apache's `BooleanExpression`).
    fn is_boolean(&self) -> bool {
        !matches!(
            self,
            Expression::Int(_)
                | Expression::Long(_)
                | Expression::Double(_)
                | Expression::Text(_)
                | Expression::Property(_)
                | Expression::Negate(_)
        )
    }

    fn is_constant(&self) -> bool {
        matches!(
            self,
            Expression::Null
                | Expression::Bool(_)
                | Expression::Int(_)
                | Expression::Long(_)
                | Expression::Double(_)
                | Expression::Text(_)
        )
    }

    /// Whether `self` and `other` are comparable constants and `self` is greater.
    fn is_greater_than(&self, other: &Expression) -> bool {
        if !self.is_constant() || !other.is_constant() {
            return false;
        }
        let (Ok(own), Ok(other)) = (self.evaluate(&|_name| None), other.evaluate(&|_name| None)) else {
            return false;
        };
        own.compare(other).is_ok_and(std::cmp::Ordering::is_gt)
    }
}
