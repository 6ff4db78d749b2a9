//! Finds the commit that `millrace --version` names.
//!
//! It comes from the variable `MILLRACE_COMMIT` or from git.
//! Changes that are not committed go unnamed: looking for them would take a new build every time.

#![allow(clippy::print_stdout, reason = "a build script talks to cargo on standard output")]

#[path = "build/git.rs"]
mod git;

/// How many digits of a commit are shown.
const DIGITS: usize = 10;

fn main() {
    println!("cargo::rerun-if-env-changed=MILLRACE_COMMIT");
    let commit = given().or_else(git::checked_out);
    let commit = commit.as_deref().map(|commit| commit.get(..DIGITS).unwrap_or(commit));
    let version = env!("CARGO_PKG_VERSION");
    println!(
        "cargo::rustc-env=VERSION_AND_COMMIT={version} ({})",
        commit.unwrap_or("unknown commit")
    );
}

fn given() -> Option<String> {
    let commit = std::env::var("MILLRACE_COMMIT").ok()?.trim().to_owned();
    if !commit.chars().all(|digit| digit.is_ascii_hexdigit()) {
        println!(
            "cargo::error=MILLRACE_COMMIT is {commit:?}; set it to what `git rev-parse HEAD` prints"
        );
        return None;
    }
    (!commit.is_empty()).then_some(commit)
}
