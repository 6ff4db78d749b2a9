//! The layers of `server` and `data-path`. Each uses only those below it, so a reader of one layer need not know those above.

use crate::circles::uses_by_crate;
use crate::source::Tree;

/// From the top. Each is a top-level module.
const LAYERS: [&str; 9] =
    ["broker", "http", "listener", "api", "moves", "node", "access", "net", "telemetry"];

/// Top-level modules that are no layer, and uses of a layer above.
pub fn broken(tree: &Tree) -> Vec<String> {
    ["server", "data-path"].into_iter().flat_map(|name| broken_in(tree, name)).collect()
}

fn broken_in(tree: &Tree, name: &str) -> Vec<String> {
    let depth = |module: &str| LAYERS.iter().position(|layer| *layer == module);
    let mut findings = Vec::new();
    for (module, used) in uses_by_crate(tree).remove(name).unwrap_or_default() {
        let Some(own_depth) = depth(&module) else {
            findings.push(format!(
                "crates/{name}/src/{module} is no layer: move it into one of {LAYERS:?}"
            ));
            continue;
        };
        for above in used.iter().filter(|used| depth(used).is_some_and(|depth| depth < own_depth)) {
            findings.push(format!(
                "crates/{name}/src/{module} uses {above}, which lies above it: move what it needs down, \
                 or hand it in as an argument"
            ));
        }
    }
    findings
}

#[test]
fn a_use_of_a_layer_above_and_a_ninth_layer_are_found() {
    let found = |path: &str, code: &str| {
        let layers = [("crates/server/src/api.rs", ""), ("crates/server/src/net.rs", "")];
        broken(&Tree::of_texts(&[layers[0], layers[1], (path, code)])).len()
    };
    assert_eq!(found("crates/server/src/node/part.rs", "use crate::net::Frame;"), 0);
    assert_eq!(found("crates/server/src/node/part.rs", "use crate::api::Context;"), 1);
    assert_eq!(found("crates/server/src/helpers.rs", ""), 1);
}
