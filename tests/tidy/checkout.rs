//! A checkout by Git for Windows builds the image. By default, that Git writes text files with CRLF,
//! and writes a symbolic link as a text file that holds the name of the target.

use std::fs;
use std::path::Path;

use crate::source::top;

/// The line of `.gitattributes` that overrides `core.autocrlf`.
const LF_EVERYWHERE: &str = "* text=auto eol=lf";

/// Kafka's command names for a checkout on Linux or macOS. No build reads them.
const FOLDER_OF_LINKS: &str = "deploy/bin";

/// Each original, and its copy in the crate that embeds it or in the chart that is packed with it.
const COPIES: [(&str, &str); 2] = [
    ("deploy/config/server.properties", "crates/config/src/default.properties"),
    ("deploy/monitoring/alerts.yml", "deploy/helm/millrace/files/alerts.yml"),
];

#[test]
fn every_checkout_has_lf_line_endings() {
    let attributes = fs::read_to_string(top().join(".gitattributes")).unwrap_or_default();
    assert!(
        attributes.lines().any(|line| line == LF_EVERYWHERE),
        ".gitattributes needs `{LF_EVERYWHERE}`, since the scripts of the image fail with CRLF"
    );
}

#[test]
fn no_build_depends_on_a_symbolic_link() {
    let found = ["crates", "deploy", "proto"].map(|folder| links_below(&top().join(folder)));
    crate::expect_none(found.concat());
}

#[test]
fn copies_equal_their_originals() {
    let read = |path: &str| fs::read(top().join(path)).expect("the file is kept");
    for (original, copy) in COPIES {
        assert!(read(original) == read(copy), "the files differ; run `cp {original} {copy}`");
    }
}

fn links_below(folder: &Path) -> Vec<String> {
    let mut findings = Vec::new();
    for entry in fs::read_dir(folder).expect("the tree can be listed") {
        let path = entry.expect("the tree can be listed").path();
        if path.is_symlink() {
            findings.push(format!(
                "{}: Git for Windows writes a symbolic link as text; move the file, or add it to COPIES",
                path.display()
            ));
        } else if path.is_dir() && !path.ends_with("target") && !path.ends_with(FOLDER_OF_LINKS) {
            findings.extend(links_below(&path));
        }
    }
    findings
}
