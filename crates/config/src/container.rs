//! The start in a container. The images of Apache, Confluent and Bitnami have scripts that derive
//! properties from variables and mounted files; this module derives the same.
//!
//! Each step takes the variables that it understands out of the environment. The rest are checked
//! like any property.

mod addresses;
mod bitnami;
mod certificates;
mod draft;
mod private_controller;
mod secrets;
mod users;
mod volumes;
mod zookeeper;

use std::path::Path;

use millrace_host::Host;
use millrace_host::properties::{self, Properties};

use crate::{ConfigError, Sources};
use draft::Draft;

/// Where users of the images mount a file of settings. The first file that is not empty counts.
const MOUNTED_FILES: [&str; 6] = [
    "/mnt/shared/config/server.properties",
    "/bitnami/kafka/config/server.properties",
    "/bitnami/kafka/config/kraft/server.properties",
    "/opt/bitnami/kafka/config/server.properties",
    "/opt/bitnami/kafka/config/kraft/server.properties",
    "/etc/kafka/docker/server.properties",
];

/// A copy of `deploy/config/server.properties`, since a packed crate has only its own files.
const DEFAULT_NODE: &str = include_str!("default.properties");

/// The controller listener of the default node.
const CONTROLLER: &str = "CONTROLLER";

/// The cluster id that Apache's image takes where none is given.
const DEFAULT_CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";

impl Sources {
    /// Completes the settings of a start in the container whose files are below `root`. The default
    /// node starts only where no source describes another. Waits for the disk.
    ///
    /// # Errors
    /// Names the variable or file and what is wrong with it.
    pub fn in_container(self, root: &Path, host: &Host) -> Result<Sources, ConfigError> {
        let mut draft = Draft { sources: Sources { is_container: true, ..self }, root, host };
        draft.sources.machine_name = crate::machine_name::read(root);
        secrets::read_variable_files(&mut draft)?;
        let mounted = mounted_file(&draft)?;
        draft.sources.file.extend(mounted);
        addresses::trim_lists(&mut draft);
        if draft.sources.file.is_empty()
            && draft.get("process.roles").is_none()
            && draft.get("zookeeper.connect").is_none()
        {
            default_node(&mut draft)?;
        }
        if bitnami::is_meant(&draft) {
            bitnami::apply(&mut draft);
        }
        bitnami::use_mounted_files(&mut draft);
        addresses::listen_as_advertised(&mut draft);
        addresses::advertise_own_name(&mut draft);
        zookeeper::replace(&mut draft);
        secrets::name_stores(&mut draft)?;
        certificates::apply(&mut draft)?;
        users::apply(&mut draft)?;
        private_controller::require_login(&mut draft);
        volumes::choose(&mut draft);
        let cluster_id = draft.variable("KAFKA_CLUSTER_ID").unwrap_or(DEFAULT_CLUSTER_ID);
        draft.sources.first_start.cluster_id = Some(cluster_id.to_owned());
        Ok(draft.sources)
    }

    /// Completes the settings of a start that names its `file`, in the container whose files are
    /// below `root`. The image chooses the data directory only if the settings name none. Outside a
    /// container, nothing changes. Waits for the disk.
    #[must_use]
    pub fn with_image_volumes(self, file: &Path, root: &Path, host: &Host) -> Sources {
        let mut draft = Draft { sources: self, root, host };
        volumes::choose_for_file(&mut draft, file);
        draft.sources
    }
}

fn mounted_file(draft: &Draft) -> Result<Properties, ConfigError> {
    let moved = draft.variable("KAFKA_MOUNTED_CONF_DIR");
    let moved = moved.map(|folder| format!("{folder}/server.properties"));
    for path in moved.as_deref().into_iter().chain(MOUNTED_FILES) {
        match properties::read_file(&draft.path(path)) {
            Ok(file) if file.is_empty() => {}
            Ok(file) => return Ok(file),
            Err(properties::PropertiesFileError::Unreadable { error, .. })
                if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => return Err(ConfigError(error.to_string())),
        }
    }
    Ok(Properties::new())
}

fn default_node(draft: &mut Draft) -> Result<(), ConfigError> {
    draft.sources.is_default_node = true;
    if let Some(id) = draft.node_id() {
        draft.set_default("node.id", id);
    }
    // Unlike the sample file, a container serves clients on all addresses, or its published port
    // would lead nowhere.
    if asks_for_controller_port(draft) {
        draft.set_default("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093");
    } else {
        draft.set_default("listeners", "PLAINTEXT://:9092,CONTROLLER://localhost:9093");
        if !names_controller(draft, "listener.security.protocol.map") {
            draft.sources.private_controller = Some(CONTROLLER.to_owned());
        }
    }
    for (name, value) in Sources::of_file(DEFAULT_NODE)?.file {
        draft.set_default(&name, value);
    }
    Ok(())
}

/// Whether the operator's settings give the default node's controller an address.
fn asks_for_controller_port(draft: &Draft) -> bool {
    draft.get("listeners").is_some()
        || draft.controllers() > 0
        || names_controller(draft, "advertised.listeners")
}

/// Whether a list of listeners or of their protocols has an entry for the default node's controller.
fn names_controller(draft: &Draft, setting: &str) -> bool {
    let mut names = draft.list(setting).into_iter().filter_map(|entry| entry.split(':').next());
    draft.get(setting).is_some() && names.any(|name| name.trim().eq_ignore_ascii_case(CONTROLLER))
}
