//! The lines of a dump: `name: value` pairs, or with `-o json` an object with a `kind`.

use std::fmt::Display;
use std::io::{self, BufWriter, Stdout, Write};

use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use millrace_protocol::values::Value;

const ENDED_BY_SIGPIPE: u8 = 128 + 13;

/// Collects a line, and buffers the finished ones.
pub struct Printer {
    is_json: bool,
    words: Vec<String>,
    fields: Vec<(&'static str, Value)>,
    out: BufWriter<Stdout>,
}

impl Printer {
    pub fn new(output: Output) -> Printer {
        let out = BufWriter::new(io::stdout());
        Printer { is_json: output.is_json(), words: Vec::new(), fields: Vec::new(), out }
    }

    /// Adds the fields of an object to the line.
    pub fn add(&mut self, object: Value) {
        let Value::Object(fields) = object else { return };
        if self.is_json {
            self.fields.extend(fields);
        } else {
            let pairs = fields.iter().map(|(name, value)| format!("{name}: {}", value.unquoted()));
            self.words.extend(pairs);
        }
    }

    /// Adds `text`, or with JSON the fields of `object`.
    pub fn add_as(&mut self, text: impl Display, object: Value) {
        if self.is_json { self.add(object) } else { self.words.push(text.to_string()) }
    }

    /// Adds a number that Java prints as an `OptionalLong`.
    pub fn add_optional(&mut self, name: &'static str, number: Option<i64>) {
        let text = number.map_or_else(|| ".empty".to_owned(), |number| format!("[{number}]"));
        self.add_as(
            format!("{name}: OptionalLong{text}"),
            Value::Object(vec![(name, number.into())]),
        );
    }

    /// Adds a control record of the metadata quorum.
    pub fn add_control(&mut self, label: &str, content: Value) {
        let text = format!("{label} {content}");
        self.add_as(text, object! {"controlType": label.trim_end_matches(':'), "control": content});
    }

    /// Prints the line.
    pub fn end(&mut self, kind: &str) -> Result<(), Failure> {
        let written = if self.is_json {
            self.fields.insert(0, ("kind", kind.into()));
            writeln!(self.out, "{}", Value::Object(std::mem::take(&mut self.fields)))
        } else {
            let indent = if kind == "record" && !self.words.is_empty() { "| " } else { "" };
            writeln!(self.out, "{indent}{}", std::mem::take(&mut self.words).join(" "))
        };
        written.map_err(cannot_print)
    }

    /// Prints a line of its own.
    pub fn say(&mut self, kind: &str, text: impl Display, object: Value) -> Result<(), Failure> {
        self.add_as(text, object);
        self.end(kind)
    }

    pub fn flush(&mut self) -> Result<(), Failure> {
        self.out.flush().map_err(cannot_print)
    }
}

fn cannot_print(error: io::Error) -> Failure {
    match error.kind() {
        io::ErrorKind::BrokenPipe => Failure::silent(ENDED_BY_SIGPIPE),
        _ => Failure::new(format!("Cannot write to standard output: {error}")),
    }
}
