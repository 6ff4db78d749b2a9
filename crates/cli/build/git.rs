//! Asks git for the commit of the sources, from the folder of this crate.

#![allow(clippy::print_stdout, reason = "a build script talks to cargo on standard output")]

use std::path::Path;
use std::process::Command;

/// The commit that is checked out. Also tells cargo which files change with it.
pub fn checked_out() -> Option<String> {
    // A copy of the sources may lie inside the repository of another project.
    if git(&["rev-parse", "--show-prefix"])? != "crates/cli/" {
        return None;
    }
    let commit = git(&["rev-parse", "HEAD"])?;
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    // Cargo builds every time if a watched path is missing, so only paths that exist are named.
    let path_of = |name: &str| git(&["rev-parse", "--git-path", name]);
    for path in ["HEAD", "reftable"].into_iter().filter_map(path_of) {
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    // A packed branch has no file until its next commit, which then changes the folder above.
    if let Some(path) = branch.as_deref().and_then(path_of)
        && let Some(nearest) = Path::new(&path).ancestors().find(|path| path.exists())
    {
        println!("cargo::rerun-if-changed={}", nearest.display());
    }
    Some(commit)
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
