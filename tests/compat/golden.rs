//! What stock Kafka's tools print against stock Kafka, with all that differs from run to run put
//! alike.

use std::fs;
use std::path::PathBuf;

use millrace_testkit::{Cluster, system};

use crate::gist::gist;
use crate::tools::Printed;

/// The golden files, for one cluster.
pub struct Golden {
    /// What stands in this cluster's output, and what is written instead.
    names: Vec<(String, String)>,
    write: bool,
    /// The part of a text that must be the same.
    compared: fn(&str) -> String,
}

impl Golden {
    /// Knows the ports, directories and ids of this cluster.
    pub fn of(cluster: &Cluster) -> Golden {
        let mut names = vec![(cluster.cluster_id().to_owned(), "<cluster>".to_owned())];
        for id in cluster.ids() {
            let node = cluster.node(id);
            let address = |port| format!("127.0.0.1:{port}");
            names.push((address(node.client_port()), format!("<address-{id}>")));
            names.push((address(node.controller_port()), format!("<controller-{id}>")));
            names.push((format!(":{}", node.client_port()), format!(":<port-{id}>")));
            names.push((node.data().display().to_string(), format!("<data-{id}>")));
        }
        Golden { names, write: is_written(), compared: str::to_owned }
    }

    /// Leaves out what only a JVM prints, from now on.
    pub fn compare_gist(&mut self) {
        self.compared = gist;
    }

    /// Whether the golden files are being written.
    pub fn writes(&self) -> bool {
        self.write
    }

    /// Whether this is what stock Kafka printed.
    pub fn agrees(&self, case: &str, command: &str, printed: &Printed) -> bool {
        self.read(case).is_ok_and(|golden| golden == (self.compared)(&self.text(command, printed)))
    }

    /// Compares with the golden file of the case, or writes it.
    ///
    /// # Panics
    /// When they differ.
    pub fn check(&self, case: &str, command: &str, printed: &Printed) {
        self.check_text(case, &self.text(command, printed));
    }

    /// Whether the golden file of the case begins with this text.
    pub fn begins(&self, case: &str, text: &str) -> bool {
        self.read(case).is_ok_and(|golden| golden.starts_with(&(self.compared)(text)))
    }

    /// Compares `text` with the whole golden file of the case, or writes that file.
    pub fn check_text(&self, case: &str, text: &str) {
        let path = path(case);
        if self.write {
            let folder = path.parent().expect("it has a folder");
            fs::create_dir_all(folder).expect("the tree is ours");
            fs::write(&path, text).expect("the tree is ours");
            return;
        }
        let text = (self.compared)(text);
        let expected = self.read(case).unwrap_or_else(|error| {
            panic!("{}: {error}; `tests/run golden` writes it", path.display())
        });
        assert!(
            text == expected,
            "{case}: stock Kafka prints something else\n{}",
            difference(&expected, &text)
        );
    }

    /// How what our command printed differs from what Kafka's printed, if it does.
    pub fn mismatch(&self, command: &str, stock: &Printed, own: &Printed) -> Option<String> {
        let [stock, own] = [stock, own].map(|printed| gist(&self.text(command, printed)));
        (stock != own)
            .then(|| format!("{command}: - Kafka's tool, + ours\n{}", difference(&stock, &own)))
    }

    fn read(&self, case: &str) -> std::io::Result<String> {
        fs::read_to_string(path(case)).map(|text| (self.compared)(&text))
    }

    fn text(&self, command: &str, printed: &Printed) -> String {
        self.alike(&format!(
            "$ {command}\nexit status {}\n{}-- standard error\n{}",
            printed.status, printed.output, printed.errors
        ))
    }

    /// Writes names for this cluster's ports, directories and ids, and drops stack traces.
    pub fn alike(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for (real, name) in &self.names {
            text = text.replace(real, name);
        }
        // Where in the tool an error arose is the tool's business.
        let lines = text.lines().filter(|line| !line.starts_with("\tat "));
        let lines = lines.map(|line| without_uuids(line.trim_end()));
        lines.map(|line| line + "\n").collect()
    }
}

/// Whether this run writes the golden files.
pub fn is_written() -> bool {
    std::env::var("MILLRACE_TEST_GOLDEN").is_ok_and(|what| what == "write")
}

fn path(case: &str) -> PathBuf {
    system::top().join("tests/compat/golden").join(format!("{case}.txt"))
}

/// Ids of 22 letters of URL-safe base64 differ from run to run.
fn without_uuids(line: &str) -> String {
    let letter = |char: char| char.is_ascii_alphanumeric() || char == '-' || char == '_';
    let mut out = String::new();
    let mut word = String::new();
    let flush = |word: &mut String, out: &mut String| {
        let mixed = word.chars().any(|c| c.is_ascii_uppercase())
            && word.chars().any(|c| c.is_ascii_lowercase());
        out.push_str(if word.len() == 22 && mixed { "<id>" } else { word });
        word.clear();
    };
    for char in line.chars() {
        if letter(char) {
            word.push(char);
        } else {
            flush(&mut word, &mut out);
            out.push(char);
        }
    }
    flush(&mut word, &mut out);
    out
}

/// Lines that only one of two texts has, with those around them left out.
fn difference(expected: &str, found: &str) -> String {
    let expected: Vec<&str> = expected.lines().collect();
    let found: Vec<&str> = found.lines().collect();
    let mut out = String::new();
    for line in &expected {
        if !found.contains(line) {
            out += &format!("- {line}\n");
        }
    }
    for line in &found {
        if !expected.contains(line) {
            out += &format!("+ {line}\n");
        }
    }
    if out.is_empty() {
        let same = expected.iter().zip(&found).take_while(|(one, other)| one == other).count();
        let rest = found[same..].join("\n");
        out =
            format!("the same lines in another order or number; after line {same}:\n{rest:.1000}");
    }
    out
}

/// Base64, enough for the tools' JVM.
pub mod base64 {
    const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

    /// Bytes to text.
    pub fn encode(bytes: &[u8]) -> String {
        let mut out = String::new();
        for chunk in bytes.chunks(3) {
            let mut number = [0; 4];
            number[1..=chunk.len()].copy_from_slice(chunk);
            let number = u32::from_be_bytes(number);
            for place in 0..4 {
                let letter = LETTERS[(number >> (18 - 6 * place) & 63) as usize];
                out.push(if place <= chunk.len() { letter as char } else { '=' });
            }
        }
        out
    }

    /// Text to bytes; what is no base64 is left out.
    pub fn decode(text: &str) -> Vec<u8> {
        let mut out = Vec::new();
        let mut number = 0u32;
        let mut bits = 0;
        for byte in text.bytes() {
            let Some(value) = LETTERS.iter().position(|letter| *letter == byte) else {
                continue;
            };
            number = number << 6 | value as u32;
            bits += 6;
            if bits >= 8 {
                bits -= 8;
                out.push((number >> bits) as u8);
            }
        }
        out
    }
}
