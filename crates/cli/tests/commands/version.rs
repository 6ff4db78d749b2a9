//! What `millrace --version` names.

#[path = "../../build/git.rs"]
mod git;

use std::path::Path;

use millrace_testkit::process::output_within;

use crate::{MINUTE, shell};

fn printed(line: &str) -> String {
    let top = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    String::from_utf8(output_within(shell(&top, "", line), MINUTE).stdout).unwrap()
}

#[test]
fn a_build_finds_the_commit_that_is_checked_out() {
    let commit = printed("test -e .git && git rev-parse HEAD");
    assert_eq!(git::checked_out().unwrap_or_default(), commit.trim());
}

#[test]
fn the_version_names_the_commit() {
    let commit =
        printed("echo ${MILLRACE_COMMIT:-$(test -e .git && git rev-parse HEAD)} | cut -c -10");
    let commit = Some(commit.trim()).filter(|commit| !commit.is_empty());
    let version = env!("CARGO_PKG_VERSION");
    let expected = format!("millrace {version} ({})\n", commit.unwrap_or("unknown commit"));
    assert_eq!(printed("millrace --version"), expected);
}
