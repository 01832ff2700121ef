//! The lexer for filters.

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Token {
    /// A field name or a keyword.
    Word(String),
    /// An integer. `None` if it does not fit into an `i64`.
    Number(Option<i64>),
    /// A string, without its quotes.
    Quoted(String),
    /// An operator such as `==`, `<` or `=*`.
    Operator(&'static str),
    /// `(`
    Open,
    /// `)`
    Close,
    /// A regular expression. Only [`Lexer::read_pattern`] returns this token.
    Pattern { text: String, flags: String },
    /// An incomplete number, string or pattern, with a description of what was expected.
    Incomplete(&'static str),
    /// A character that cannot start a token.
    Unknown,
    /// The end of the input.
    End,
}

/// Splits a filter into tokens. Positions are counted in characters.
#[derive(Clone, Debug)]
pub(super) struct Lexer<'a> {
    rest: &'a str,
    at: usize,
}

/// All operators. Longer ones come first, so that the longest match wins.
const OPERATORS: [&str; 11] = ["==", "=~", "=*", "!=", "!~", "!*", "<=", ">=", "=", "<", ">"];

/// The characters that can delimit a regular expression.
const DELIMITERS: [char; 4] = ['/', '#', '^', '|'];

impl<'a> Lexer<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self { rest: text, at: 0 }
    }

    /// Skips whitespace and returns the position of the next token.
    pub(super) fn skip_to_token(&mut self) -> usize {
        let blank = |c: char| matches!(c, ' ' | '\t' | '\n' | '\r');
        let n_blanks = self.rest.chars().take_while(|&c| blank(c)).count();
        // Each whitespace character is one byte long.
        self.advance(n_blanks, n_blanks);
        self.at
    }

    /// Consumes and returns the next token.
    pub(super) fn next(&mut self) -> Token {
        self.skip_to_token();
        let Some(first) = self.rest.chars().next() else { return Token::End };
        if let Some(operator) = OPERATORS.into_iter().find(|op| self.rest.starts_with(op)) {
            self.advance(operator.len(), operator.len());
            return Token::Operator(operator);
        }
        match first {
            '(' => self.read_single_char(Token::Open),
            ')' => self.read_single_char(Token::Close),
            '"' | '\'' => self.read_quoted(first),
            '0'..='9' | '+' | '-' => self.read_number(),
            c if c.is_ascii_alphabetic() => self.read_word(),
            _ => Token::Unknown,
        }
    }

    /// Consumes the next token as a regular expression.
    pub(super) fn read_pattern(&mut self) -> Token {
        self.skip_to_token();
        let rest = self.rest.strip_prefix('m').unwrap_or(self.rest);
        let mut chars = rest.chars();
        let Some(delimiter) = chars.next().filter(|c| DELIMITERS.contains(c)) else {
            return Token::Incomplete("a regular expression delimited by one of / # ^ |");
        };
        let mut text = String::new();
        loop {
            match chars.next() {
                None | Some('\n' | '\r') => {
                    return Token::Incomplete("a regular expression with a closing delimiter");
                }
                Some(c) if c == delimiter => break,
                Some('\\') => match chars.next() {
                    None => {
                        return Token::Incomplete("a regular expression with a closing delimiter");
                    }
                    Some(c) => text.push(unescape(c)),
                },
                Some(c) => text.push(c),
            }
        }
        let after = chars.as_str().trim_start_matches([' ', '\t', '\n', '\r']);
        let n_flags = after.bytes().take_while(u8::is_ascii_alphabetic).count();
        let flags = &after[..n_flags];
        // `and` and `or` after the pattern are keywords, not flags.
        let (flags, remaining) = match flags {
            "and" | "or" => ("", chars.as_str()),
            flags => (flags, &after[n_flags..]),
        };
        let flags = flags.to_owned();
        let used = &self.rest[..self.rest.len() - remaining.len()];
        self.advance(used.len(), used.chars().count());
        Token::Pattern { text, flags }
    }

    /// The input that has not been consumed.
    pub(super) fn rest(&self) -> &'a str {
        self.rest
    }

    fn advance(&mut self, n_bytes: usize, n_chars: usize) {
        self.rest = &self.rest[n_bytes..];
        self.at += n_chars;
    }

    fn read_single_char(&mut self, token: Token) -> Token {
        self.advance(1, 1);
        token
    }

    fn read_word(&mut self) -> Token {
        let is_part = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '/' | '.');
        let len = self.rest.chars().take_while(|&c| is_part(c)).count();
        let word = self.rest[..len].to_owned();
        self.advance(len, len);
        Token::Word(word)
    }

    fn read_number(&mut self) -> Token {
        let sign = usize::from(self.rest.starts_with(['+', '-']));
        let len = self.rest[sign..].bytes().take_while(u8::is_ascii_digit).count();
        if len == 0 {
            return Token::Incomplete("digits after a sign");
        }
        let number = self.rest[..sign + len].parse().ok();
        self.advance(sign + len, sign + len);
        Token::Number(number)
    }

    /// Reads a string. A doubled quote or a quote after a backslash does not end the string, and
    /// both are kept verbatim.
    fn read_quoted(&mut self, quote: char) -> Token {
        let mut chars = self.rest.chars();
        chars.next();
        let mut text = String::new();
        loop {
            match chars.next() {
                None | Some('\n' | '\r') => {
                    return Token::Incomplete("a quoted text with a closing quote");
                }
                Some(c) if c == quote => {
                    if !chars.as_str().starts_with(quote) {
                        break;
                    }
                    chars.next();
                    text.extend([quote, quote]);
                }
                Some('\\') => match chars.next() {
                    None => return Token::Incomplete("a quoted text with a closing quote"),
                    Some(c) => text.extend(['\\', c]),
                },
                Some(c) => text.push(c),
            }
        }
        let used = &self.rest[..self.rest.len() - chars.as_str().len()];
        self.advance(used.len(), used.chars().count());
        Token::Quoted(text)
    }
}

/// Resolves a backslash escape. Only `\t`, `\n`, `\f` and `\r` are special.
fn unescape(c: char) -> char {
    match c {
        't' => '\t',
        'n' => '\n',
        'f' => '\u{c}',
        'r' => '\r',
        c => c,
    }
}
