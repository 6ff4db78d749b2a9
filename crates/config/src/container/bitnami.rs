//! The defaults, old names and folders of Bitnami's image.

use millrace_security::jaas_file_path;

use super::draft::Draft;

/// The folder of Bitnami's configuration. Bitnami's start copies the mounted folder over it.
pub(super) const CONFIG: &str = "/opt/bitnami/kafka/config/";
const MOUNTED_CONFIG: &str = "/bitnami/kafka/config";
const INIT_SCRIPTS: &str = "/docker-entrypoint-initdb.d";

/// Beginnings of variables that no other image has.
const OWN_VARIABLES: [&str; 5] = [
    "KAFKA_CFG_",
    "ALLOW_PLAINTEXT_LISTENER",
    "KAFKA_ENABLE_KRAFT",
    "KAFKA_INITIAL_CONTROLLERS",
    "KAFKA_BROKER_USER",
];

const OLD_NAMES: [(&str, &str); 6] = [
    ("broker.password", "client.passwords"),
    ("broker.user", "client.users"),
    ("client.listener", "client.listener.name"),
    ("logs.dirs", "log.dirs"),
    ("max.message.bytes", "message.max.bytes"),
    ("segment.bytes", "log.segment.bytes"),
];

/// Whether the environment was written for Bitnami's image.
pub(super) fn is_meant(draft: &Draft) -> bool {
    let mut variables = draft.sources.environment.variables.keys();
    variables.any(|name| OWN_VARIABLES.iter().any(|own| name.starts_with(own)))
}

/// Applies Bitnami's old names and its defaults for the quorum, but no users or certificates.
pub(super) fn apply(draft: &mut Draft) {
    for (old, new) in OLD_NAMES {
        if !draft.sources.environment.properties.contains_key(new)
            && let Some(value) = draft.take(old)
        {
            draft.sources.environment.properties.insert(new.to_owned(), value);
        }
    }
    draft.sources.first_start.controllers = draft.take("initial.controllers");
    if draft.has_role("controller") {
        complete_quorum(draft);
    }
}

/// Points the settings at the files in the mounted folder.
pub(super) fn use_mounted_files(draft: &mut Draft) {
    let mounted = |draft: &Draft, path: &str| find(draft, path.strip_prefix(CONFIG)?);
    for (name, value) in draft.sources.merged() {
        if let Some(path) = mounted(draft, &value) {
            draft.set(&name, path);
        }
    }
    let options = draft.variable("KAFKA_OPTS").unwrap_or_default();
    let options = match jaas_file_path(options) {
        Some(named) => mounted(draft, named).map(|path| options.replace(named, &path)),
        None => find(draft, "kafka_jaas.conf")
            .map(|path| format!("{options} -Djava.security.auth.login.config={path}")),
    };
    let variables = &mut draft.sources.environment.variables;
    variables.extend(options.map(|options| ("KAFKA_OPTS".to_owned(), options)));
    if draft.exists(INIT_SCRIPTS) {
        draft.warn(format!(
            "The scripts in {INIT_SCRIPTS} are not run; run them from a container of their own."
        ));
    }
}

/// The path of a file in Bitnami's configuration, if it is there.
pub(super) fn find(draft: &Draft, file: &str) -> Option<String> {
    let mounted = draft.variable("KAFKA_MOUNTED_CONF_DIR").unwrap_or(MOUNTED_CONFIG);
    let places = [format!("{mounted}/{file}"), format!("{CONFIG}{file}")];
    places.into_iter().find(|path| draft.exists(path))
}

/// A controller that is told of no others is the whole quorum. Bitnami keeps one replica of the
/// internal topics in any cluster; here only a small cluster has fewer than three.
fn complete_quorum(draft: &mut Draft) {
    let controllers = draft.controllers();
    let own = draft.ports().into_iter().find(|(name, _)| draft.serves_controllers(name));
    if controllers == 0
        && let Some(id) = draft.node_id()
        && let Some((_, port)) = own
    {
        draft.set("controller.quorum.voters", format!("{id}@localhost:{port}"));
        draft.warn(
            "This node is the only controller of its cluster. For it to join others, set \
             KAFKA_CFG_CONTROLLER_QUORUM_VOTERS.",
        );
    }
    if controllers < 3 {
        draft.set_default_replicas(controllers.max(1));
    }
}
