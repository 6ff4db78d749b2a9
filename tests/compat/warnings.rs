//! The WARN and ERROR lines that stock tools log. Against Millrace, a tool may log only the lines
//! that it logged against stock Kafka in the same case. `golden/warnings` has those.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use millrace_testkit::system;

/// What the tools of one case have logged, without repetitions and without what differs from run to run.
#[derive(Default)]
pub struct Warnings(BTreeSet<String>);

impl Warnings {
    /// Takes the WARN and ERROR lines of a text, each with the exception below it.
    pub fn add(&mut self, tool: &str, text: &str) {
        let mut lines = text.lines().peekable();
        while let Some(line) = lines.next() {
            let Some(warning) = warning_of(line) else { continue };
            let exception = lines.next_if(|next| is_exception(next));
            let exception = exception.map(|exception| format!(" | {exception}"));
            let entry = without_numbers(&format!("{warning}{}", exception.unwrap_or_default()));
            self.0.insert(format!("{tool}: {entry}"));
        }
    }

    /// Writes them as those of stock Kafka. A case without warnings has no file.
    pub fn write(&self, case: &str) {
        let path = path(case);
        if !self.0.is_empty() {
            fs::create_dir_all(path.parent().expect("it has a folder")).expect("the tree is ours");
            let text: String = self.0.iter().flat_map(|line| [line, "\n"]).collect();
            fs::write(path, text).expect("the tree is ours");
        } else if path.exists() {
            fs::remove_file(path).expect("the tree is ours");
        }
    }

    /// Compares with those of stock Kafka.
    ///
    /// # Panics
    /// When a tool did not log one of them against Kafka.
    pub fn check(&self, case: &str) {
        let kafkas = fs::read_to_string(path(case)).unwrap_or_default();
        let new = self.0.iter().filter(|line| !kafkas.lines().any(|known| known == *line));
        let new: String = new.map(|line| format!("+ {line}\n")).collect();
        assert!(new.is_empty(), "{case}: stock tools do not log this against stock Kafka\n{new}");
    }
}

fn path(case: &str) -> PathBuf {
    system::top().join("tests/compat/golden/warnings").join(format!("{case}.txt"))
}

/// The line from its level on, if it is `[TIME] WARN ...` or `[TIME] ERROR ...`.
fn warning_of(line: &str) -> Option<&str> {
    let (_time, rest) = line.strip_prefix('[')?.split_once("] ")?;
    (rest.starts_with("WARN ") || rest.starts_with("ERROR ")).then_some(rest)
}

/// Whether a stack trace begins with this line.
fn is_exception(line: &str) -> bool {
    let class = line.split(':').next().unwrap_or_default();
    class.ends_with("Exception") && !class.contains(' ')
}

/// Writes `#` for each word with a digit: times, ports, offsets, and ids of nodes and requests.
fn without_numbers(text: &str) -> String {
    let is_separator = |letter: char| !letter.is_ascii_alphanumeric();
    let mut masked = String::new();
    for piece in text.split_inclusive(is_separator) {
        let word = piece.trim_end_matches(is_separator);
        masked += if word.contains(|letter: char| letter.is_ascii_digit()) { "#" } else { word };
        masked += &piece[word.len()..];
    }
    // Bootstrap nodes have negative ids.
    masked.replace(" -#", " #")
}
