//! A recursive-descent parser for filters, with one function per grammar rule.

use gantry_model::query::{Comparison, FILTER_DEPTH_MAX, Filter, FilterValue, Pattern};

use super::FILTER_INPUT_BYTES_MAX;
use super::error::FilterError;
use super::lexer::{Lexer, Token};

/// Maximum length of a token quoted in an error message. A lower limit would hide which token is
/// meant; a higher one would bury the message.
const TOKEN_CHARS_MAX: usize = 40;

/// Parses a filter.
///
/// # Errors
/// If `text` has a syntax error or exceeds a size or nesting limit.
pub fn parse_filter(text: &str) -> Result<Filter, FilterError> {
    let error_at = |at, expected: String| {
        let text = text.chars().take(FILTER_INPUT_BYTES_MAX).collect();
        FilterError { text, at, expected }
    };
    if text.len() > FILTER_INPUT_BYTES_MAX {
        let expected = format!("a text of at most {FILTER_INPUT_BYTES_MAX} bytes");
        return Err(error_at(0, expected));
    }
    let mut parser = Parser { lexer: Lexer::new(text), depth: 0 };
    let parsed = parser.parse_expression().and_then(|filter| {
        parser.expect_end()?;
        filter
            .check_limits()
            .map_err(|limit| SyntaxError { at: 0, expected: limit.to_string() })?;
        Ok(filter)
    });
    parsed.map_err(|SyntaxError { at, expected }| error_at(at, expected))
}

/// A syntax error: the position in characters, and what was expected there.
struct SyntaxError {
    at: usize,
    expected: String,
}

struct Parser<'a> {
    lexer: Lexer<'a>,
    depth: usize,
}

impl Parser<'_> {
    fn parse_expression(&mut self) -> Result<Filter, SyntaxError> {
        self.parse_operand_list("or", Filter::Any, |parser| {
            parser.parse_operand_list("and", Filter::All, Self::parse_negated)
        })
    }

    /// Parses operands separated by the keyword `word`. A single operand is returned unwrapped.
    fn parse_operand_list(
        &mut self,
        word: &str,
        join: fn(Vec<Filter>) -> Filter,
        part: fn(&mut Self) -> Result<Filter, SyntaxError>,
    ) -> Result<Filter, SyntaxError> {
        let first = part(self)?;
        let mut parts = vec![first];
        while self.eat_keyword(word) {
            parts.push(part(self)?);
        }
        match parts.len() {
            1 => Ok(parts.remove(0)),
            _ => Ok(join(parts)),
        }
    }

    fn parse_negated(&mut self) -> Result<Filter, SyntaxError> {
        let at = self.lexer.skip_to_token();
        if self.depth == FILTER_DEPTH_MAX {
            let expected = format!("at most {FILTER_DEPTH_MAX} levels of parentheses and 'not'");
            return Err(SyntaxError { at, expected });
        }
        self.depth += 1;
        let negated = if self.eat_keyword("not") {
            self.parse_negated().map(|filter| Filter::Not(Box::new(filter)))
        } else if self.peek() == Token::Open {
            self.lexer.next();
            self.parse_expression().and_then(|filter| self.expect_close().map(|()| filter))
        } else {
            self.parse_condition()
        };
        self.depth -= 1;
        negated
    }

    fn parse_condition(&mut self) -> Result<Filter, SyntaxError> {
        match self.peek() {
            Token::Word(word) if !is_keyword(&word) => {
                self.lexer.next();
                self.parse_field_condition(word)
            }
            Token::Number(_) | Token::Quoted(_) => {
                let value = self.parse_value()?;
                self.parse_membership(value)
            }
            Token::Incomplete(expected) => Err(self.unexpected_token_error(expected)),
            Token::Unknown => Err(self.unexpected_token_error("a field, a value or a parenthesis")),
            _ => Err(self.unexpected_token_error("a field, a value, 'not' or '('")),
        }
    }

    /// Parses the optional operator and operand after a field name.
    fn parse_field_condition(&mut self, field: String) -> Result<Filter, SyntaxError> {
        let Token::Operator(operator) = self.peek() else {
            return Ok(Filter::IsTrue { field });
        };
        self.lexer.next();
        let not = |filter| Filter::Not(Box::new(filter));
        match operator {
            "=~" => self.parse_pattern(field),
            "!~" => self.parse_pattern(field).map(not),
            "=*" => self.parse_glob(field),
            "!*" => self.parse_glob(field).map(not),
            operator => {
                let comparison = Comparison::from_operator(operator)
                    .expect("every other operator of the lexer is a comparison");
                Ok(Filter::Compare { field, comparison, value: self.parse_value()? })
            }
        }
    }

    /// Parses the `in FIELD` or `not in FIELD` after a leading value.
    fn parse_membership(&mut self, value: FilterValue) -> Result<Filter, SyntaxError> {
        let negated = self.eat_keyword("not");
        if !self.eat_keyword("in") {
            return Err(self.unexpected_token_error(if negated {
                "'in'"
            } else {
                "'in' or 'not in'"
            }));
        }
        let field = match self.peek() {
            Token::Word(field) if !is_keyword(&field) => field,
            _ => return Err(self.unexpected_token_error("a field")),
        };
        self.lexer.next();
        let contains = Filter::Contains { field, value };
        Ok(if negated { Filter::Not(Box::new(contains)) } else { contains })
    }

    fn parse_value(&mut self) -> Result<FilterValue, SyntaxError> {
        match self.peek() {
            Token::Number(Some(number)) => {
                self.lexer.next();
                Ok(FilterValue::Number(number))
            }
            Token::Quoted(text) => {
                self.lexer.next();
                Ok(FilterValue::Text(text))
            }
            Token::Number(None) => {
                Err(self.unexpected_token_error("a number of at most 18 digits"))
            }
            Token::Incomplete(expected) => Err(self.unexpected_token_error(expected)),
            _ => Err(self.unexpected_token_error("a number or a quoted text")),
        }
    }

    fn parse_pattern(&mut self, field: String) -> Result<Filter, SyntaxError> {
        let at = self.lexer.skip_to_token();
        let (text, flags) = match self.lexer.read_pattern() {
            Token::Pattern { text, flags } => (text, flags),
            Token::Incomplete(expected) => return Err(self.unexpected_token_error(expected)),
            _ => return Err(self.unexpected_token_error("a regular expression")),
        };
        let text = match flags.as_str() {
            "" => text,
            flags => format!("(?{}){text}", normalize_flags(flags, at)?),
        };
        let pattern = Pattern::new(&text).map_err(|error| SyntaxError {
            at,
            expected: format!("Invalid regular expression ({error})"),
        })?;
        Ok(Filter::Matches { field, pattern })
    }

    fn parse_glob(&mut self, field: String) -> Result<Filter, SyntaxError> {
        let at = self.lexer.skip_to_token();
        match self.lexer.next() {
            Token::Quoted(glob) => {
                let invalid =
                    |error| SyntaxError { at, expected: format!("Invalid pattern ({error})") };
                let pattern = Pattern::from_glob(&glob).map_err(invalid)?;
                Ok(Filter::Matches { field, pattern })
            }
            _ => Err(SyntaxError { at, expected: "Expected a quoted text".to_owned() }),
        }
    }

    fn expect_close(&mut self) -> Result<(), SyntaxError> {
        match self.peek() {
            Token::Close => {
                self.lexer.next();
                Ok(())
            }
            _ => Err(self.unexpected_token_error("'and', 'or' or ')'")),
        }
    }

    fn expect_end(&mut self) -> Result<(), SyntaxError> {
        match self.peek() {
            Token::End => Ok(()),
            _ => Err(self.unexpected_token_error("'and', 'or' or the end of text")),
        }
    }

    /// Returns the next token without consuming it.
    fn peek(&self) -> Token {
        self.lexer.clone().next()
    }

    /// Consumes the next token if it is `word`.
    fn eat_keyword(&mut self, word: &str) -> bool {
        let found = matches!(self.peek(), Token::Word(next) if next == word);
        if found {
            self.lexer.next();
        }
        found
    }

    /// Builds the error for finding the next token instead of `expected`.
    fn unexpected_token_error(&mut self, expected: &str) -> SyntaxError {
        let at = self.lexer.skip_to_token();
        let found = match self.peek() {
            Token::End => "end of text".to_owned(),
            Token::Word(word) => quote_token(&word),
            Token::Operator(operator) => quote_token(operator),
            Token::Open => quote_token("("),
            Token::Close => quote_token(")"),
            Token::Number(_) => "a number".to_owned(),
            Token::Quoted(text) => quote_token(&text),
            Token::Pattern { text, .. } => quote_token(&text),
            Token::Incomplete(_) | Token::Unknown => {
                quote_token(&self.lexer.rest().chars().take(1).collect::<String>())
            }
        };
        SyntaxError { at, expected: format!("Expected {expected}, found {found}") }
    }
}

/// Quotes a token for an error message, truncated and without control characters.
fn quote_token(text: &str) -> String {
    let blank = |c: char| if c.is_control() { ' ' } else { c };
    format!("'{}'", text.chars().take(TOKEN_CHARS_MAX).map(blank).collect::<String>())
}

/// Keywords cannot be field names.
fn is_keyword(word: &str) -> bool {
    matches!(word, "and" | "or" | "not" | "in")
}

/// Validates regular expression flags and returns them in Ganeti's order, without duplicates.
fn normalize_flags(flags: &str, at: usize) -> Result<String, SyntaxError> {
    let unknown: String = flags.chars().filter(|flag| !matches!(flag, 's' | 'i')).collect();
    if !unknown.is_empty() {
        let expected = format!("Unknown regular expression flags: '{unknown}'");
        return Err(SyntaxError { at, expected });
    }
    let has = |flag: char| if flags.contains(flag) { String::from(flag) } else { String::new() };
    Ok(has('i') + &has('s'))
}
