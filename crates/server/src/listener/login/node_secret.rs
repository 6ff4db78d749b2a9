//! `millrace.node.secret`: tells nodes from clients on listeners of any protocol.
//!
//! A node logs in by the mechanism `MILLRACE-NODE` and becomes `Node:<id>`. No other login gives a
//! principal of that type.

use millrace_config::{ConfigError, Key, Settings, broker, key, refuse};
use millrace_model::{BrokerId, Principal, Secret};

use millrace_data_path::access::authorize::{NODE_PRINCIPAL_KIND, is_node_admin};

const SECRET: Key<Option<key::Text>> = broker::MILLRACE_NODE_SECRET;
const USE: Key<key::Text> = broker::MILLRACE_NODE_SECRET_USE;

/// The least length of the secret. Without TLS, a login that was overheard lets guesses be tested
/// offline.
const MIN_CHARACTERS: usize = 16;

/// The secret, and whether nodes only accept it, also send it, or require it.
pub(super) struct NodeSecret {
    pub secret: Secret,
    /// Whether this node logs in with the secret.
    pub is_sent: bool,
    /// Whether other nodes must log in with the secret.
    pub is_required: bool,
}

impl NodeSecret {
    pub(super) fn read(settings: &Settings) -> Result<Option<NodeSecret>, ConfigError> {
        match settings.given(SECRET) {
            None if settings.given(USE).is_some() => {
                refuse(format!("The setting {USE} has no effect: set {SECRET} too, or remove it."))
            }
            None => Ok(None),
            Some(text) if text.chars().count() < MIN_CHARACTERS => refuse(format!(
                "{SECRET} needs at least {MIN_CHARACTERS} characters; create one with: openssl \
                 rand -hex 32"
            )),
            Some(text) => Ok(Some(NodeSecret {
                secret: text.into(),
                is_sent: settings.text(USE) != "accept",
                is_required: settings.text(USE) == "require",
            })),
        }
    }
}

/// Whether this node has a secret.
pub(super) fn is_set(settings: &Settings) -> bool {
    settings.given(SECRET).is_some()
}

/// Why a login that has proved its credential is refused all the same.
pub(super) fn refusal(settings: &Settings, principal: &Principal) -> Option<String> {
    let key = broker::MILLRACE_NODE_SECRET_ADMIN;
    (is_node_admin(principal) && !settings.get::<bool>(key)).then(|| {
        format!("A command may log in with the node secret only if the nodes have {key}=true")
    })
}

/// The id of a node that has logged in with the secret.
pub fn proven_node(principal: &Principal) -> Option<BrokerId> {
    let is_node = principal.kind() == NODE_PRINCIPAL_KIND && !is_node_admin(principal);
    principal.name().parse().ok().filter(|_| is_node).map(BrokerId)
}
