//! The controller listener of a single node whose settings ask for none.
//!
//! Only the node itself needs this listener, so it is on loopback. Other containers may share that
//! interface, so the listener also requires a login. The node logs in with its node secret.

use super::draft::Draft;

const PROTOCOLS: &str = "listener.security.protocol.map";

/// Requires a login on the listener that an earlier step has named in `Sources::private_controller`.
pub(super) fn require_login(draft: &mut Draft) {
    let Some(listener) = draft.sources.private_controller.clone() else { return };
    let is_other = |entry: &&str| entry.split(':').next() != Some(listener.as_str());
    let others = Vec::from_iter(draft.list(PROTOCOLS).into_iter().filter(is_other)).join(",");
    draft.set(PROTOCOLS, format!("{others},{listener}:SASL_PLAINTEXT"));
    let prefix = format!("listener.name.{}", listener.to_ascii_lowercase());
    draft.set_default(&format!("{prefix}.sasl.enabled.mechanisms"), "SCRAM-SHA-512");
    if draft.get("millrace.node.secret").is_none() {
        draft.set("millrace.node.secret", draft.host.random.uuid().to_string());
    }
}
