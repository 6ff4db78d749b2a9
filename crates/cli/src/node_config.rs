//! The settings of a node, for the commands that need them.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use millrace_command_support::failure::Failure;
use millrace_config::{Config, ConfigError, Sources, environment};
use millrace_host::properties::{self, Properties};

use crate::image_data;

/// Confluent's image writes the environment to this file, so scripts name it to mean the
/// container's settings. In Millrace's image it has only what a script has appended.
const CONFLUENT_FILE: &str = "/etc/kafka/kafka.properties";

/// Bitnami's variables with a shell command, and the variable that gets its output.
const COMMANDS: [(&str, &str); 4] = [
    ("BROKER_ID_COMMAND", "KAFKA_CFG_BROKER_ID"),
    ("KAFKA_BROKER_ID_COMMAND", "KAFKA_CFG_BROKER_ID"),
    ("KAFKA_NODE_ID_COMMAND", "KAFKA_CFG_NODE_ID"),
    ("KAFKA_CONTROLLER_QUORUM_VOTERS_COMMAND", "KAFKA_CFG_CONTROLLER_QUORUM_VOTERS"),
];

/// The files that Bitnami's image provides for its tools.
const CLIENT_FILES: [&str; 2] = [
    "/opt/bitnami/kafka/config/producer.properties",
    "/opt/bitnami/kafka/config/consumer.properties",
];

/// A node's settings, and the warnings about them.
type Loaded = (Config, Vec<String>);

/// Reads the settings of `file`, or of a container if there is no file, and of the environment.
/// `NAME=VALUE` in `overrides` wins over them. Also returns the warnings to log. Needs a runtime.
pub fn load(file: Option<&Path>, overrides: &[String]) -> Result<Loaded, Failure> {
    load_by(Config::load, file, overrides)
}

/// Reads a node's settings as [`load`] does, but checks them with `check`.
pub fn load_by(
    check: fn(&Sources) -> Result<Loaded, ConfigError>,
    file: Option<&Path>,
    overrides: &[String],
) -> Result<Loaded, Failure> {
    let mut sources = sources(file, overrides)?;
    if !sources.client.is_empty() {
        write_client_files(&mut sources);
    }
    let (config, warnings) = check(&sources).map_err(|error| Failure::new(error.to_string()))?;
    image_data::check(&sources, &config).map_err(Failure::new)?;
    Ok((config, warnings))
}

/// Reads a node's settings by their source, without checking them. Needs a runtime.
pub fn sources(file: Option<&Path>, overrides: &[String]) -> Result<Sources, Failure> {
    let mut variables: Properties = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect();
    let overrides = overrides.iter().map(|text| split_override(text)).collect::<Result<_, _>>()?;
    let refuse = |error: ConfigError| Failure::new(error.to_string());
    Ok(match (file, file.and_then(appended_lines)) {
        (Some(path), None) => {
            let sources = Sources::with_file(path, environment::read(variables.into_iter()));
            Sources { overrides, ..sources.map_err(refuse)? }.with_image_volumes(
                path,
                Path::new("/"),
                &millrace_client::this_host(),
            )
        }
        (_, file) => {
            run_commands(&mut variables)?;
            let environment = environment::read(variables.into_iter());
            Sources { file: file.unwrap_or_default(), environment, overrides, ..Sources::default() }
                .in_container(Path::new("/"), &millrace_client::this_host())
                .map_err(refuse)?
        }
    })
}

fn split_override(text: &str) -> Result<(String, String), Failure> {
    match text.split_once('=') {
        Some((name, value)) => Ok((name.trim().to_owned(), value.trim().to_owned())),
        None => Err(Failure::new(format!("--override takes NAME=VALUE, and '{text}' has no '='"))),
    }
}

/// The properties in `path` if it is Confluent's file and describes no node by itself.
fn appended_lines(path: &Path) -> Option<Properties> {
    let file = (path == Path::new(CONFLUENT_FILE)).then(|| properties::read_file(path))?.ok()?;
    (!file.contains_key("process.roles")).then_some(file)
}

fn run_commands(variables: &mut Properties) -> Result<(), Failure> {
    for (name, target) in COMMANDS {
        let Some(command) = variables.remove(name).filter(|text| !text.is_empty()) else {
            continue;
        };
        let failed =
            |why| Failure::new(format!("The command in {name} failed ({why}); correct it."));
        let output = Command::new("bash").args(["-c", &command]).stderr(Stdio::inherit()).output();
        let output = output.map_err(|error| failed(error.to_string()))?;
        let value = String::from_utf8_lossy(output.stdout.trim_ascii());
        if !output.status.success() || value.is_empty() {
            return Err(failed(format!("{}, output '{value}'", output.status)));
        }
        variables.insert(target.to_owned(), value.into_owned());
    }
    Ok(())
}

/// Writes the client properties to `CLIENT_FILES`. An existing file stays as it is, since it may be
/// mounted.
fn write_client_files(sources: &mut Sources) {
    for path in CLIENT_FILES {
        let file = File::options().write(true).create_new(true).mode(0o600).open(path);
        let written = file.and_then(|mut file| {
            sources.client.iter().try_for_each(|(name, value)| {
                writeln!(file, "{name}={}", properties::escape_value(value))
            })
        });
        if let Some(error) = written.err().filter(|e| e.kind() != ErrorKind::AlreadyExists) {
            sources
                .warnings
                .push(format!("Cannot write {path}: {error}. Give tools another file."));
        }
    }
}
