//! `cargo run` and the tests share one build. A feature that only tests turn on would have Cargo compile that
//! library again, and every crate above it.

use std::collections::BTreeSet;
use std::process::Command;

/// Each package that a build of the workspace compiles, with its features.
fn compiled(options: &str) -> String {
    let listed = Command::new(env!("CARGO"))
        .args(["tree", "--locked", "--workspace", "--prefix", "none", "--format", "{p} [{f}]"])
        .args(options.split(' '))
        .current_dir(crate::source::top())
        .output()
        .expect("cargo has built this test");
    assert!(listed.status.success(), "{}", String::from_utf8_lossy(&listed.stderr));
    String::from_utf8_lossy(&listed.stdout).replace(" (*)", "")
}

/// The packages of the first build that the second has with other features.
fn compiled_again(first: &str, second: &str) -> Vec<String> {
    let package = |line: &str| line.split(" [").next().unwrap_or_default().to_owned();
    let known = BTreeSet::from_iter(first.lines());
    let packages = BTreeSet::from_iter(first.lines().map(package));
    let again = BTreeSet::from_iter(second.lines().filter(|line| {
        let is_the_suites = line.starts_with("millrace-tests ");
        !known.contains(line) && packages.contains(&package(line)) && !is_the_suites
    }));
    let advice = "only tests turn on one of these features; name it in crates/testkit/Cargo.toml";
    Vec::from_iter(again.iter().map(|line| format!("{line}: {advice}")))
}

#[test]
fn tests_compile_no_library_a_second_time() {
    // The suites of `tests/run` need crates that a plain `cargo test` has not downloaded.
    let suites =
        if std::env::var_os("MILLRACE_TEST_CACHE").is_some() { " --all-features" } else { "" };
    let for_tests = compiled(&format!("--edges normal,build,dev{suites}"));
    crate::expect_none(compiled_again(&compiled("--edges normal,build"), &for_tests));
}

#[test]
fn a_feature_of_tests_is_found_and_a_library_of_tests_is_not() {
    let first = "tokio v1 [net]\nbytes v1 []\n";
    assert_eq!(compiled_again(first, "tokio v1 [net,test-util]\nbytes v1 []\n").len(), 1);
    assert_eq!(compiled_again(first, "tokio v1 [net]\nproptest v1 [std]\n").len(), 0);
}
