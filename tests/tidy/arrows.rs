//! Which crate may list which: the table of the architecture.

use std::collections::BTreeSet;
use std::process::Command;

use crate::source::Tree;

const PURE: &[&str] = &[
    "model",
    "protocol",
    "placement",
    "metadata",
    "queue",
    "coordinator",
    "security",
    "decode",
    "schemas",
];

/// What a pure crate must not even link: with these in reach, time, I/O or chance creep in.
const IMPURE: &[&str] =
    &["tokio", "tonic", "openraft", "rand", "hyper", "axum", "socket2", "rustix"];

/// Crate, and the crates of ours it may use. What is not here may use nothing.
const ARROWS: &[(&str, &[&str])] = &[
    ("model", &[]),
    ("protocol", &["model"]),
    ("placement", &["model"]),
    ("metadata", &["model", "placement"]),
    ("queue", &["model"]),
    ("coordinator", &["model", "protocol", "queue"]),
    ("schemas", &["model", "protocol", "coordinator", "decode"]),
    ("security", &["model"]),
    ("host", &["model"]),
    ("storage", &["model", "protocol", "host"]),
    ("objects", &["model", "host"]),
    ("tier", &["model", "protocol", "host", "storage", "objects"]),
    ("rpc", &["model", "host"]),
    ("quorum", &["model", "metadata", "rpc", "host"]),
    ("replication", &["model", "protocol", "storage", "rpc", "host"]),
    ("config", &["model", "metadata", "security", "host"]),
    (
        "partition",
        &[
            "model",
            "protocol",
            "metadata",
            "config",
            "host",
            "storage",
            "objects",
            "tier",
            "quorum",
            "replication",
        ],
    ),
    (
        "coordinator-runtime",
        &[
            "model",
            "protocol",
            "metadata",
            "queue",
            "coordinator",
            "schemas",
            "config",
            "partition",
            "host",
            "storage",
            "rpc",
            "quorum",
            "replication",
        ],
    ),
    (
        "data-path",
        &[
            "config",
            "coordinator-runtime",
            "partition",
            "model",
            "protocol",
            "metadata",
            "queue",
            "coordinator",
            "schemas",
            "security",
            "host",
            "objects",
            "tier",
            "storage",
            "rpc",
            "quorum",
            "replication",
        ],
    ),
    (
        "server",
        &[
            "placement",
            "data-path",
            "config",
            "coordinator-runtime",
            "partition",
            "model",
            "protocol",
            "metadata",
            "queue",
            "coordinator",
            "schemas",
            "security",
            "host",
            "objects",
            "tier",
            "storage",
            "rpc",
            "quorum",
            "replication",
        ],
    ),
    ("client", &["decode", "model", "protocol", "security", "host"]),
    ("command-support", &["schemas", "client", "model", "protocol", "security", "host"]),
    (
        "tools",
        &[
            "placement",
            "command-support",
            "decode",
            "schemas",
            "client",
            "model",
            "protocol",
            "security",
            "host",
        ],
    ),
    (
        "offline",
        &[
            "command-support",
            "decode",
            "model",
            "protocol",
            "metadata",
            "host",
            "tier",
            "storage",
            "quorum",
        ],
    ),
    ("backup", &["command-support", "client", "objects", "model", "protocol", "host"]),
    ("mirror", &["command-support", "client", "model", "protocol", "host"]),
    ("decode", &["model", "protocol"]),
    ("edge", &["client", "model", "security", "host"]),
    (
        "console",
        &["edge", "decode", "command-support", "client", "model", "protocol", "security", "host"],
    ),
    ("gateway", &["decode", "edge", "client", "model", "protocol", "security", "host"]),
    // The binary builds the real host that the broker runs on.
    (
        "cli",
        &[
            "server",
            "data-path",
            "config",
            "command-support",
            "tools",
            "offline",
            "backup",
            "mirror",
            "console",
            "gateway",
            "client",
            "model",
            "protocol",
            "security",
            "host",
        ],
    ),
];

/// Crates that may use any other, since only tests use them.
const FREE: &[&str] = &["testkit"];

/// Crates of which two versions at once mean two HTTP stacks, two runtimes or two codecs.
const SINGLE: &[&str] = &["tokio", "hyper", "h2", "http", "axum", "tonic", "prost", "rustls"];

/// Normal dependencies on crates of ours that the table does not list.
pub fn forbidden_arrows(tree: &Tree) -> Vec<String> {
    let mut findings = Vec::new();
    for (name, manifest) in tree.manifests() {
        if FREE.contains(&name.as_str()) {
            continue;
        }
        let Some((_, allowed)) = ARROWS.iter().find(|(user, _)| *user == name) else {
            findings.push(format!(
                "crates/{name}: not in the table of tests/tidy/arrows.rs; a new crate first gets \
                 its place in the architecture, so that the arrows stay a picture one can hold"
            ));
            continue;
        };
        for used in dependencies(manifest) {
            if let Some(ours) = used.strip_prefix("millrace-")
                && !allowed.contains(&ours)
            {
                findings.push(format!(
                    "crates/{name}/Cargo.toml: {name} must not use {ours}; it may use only \
                     {allowed:?}, so that each part can be understood, tested and replaced \
                     without the others"
                ));
            }
        }
    }
    findings
}

/// Normal dependencies of pure crates that bring a runtime, sockets or chance.
pub fn impure_dependencies(tree: &Tree) -> Vec<String> {
    let mut findings = Vec::new();
    for (name, manifest) in tree.manifests() {
        if !PURE.contains(&name.as_str()) {
            continue;
        }
        for used in dependencies(manifest) {
            let family = |impure: &str| used == impure || used.starts_with(&format!("{impure}-"));
            if IMPURE.iter().any(|impure| family(impure)) {
                findings.push(format!(
                    "crates/{name}/Cargo.toml: {name} is pure and must not list {used}: its \
                     decisions are replayed from a log and from a seed, which only works if time, \
                     I/O and chance come in as arguments"
                ));
            }
        }
    }
    findings
}

/// The packages that are compiled for this machine, one a line. Cargo.lock also has optional
/// dependencies that no feature turns on.
pub fn linked_packages() -> String {
    let listed = Command::new(env!("CARGO"))
        .args(["tree", "--locked", "--workspace", "--edges", "normal,dev", "--prefix", "none"])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .expect("cargo has built this test");
    assert!(listed.status.success(), "{}", String::from_utf8_lossy(&listed.stderr));
    String::from_utf8_lossy(&listed.stdout).into_owned()
}

/// The packages among [`linked_packages`] that should be there once, or not at all.
pub fn duplicate_stacks(linked: &str) -> Vec<String> {
    let versions = |name: &str| {
        let lines = linked.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        lines.map(|rest| rest.split(' ').next()).collect::<BTreeSet<_>>().len()
    };
    let mut findings: Vec<String> = SINGLE
        .iter()
        .filter(|name| versions(name) > 1)
        .map(|name| {
            format!(
                "{name} is linked in two versions; that is two stacks to build and to keep safe"
            )
        })
        .collect();
    if versions("ring") > 0 {
        findings.push(
            "ring is linked (see `cargo tree -i ring`); two TLS providers in one graph panic at \
             first use, and ours is aws-lc-rs"
                .to_owned(),
        );
    }
    findings
}

/// Crates other than `host` that list rustls or one of its family.
pub fn tls_outside_host(tree: &Tree) -> Vec<String> {
    let mut findings = Vec::new();
    for (name, manifest) in tree.manifests() {
        if name != "host" && dependencies(manifest).iter().any(|used| used.contains("rustls")) {
            findings.push(format!(
                "crates/{name}/Cargo.toml: only host may name rustls; use host::tls, so that all \
                 certificates are judged by the same rules"
            ));
        }
    }
    findings
}

/// Whether this crate's folder is one of the pure ones.
pub fn is_pure(name: &str) -> bool {
    PURE.contains(&name)
}

/// The names below every `[dependencies]` of a manifest, target-specific ones included; not
/// those of `[dev-dependencies]` and `[build-dependencies]`.
fn dependencies(manifest: &str) -> Vec<String> {
    let mut names = Vec::new();
    let mut inside = false;
    for line in manifest.lines().map(str::trim) {
        if let Some(section) = line.strip_prefix('[') {
            let section = section.trim_end_matches(']');
            inside = section == "dependencies" || section.ends_with(".dependencies");
            if let Some(name) = section.strip_prefix("dependencies.") {
                names.push(name.to_owned());
            }
        } else if inside && !line.is_empty() && !line.starts_with('#') {
            let name: String = line
                .chars()
                .take_while(|char| char.is_ascii_alphanumeric() || "-_".contains(*char))
                .collect();
            names.push(name);
        }
    }
    names
}
