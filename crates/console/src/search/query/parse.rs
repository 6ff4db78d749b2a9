//! Reads a query, or a list of columns, as a person has typed it.

use std::fmt;

use super::json::{self, PUNCTUATION, PathStep, Tokens};
use super::number::Number;
use super::{Condition, Literal, Operator, Path, Query};
use crate::limits::{MAX_COLUMNS, MAX_QUERY_CHARS, MAX_QUERY_DEPTH, MAX_QUERY_TERMS};

/// An operator that begins with another one comes first.
const OPERATORS: [(&str, Operator); 8] = [
    ("==", Operator::Equal),
    ("=", Operator::Equal),
    ("!=", Operator::Unequal),
    ("<>", Operator::Unequal),
    ("<=", Operator::AtMost),
    ("<", Operator::Less),
    (">=", Operator::AtLeast),
    (">", Operator::Greater),
];

/// The quotes that open and close a text without escapes. Chats and word processors curl them.
const PLAIN_QUOTES: [(char, char); 3] = [('\'', '\''), ('“', '”'), ('‘', '’')];

/// Why a text cannot be read. It is displayed as a sentence.
#[derive(Debug)]
pub struct Mistake {
    /// What was read: `search` or `columns`.
    subject: &'static str,
    /// The place, from 1.
    character: usize,
    problem: String,
}

type Parsed<T> = Result<T, Mistake>;

#[derive(Clone, Copy)]
struct Parser<'a> {
    subject: &'static str,
    text: &'a str,
    /// The end of `text` that is not read yet.
    rest: &'a str,
    terms: usize,
}

impl Query {
    /// Reads a query. Blank text is none.
    pub fn parse(text: &str) -> Parsed<Option<Query>> {
        let mut parser = Parser::new("search", text)?;
        if parser.is_at_end() {
            return Ok(None);
        }
        let query = parser.any(0)?;
        if !parser.is_at_end() {
            return Err(
                parser.mistake("this ) has no matching (; remove it, or put the text in quotes")
            );
        }
        Ok(Some(query))
    }
}

impl Path {
    /// Reads paths between commas or spaces.
    pub fn parse_list(text: &str) -> Parsed<Vec<Path>> {
        let mut parser = Parser::new("columns", text)?;
        let mut paths = Vec::new();
        loop {
            while parser.symbol(",") {}
            if parser.is_at_end() {
                return Ok(paths);
            }
            if paths.len() == MAX_COLUMNS {
                return Err(
                    parser.mistake(format!("there are over {MAX_COLUMNS} columns; remove some"))
                );
            }
            let unknown = "a field is expected, such as city or items[0].price";
            paths.push(parser.path().ok_or_else(|| parser.mistake(unknown))?);
        }
    }
}

impl<'a> Parser<'a> {
    fn new(subject: &'static str, text: &'a str) -> Parsed<Parser<'a>> {
        let parser = Parser { subject, text, rest: text.trim_start_matches('\u{feff}'), terms: 0 };
        match text.char_indices().nth(MAX_QUERY_CHARS) {
            Some((at, _)) => Err(Parser { rest: &text[at..], ..parser }.mistake(format!(
                "the text is longer than {MAX_QUERY_CHARS} characters; shorten it"
            ))),
            None => Ok(parser),
        }
    }

    fn any(&mut self, depth: usize) -> Parsed<Query> {
        let mut queries = vec![self.all(depth)?];
        while self.or() {
            queries.push(self.all(depth)?);
        }
        Ok(Query::Any(queries))
    }

    fn all(&mut self, depth: usize) -> Parsed<Query> {
        let mut queries = vec![self.term(depth)?];
        while self.and() || !self.is_behind_terms() {
            queries.push(self.term(depth)?);
        }
        Ok(Query::All(queries))
    }

    fn term(&mut self, depth: usize) -> Parsed<Query> {
        if self.is_behind_terms() || self.sees(Parser::and) {
            return Err(self
                .mistake("a word or a condition is missing; add one, or put the text in quotes"));
        }
        let start = *self;
        if depth > MAX_QUERY_DEPTH {
            return Err(self.mistake(format!(
                "the nesting is deeper than {MAX_QUERY_DEPTH} levels; simplify it"
            )));
        }
        if self.keyword("not") {
            return Ok(Query::Not(Box::new(self.term(depth + 1)?)));
        }
        if self.symbol("(") {
            let query = self.any(depth + 1)?;
            let unclosed = || start.mistake("this ( is not closed; add a )");
            return self.symbol(")").then_some(query).ok_or_else(unclosed);
        }
        self.terms += 1;
        if self.terms > MAX_QUERY_TERMS {
            let problem =
                format!("there are over {MAX_QUERY_TERMS} words and conditions; remove some");
            return Err(self.mistake(problem));
        }
        if let Some(pasted) = self.pasted() {
            return Ok(pasted);
        }
        if let Some(condition) = self.condition()? {
            return Ok(Query::Condition(condition));
        }
        if self.sees(|ahead| ahead.sign().is_some()) {
            return Err(self.mistake(
                "a field is missing before the comparison; add one, or put the text in quotes",
            ));
        }
        let text = self.quoted()?.unwrap_or_else(|| self.word().to_owned());
        Ok(Query::Text(text.to_lowercase()))
    }

    /// Reads tokens of JSON, if a bracket or a string with punctuation comes next.
    fn pasted(&mut self) -> Option<Query> {
        let mut tokens = Tokens { rest: self.rest };
        let is_punctuation = |token: &str| token.starts_with(PUNCTUATION);
        let mut ahead = tokens.clone();
        let begins = match (ahead.next()?, ahead.next()?) {
            ("{" | "[", second) => {
                second.starts_with(['"', '{', '[']) || self.rest[1..].starts_with(' ')
            }
            (first, second) => first.starts_with('"') && second.starts_with([':', ',', '}', ']']),
        };
        let start = *self;
        let mut may_be_value = begins;
        while let Some(token) = tokens.next().filter(|_| begins) {
            let is_value = (token.starts_with('"') && json::string_length(token).is_some())
                || matches!(token, "true" | "false" | "null")
                || Number::parse(token).is_some();
            if !(is_punctuation(token) || (is_value && may_be_value)) {
                break;
            }
            may_be_value = matches!(token, "{" | "[" | "," | ":");
            self.rest = tokens.rest;
        }
        // The last member of an object has no comma.
        let typed = self.since(start).trim_end_matches(',').trim_end();
        let compact = json::compact(typed).to_lowercase();
        (!typed.is_empty()).then(|| Query::Pasted { typed: typed.to_lowercase(), compact })
    }

    /// Reads a condition, if a path and an operator come next.
    fn condition(&mut self) -> Parsed<Option<Condition>> {
        let start = *self;
        let Some((path, operator)) = self.path().and_then(|path| Some((path, self.operator()?)))
        else {
            *self = start;
            return Ok(None);
        };
        let literal = self.literal(operator)?;
        let typed = self.since(start);
        let is_word = operator == Operator::Equal && !typed.contains(char::is_whitespace);
        let as_word = is_word.then(|| typed.to_lowercase());
        Ok(Some(Condition { path, operator, literal, as_word }))
    }

    fn path(&mut self) -> Option<Path> {
        let start = *self;
        let mut steps = Vec::new();
        loop {
            if self.adjacent("[") {
                steps.push(match self.quoted().ok()? {
                    Some(name) => PathStep::Name(name),
                    None => {
                        PathStep::Index(self.until(|next| !next.is_ascii_digit()).parse().ok()?)
                    }
                });
                self.adjacent("]").then_some(())?;
            } else if steps.is_empty() || self.adjacent(".") {
                steps.push(PathStep::Name(self.name()?));
            } else {
                return Some(Path { title: self.since(start).to_owned(), steps });
            }
        }
    }

    fn name(&mut self) -> Option<String> {
        self.quoted().ok()?.or_else(|| {
            let name = self.until(|next| next.is_whitespace() || ".,[]()=<>!&|\"".contains(next));
            (!name.is_empty()).then(|| name.to_owned())
        })
    }

    fn operator(&mut self) -> Option<Operator> {
        self.sign().or_else(|| self.keyword("contains").then_some(Operator::Contains))
    }

    fn sign(&mut self) -> Option<Operator> {
        OPERATORS.iter().find(|(sign, _)| self.symbol(sign)).map(|(_, operator)| *operator)
    }

    fn literal(&mut self, operator: Operator) -> Parsed<Literal> {
        if self.is_behind_terms()
            || self.sees(|ahead| ahead.and() || ahead.symbol("(") || ahead.sign().is_some())
        {
            return Err(self.mistake("a value is missing; add a number, or a text in quotes"));
        }
        let start = *self;
        let quoted = self.quoted()?;
        let is_quoted = quoted.is_some();
        let text = quoted.unwrap_or_else(|| self.word().to_owned());
        let is_date = text
            .split_once('-')
            .is_some_and(|(year, _)| year.len() == 4 && year.parse::<u16>().is_ok());
        match operator {
            Operator::Contains => Ok(Literal::Text(text.to_lowercase())),
            _ if is_quoted || is_date => Ok(Literal::Text(text)),
            _ if Number::parse(&text).is_some() => Ok(Literal::Number(text)),
            Operator::Equal | Operator::Unequal if text.eq_ignore_ascii_case("null") => {
                Ok(Literal::Null)
            }
            Operator::Equal | Operator::Unequal => Ok(Literal::Text(text)),
            // `amount > 1,000` must not quietly compare characters.
            _ => {
                Err(start
                    .mistake("this is not a number; write one like 1000.5, or a text in quotes"))
            }
        }
    }

    /// Reads a text in quotes, if one comes next. Double quotes have the escapes of JSON.
    fn quoted(&mut self) -> Parsed<Option<String>> {
        let start = *self;
        let unclosed = || start.mistake("this quote is not closed; add the closing quote");
        if self.rest.starts_with('"') {
            let (string, rest) =
                self.rest.split_at(json::string_length(self.rest).ok_or_else(unclosed)?);
            self.rest = rest;
            return Ok(Some(json::unquote(string).into_owned()));
        }
        for (opening, closing) in PLAIN_QUOTES {
            if let Some(inside) = self.rest.strip_prefix(opening) {
                let (text, rest) = inside.split_once(closing).ok_or_else(unclosed)?;
                self.rest = rest;
                return Ok(Some(text.to_owned()));
            }
        }
        Ok(None)
    }

    /// Reads up to a space, a parenthesis, `&&` or `||`.
    fn word(&mut self) -> &'a str {
        let text = self.rest;
        let run = self.until(|next| next.is_whitespace() || "()".contains(next));
        let joint = ["&&", "||"].into_iter().filter_map(|joint| run.find(joint)).min();
        let (word, rest) = text.split_at(joint.unwrap_or(run.len()));
        self.rest = rest;
        word
    }

    fn and(&mut self) -> bool {
        self.keyword("and") || self.symbol("&&")
    }

    fn or(&mut self) -> bool {
        self.keyword("or") || self.symbol("||")
    }

    /// Skips spaces, and takes this word in any case.
    fn keyword(&mut self, keyword: &str) -> bool {
        self.rest = self.rest.trim_start();
        let mut ahead = *self;
        let word = ahead.until(|next| next.is_whitespace() || "()\"".contains(next));
        let is_next = word.eq_ignore_ascii_case(keyword);
        if is_next {
            *self = ahead;
        }
        is_next
    }

    /// Skips spaces, and takes these characters.
    fn symbol(&mut self, symbol: &str) -> bool {
        self.rest = self.rest.trim_start();
        self.adjacent(symbol)
    }

    /// Takes these characters, if no space stands before them.
    fn adjacent(&mut self, symbol: &str) -> bool {
        let rest = self.rest.strip_prefix(symbol);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn until(&mut self, ends: impl Fn(char) -> bool) -> &'a str {
        let (taken, rest) = self.rest.split_at(self.rest.find(ends).unwrap_or(self.rest.len()));
        self.rest = rest;
        taken
    }

    /// Whether `read` would succeed. Nothing is taken.
    fn sees(mut self, read: impl FnOnce(&mut Parser<'a>) -> bool) -> bool {
        read(&mut self)
    }

    /// Skips spaces, and tells whether the text ends.
    fn is_at_end(&mut self) -> bool {
        self.rest = self.rest.trim_start();
        self.rest.is_empty()
    }

    /// Skips spaces, and tells whether a row of terms ends here.
    fn is_behind_terms(&mut self) -> bool {
        self.is_at_end() || self.sees(|ahead| ahead.or() || ahead.symbol(")"))
    }

    /// The text that was read since the parser was `earlier`.
    fn since(self, earlier: Parser<'a>) -> &'a str {
        &earlier.rest[..earlier.rest.len() - self.rest.len()]
    }

    fn mistake(self, problem: impl Into<String>) -> Mistake {
        let character = self.text[..self.text.len() - self.rest.len()].chars().count() + 1;
        Mistake { subject: self.subject, character, problem: problem.into() }
    }
}

impl fmt::Display for Mistake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Mistake { subject, character, problem } = self;
        write!(f, "At character {character} of the {subject}, {problem}.")
    }
}
