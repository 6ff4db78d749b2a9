//! What `millrace --version` names.

use std::path::Path;

use millrace_testkit::process::output_within;

use crate::{MINUTE, shell};

#[test]
fn the_version_names_the_commit() {
    let top = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let printed =
        |line| String::from_utf8(output_within(shell(&top, "", line), MINUTE).stdout).unwrap();
    let commit =
        printed("echo ${MILLRACE_COMMIT:-$(test -e .git && git rev-parse HEAD)} | cut -c -10");
    let commit = Some(commit.trim()).filter(|commit| !commit.is_empty());
    let version = env!("CARGO_PKG_VERSION");
    let expected = format!("millrace {version} ({})\n", commit.unwrap_or("unknown commit"));
    assert_eq!(printed("millrace --version"), expected);
}
