//! The keys that the options and the key files name. Each has a number, from 0 on.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use bytes::Bytes;
use millrace_command_support::failure::Failure;
use millrace_host::text;
use serde_json::{Value, json};

use super::EraseArgs;

/// The size of a key file. It is enough for a million UUIDs.
const MAX_FILE_BYTES: u64 = 64 << 20;

const BYTE_ORDER_MARK: char = '\u{feff}';

/// What is to be erased.
#[derive(Default)]
pub struct Keys {
    /// The keys of `--key` and `--key-file`.
    pub texts: Vec<(usize, String)>,
    pub prefixes: Vec<(usize, String)>,
    /// The numbers of `texts`, by their bytes.
    pub by_text: BTreeMap<Bytes, Vec<usize>>,
    /// The numbers of the keys of `--key-hex`, which are never decoded.
    pub by_hex: BTreeMap<Bytes, Vec<usize>>,
    origins: Vec<Origin>,
    files: Vec<String>,
}

/// Where a key was given. Places and lines count from 1.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Origin {
    /// The index in `files`; `None` for an option.
    file: Option<usize>,
    place: usize,
}

impl Keys {
    /// Reads the options and the files.
    pub fn of(args: &EraseArgs) -> Result<Keys, Failure> {
        let mut keys = Keys::default();
        for text in &args.key {
            let number = keys.add_option(text.as_bytes())?;
            keys.check_text(number, text)?;
            keys.add_text(number, text);
        }
        for bytes in &args.key_hex {
            let number = keys.add_option(bytes)?;
            keys.by_hex.entry(bytes.clone()).or_default().push(number);
        }
        for prefix in &args.key_prefix {
            let number = keys.add_option(prefix.as_bytes())?;
            keys.check_text(number, prefix)?;
            keys.prefixes.push((number, prefix.clone()));
        }
        if keys.count() == 0 && args.key_file.is_empty() {
            return Err(Failure::missing("key"));
        }
        args.key_file.iter().try_for_each(|path| keys.add_file(path))?;
        Ok(keys)
    }

    /// The number of keys and prefixes.
    pub fn count(&self) -> usize {
        self.origins.len()
    }

    /// Whether some key is not given by its exact bytes, and so depends on the schemas of a topic.
    pub fn has_text(&self) -> bool {
        !self.texts.is_empty() || !self.prefixes.is_empty()
    }

    /// The prefixes with which `key` begins.
    pub fn prefixes_of(&self, key: &[u8]) -> impl Iterator<Item = usize> {
        let fitting = self.prefixes.iter().filter(|(_, prefix)| key.starts_with(prefix.as_bytes()));
        fitting.map(|(number, _)| *number)
    }

    /// `#2` for an option, and `keys.txt:7` for a line of a file.
    pub fn name(&self, number: usize) -> String {
        match self.origins[number] {
            Origin { file: None, place } => format!("#{place}"),
            Origin { file: Some(file), place } => format!("{}:{place}", self.files[file]),
        }
    }

    /// The place of an option as a number, and the line of a file as its [name](Keys::name).
    pub fn json(&self, number: usize) -> Value {
        match self.origins[number] {
            Origin { file: None, place } => json!(place),
            Origin { file: Some(_), .. } => json!(self.name(number)),
        }
    }

    /// The names of these keys. Consecutive lines are one range, as in `keys.txt:7-900`.
    pub fn names(&self, numbers: &BTreeSet<usize>) -> String {
        let numbers = Vec::from_iter(numbers.iter().copied());
        let runs = numbers.chunk_by(|one, next| {
            let Origin { file, place } = self.origins[*one];
            file.is_some() && self.origins[*next] == Origin { file, place: place + 1 }
        });
        let name = |run: &[usize]| match run {
            [first, .., last] => format!("{}-{}", self.name(*first), self.origins[*last].place),
            _ => self.name(run[0]),
        };
        Vec::from_iter(runs.map(name)).join(", ")
    }

    fn add_option(&mut self, key: &[u8]) -> Result<usize, Failure> {
        let place = self.count() + 1;
        // With an unset variable, a script would erase all empty keys, or with a prefix all records.
        if key.is_empty() {
            return Err(Failure::new(format!("Key #{place} is empty; give the key to erase.")));
        }
        self.origins.push(Origin { file: None, place });
        Ok(place - 1)
    }

    /// Refuses what `xargs` or a shell loop leaves of a file from Windows. Such a key would match nothing.
    fn check_text(&self, number: usize, text: &str) -> Result<(), Failure> {
        let problem = if text.ends_with('\r') {
            "ends with a carriage return"
        } else if text.starts_with(BYTE_ORDER_MARK) {
            "begins with a byte-order mark"
        } else {
            return Ok(());
        };
        Err(Failure::new(format!(
            "Nothing was erased: key {} {problem}. If the keys come from a file, use --key-file. \
             If the character is a part of the key, use --key-hex.",
            self.name(number)
        )))
    }

    fn add_text(&mut self, number: usize, text: &str) {
        self.by_text.entry(Bytes::from(text.to_owned())).or_default().push(number);
        self.texts.push((number, text.to_owned()));
    }

    fn add_file(&mut self, path: &Path) -> Result<(), Failure> {
        let name = path.display().to_string();
        let content = text::read(path, MAX_FILE_BYTES)
            .map_err(|error| Failure::new(format!("Cannot read the key file {name}: {error}.")))?;
        self.add_lines(name, &content);
        Ok(())
    }

    fn add_lines(&mut self, file_name: String, content: &str) {
        let file = Some(self.files.len());
        self.files.push(file_name);
        for (place, line) in (1..).zip(text::lines(content)) {
            // Files that were joined with `cat` have their byte-order marks in the middle.
            let line = line.trim_start_matches(BYTE_ORDER_MARK);
            if !line.is_empty() {
                self.add_text(self.count(), line);
                self.origins.push(Origin { file, place });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_is_a_key_and_is_named_by_its_number() {
        let mut keys = Keys::default();
        keys.add_option(b"x").unwrap();
        keys.add_lines("f".to_owned(), "a\r\n b \r\n\u{feff}c\n\n# d\re");
        let texts = Vec::from_iter(keys.texts.iter().map(|(_, text)| text.as_str()));
        assert_eq!(texts, ["a", " b ", "c", "# d", "e"]);
        assert_eq!(keys.names(&BTreeSet::from([0, 1, 2, 3, 4])), "#1, f:1-3, f:5");
    }
}
