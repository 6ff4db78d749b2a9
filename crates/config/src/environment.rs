//! Settings from the environment, in the names that container images made known:
//!
//! - `KAFKA_` (Apache, Confluent) or `KAFKA_CFG_` (Bitnami), then the property's name in upper case
//!   with `.` as `_`, `_` as `__` and `-` as `___`;
//! - `CLUSTER_ID` or `KAFKA_KRAFT_CLUSTER_ID`;
//! - `MILLRACE_DEFAULT_`, then the name as above: the defaults of a container image.
//!
//! The images copy each value into a properties file, so a value has that file's escapes.
//!
//! The variables that Kubernetes sets for a service such as `kafka` or `kafka-ssl` are no settings.
//! With `MILLRACE_ENV_PROPERTIES=false` no variable is one.

use std::collections::{BTreeMap, BTreeSet};

use millrace_host::properties;
use millrace_model::map_of;

/// The prefixes of properties. The second is Bitnami's.
const STYLES: [&str; 2] = ["KAFKA_", "KAFKA_CFG_"];
const IMAGE_DEFAULTS: &str = "MILLRACE_DEFAULT_";
const CLUSTER_IDS: [&str; 2] = ["CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID"];

/// Variables of the known images and of Kafka's scripts that are not properties.
const NO_PROPERTIES: &[&str] = &[
    "KAFKA_CLUSTER_ID",
    "KAFKA_ENABLE_KRAFT",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_HOME",
    "KAFKA_JMX_HOSTNAME",
    "KAFKA_JMX_OPTS",
    "KAFKA_JMX_PORT",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_KRAFT_CLUSTER_ID",
    "KAFKA_LOG4J_LOGGERS",
    "KAFKA_LOG4J_OPTS",
    "KAFKA_LOG4J_ROOT_LOGLEVEL",
    "KAFKA_MOUNTED_CONF_DIR",
    "KAFKA_OPTS",
    "KAFKA_TOOLS_LOG4J_LOGLEVEL",
    "KAFKA_VERSION",
];

/// Bitnami's variables for users, as names of properties. They are no lines of a properties file.
pub(super) const USERS: [&str; 6] = [
    "client.users",
    "client.passwords",
    "inter.broker.user",
    "inter.broker.password",
    "controller.user",
    "controller.password",
];

/// Bitnami's variables for TLS, as names of properties.
pub(super) const CERTIFICATES: [&str; 4] =
    ["tls.type", "certificate.password", "tls.truststore.file", "tls.client.auth"];

/// The variables of Apache's image that name a file with a secret, and the property that gets its
/// path or content.
pub(super) const STORES: [(&str, &str); 5] = [
    ("ssl.keystore.filename", "ssl.keystore.location"),
    ("ssl.keystore.credentials", "ssl.keystore.password"),
    ("ssl.key.credentials", "ssl.key.password"),
    ("ssl.truststore.filename", "ssl.truststore.location"),
    ("ssl.truststore.credentials", "ssl.truststore.password"),
];

/// A node's settings from the environment.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Environment {
    /// Properties by name.
    pub properties: BTreeMap<String, String>,
    /// Properties that hold where no other source has them, by name.
    pub defaults: BTreeMap<String, String>,
    /// The properties whose value has a broken escape.
    pub malformed: BTreeSet<String>,
    /// The cluster id, if one is given.
    pub cluster_id: Option<String>,
    /// All variables by name.
    pub variables: BTreeMap<String, String>,
}

/// Extracts a node's settings from `variables`.
pub fn read(variables: impl Iterator<Item = (String, String)>) -> Environment {
    let variables: BTreeMap<String, String> = map_of(variables);
    if variables.get("MILLRACE_ENV_PROPERTIES").is_some_and(|value| value == "false") {
        return Environment { variables, ..Environment::default() };
    }
    let properties = |prefix: &str| {
        let properties = variables.iter().filter_map(|(variable, value)| {
            let name = property_name(variable, prefix)?;
            (!describes_service(variable, &variables)).then(|| (name, value.clone()))
        });
        properties.collect::<Vec<_>>()
    };
    let given = |name: &&str| variables.get(*name).filter(|value| !value.is_empty());
    let cluster_id = CLUSTER_IDS.iter().find_map(given).cloned();
    let styles = styles_by_rising_rank(&variables);
    let mut given: BTreeMap<_, _> = map_of(styles.into_iter().flat_map(properties));
    let mut malformed = BTreeSet::new();
    for (name, value) in &mut given {
        match unescape(value) {
            _ if USERS.contains(&name.as_str()) || name == "broker.password" => {}
            // Nodes of older versions take the secret without escapes, and all nodes must have the
            // same secret.
            _ if name == "millrace.node.secret" => {}
            Some(meant) => *value = meant,
            None => malformed.extend([name.clone()]),
        }
    }
    Environment {
        properties: given,
        defaults: properties(IMAGE_DEFAULTS).into_iter().collect(),
        malformed,
        cluster_id,
        variables,
    }
}

/// The style of the image that the variables were written for, if only one style gives the node its
/// roles. That image does not read the other style.
fn style_of_image(variables: &BTreeMap<String, String>) -> Option<&'static str> {
    let gives_roles = |style: &&str| variables.contains_key(&format!("{style}PROCESS_ROLES"));
    let mut styles = STYLES.into_iter().filter(gives_roles);
    styles.next().filter(|_| styles.next().is_none())
}

/// Both styles. If both name a property, the second one gives the value.
fn styles_by_rising_rank(variables: &BTreeMap<String, String>) -> [&'static str; 2] {
    if style_of_image(variables) == Some(STYLES[0]) { [STYLES[1], STYLES[0]] } else { STYLES }
}

/// What `value` means in a properties file; `None` if an escape is broken. A line end without a
/// backslash would cut the value off in such a file, but here it stays a part of the value.
fn unescape(value: &str) -> Option<String> {
    let mut text = String::from("name=");
    for line in value.split_inclusive('\n') {
        let content = line.trim_end_matches(['\r', '\n']);
        let backslashes = content.len() - content.trim_end_matches('\\').len();
        if backslashes % 2 == 1 {
            text.push_str(line);
        } else {
            text.push_str(&line.replace('\r', "\\r").replace('\n', "\\n"));
        }
    }
    properties::parse(text.as_bytes()).ok()?.remove("name")
}

/// Whether the scripts of an image make users or stores from the variable for this name.
pub(super) fn protects_in_images(name: &str) -> bool {
    let name = name.strip_suffix(".file").filter(|_| !CERTIFICATES.contains(&name)).unwrap_or(name);
    USERS.contains(&name)
        || CERTIFICATES.contains(&name)
        || STORES.iter().any(|(store, _)| *store == name)
        || (name.starts_with("tls.") && name.ends_with(".client.auth"))
}

impl Environment {
    /// The variable that gives `property` its value.
    pub(super) fn variable_of(&self, property: &str) -> Option<&str> {
        let names = |style| {
            let mut variables = self.variables.keys();
            variables.find(|name| property_name(name, style).as_deref() == Some(property))
        };
        let styles = styles_by_rising_rank(&self.variables);
        styles.into_iter().rev().find_map(names).map(String::as_str)
    }

    /// Pairs of variables for one setting that have two values, of which neither is known to hold.
    pub(super) fn contradictions(&self) -> Vec<[&str; 2]> {
        let is_undecided = style_of_image(&self.variables).is_none();
        let pairs = self.differing_pairs().into_iter();
        pairs.filter(|pair| is_undecided || *pair == CLUSTER_IDS).collect()
    }

    /// Variables that the node's own image would not read, each with the variable that holds.
    pub(super) fn overruled(&self) -> Vec<[&str; 2]> {
        let Some(style) = style_of_image(&self.variables) else {
            return Vec::new();
        };
        let pairs = self.differing_pairs().into_iter().filter(|pair| *pair != CLUSTER_IDS);
        let ranked = pairs.map(|[plain, bitnami]| match style == STYLES[0] {
            true => [bitnami, plain],
            false => [plain, bitnami],
        });
        ranked.collect()
    }

    /// Pairs of variables for one setting that have two values. Bitnami's is the second.
    fn differing_pairs(&self) -> Vec<[&str; 2]> {
        if self.properties.is_empty() && self.cluster_id.is_none() {
            return Vec::new();
        }
        let pairs = self.variables.keys().filter_map(|name| {
            let property = name.strip_prefix(STYLES[1])?;
            let (other, _) = self.variables.get_key_value(&format!("{}{property}", STYLES[0]))?;
            Some([other.as_str(), name.as_str()])
        });
        let differ = |names: &[&str; 2]| {
            let one = self.variables.get(names[0]);
            let other = self.variables.get(names[1]);
            one != other && [one, other].iter().all(|value| value.is_some_and(|v| !v.is_empty()))
        };
        pairs.chain([CLUSTER_IDS]).filter(differ).collect()
    }
}

/// The variable for `property` in the style of the variable `example`.
pub(super) fn variable_like(example: &str, property: &str) -> String {
    let prefix = STYLES[usize::from(example.starts_with(STYLES[1]))];
    let name = property.replace('_', "__").replace('-', "___").replace('.', "_");
    format!("{prefix}{}", name.to_uppercase())
}

/// Whether Kubernetes has set `variable` for a service. For each service it sets
/// `NAME_SERVICE_HOST`, and variables that begin with `NAME_SERVICE_PORT` and `NAME_PORT`.
fn describes_service(variable: &str, variables: &BTreeMap<String, String>) -> bool {
    let endings = ["_SERVICE_HOST", "_SERVICE_PORT", "_PORT"];
    let mut places = endings.iter().flat_map(|ending| variable.match_indices(ending));
    places.any(|(at, _)| variables.contains_key(&format!("{}_SERVICE_HOST", &variable[..at])))
}

fn property_name(variable: &str, prefix: &str) -> Option<String> {
    let name = variable.strip_prefix(prefix)?;
    let is_other_style = prefix == STYLES[0] && variable.starts_with(STYLES[1]);
    if is_other_style || NO_PROPERTIES.contains(&variable) || name.is_empty() {
        return None;
    }
    let mut name = name.to_lowercase();
    if prefix == STYLES[1] {
        // Bitnami keeps the underscore of the listeners SASL_PLAINTEXT and SASL_SSL. The word after
        // SASL_SSL tells that listener from the `ssl.` properties of a listener named SASL.
        for rest in ["plaintext_", "ssl_ssl_", "ssl_sasl_", "ssl_plain_", "ssl_scram", "ssl_oauth"]
        {
            name = name.replace(&format!("name_sasl_{rest}"), &format!("name_sasl__{rest}"));
        }
    }
    let name = name.replace("___", "-").replace("__", "\0");
    Some(name.replace('_', ".").replace('\0', "_"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_pairs(pairs: &[(&str, &str)]) -> Environment {
        read(pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())))
    }

    #[test]
    fn names_of_all_images_are_understood() {
        let cases = [
            ("KAFKA_NODE_ID", Some("node.id")),
            ("KAFKA_CFG_NODE_ID", Some("node.id")),
            ("KAFKA_LISTENER_NAME_INTERNAL_SSL_KEY", Some("listener.name.internal.ssl.key")),
            ("KAFKA_CFG_LISTENER_NAME_SASL_SSL_SSL_KEY", Some("listener.name.sasl_ssl.ssl.key")),
            ("KAFKA_CFG_LISTENER_NAME_SASL_SSL_KEY", Some("listener.name.sasl.ssl.key")),
            ("KAFKA_A__B___C", Some("a_b-c")),
            ("KAFKA_MILLRACE_DURABILITY", Some("millrace.durability")),
            ("KAFKA_HEAP_OPTS", None),
            ("KAFKA_CLUSTER_ID", None),
            ("KAFKA_ENABLE_KRAFT", None),
            ("PATH", None),
            ("KAFKA_", None),
            ("KAFKA_CFG_", None),
        ];
        for (variable, property) in cases {
            let read = read_pairs(&[(variable, "1")]);
            let names: Vec<&str> = read.properties.keys().map(String::as_str).collect();
            assert_eq!(names, Vec::from_iter(property), "{variable}");
            assert_eq!(
                property.and_then(|name| read.variable_of(name)),
                property.map(|_| variable)
            );
        }
    }

    #[test]
    fn a_value_has_the_escapes_of_a_properties_file() {
        for (written, meant) in [
            ("a required \\\n  b=\"c\" \\\r\nd=\"e\";\n", "a required b=\"c\" d=\"e\";\n"),
            (r"folded \ by YAML", "folded  by YAML"),
            (r"BEGIN\nkey\nEND", "BEGIN\nkey\nEND"),
            (r"^CN=(\\w+)\\.a\.b$", r"^CN=(\w+)\.a.b$"),
            ("one\\\\\n# two\n\n  three", "one\\\n# two\n\n  three"),
            (r"=\u00e9é\", "=éé"),
        ] {
            for name in ["KAFKA_A", "KAFKA_CFG_A"] {
                assert_eq!(read_pairs(&[(name, written)]).properties["a"], meant);
            }
        }
        let read = read_pairs(&[("KAFKA_A", r"c:\users"), ("KAFKA_CLIENT_PASSWORDS", r"a\u\b")]);
        assert_eq!(Vec::from_iter(read.malformed), ["a"]);
        assert_eq!(read.properties["client.passwords"], r"a\u\b");
    }

    #[test]
    fn the_cluster_id_has_two_names() {
        for name in CLUSTER_IDS {
            let read = read_pairs(&[(name, "abc"), ("KAFKA_LOG_DIRS", "/data")]);
            assert_eq!(read.cluster_id.as_deref(), Some("abc"), "{name}");
            assert_eq!(read.properties.len(), 1, "{name}");
        }
        assert_eq!(read_pairs(&[("CLUSTER_ID", "")]).cluster_id, None);
    }

    #[test]
    fn two_values_for_one_setting_are_noticed() {
        let read = read_pairs(&[
            ("CLUSTER_ID", "a"),
            ("KAFKA_KRAFT_CLUSTER_ID", "b"),
            ("KAFKA_NODE_ID", "1"),
            ("KAFKA_CFG_NODE_ID", "2"),
            ("KAFKA_BROKER_RACK", "x"),
            ("KAFKA_CFG_BROKER_RACK", "x"),
        ]);
        assert_eq!(read.contradictions(), [["KAFKA_NODE_ID", "KAFKA_CFG_NODE_ID"], CLUSTER_IDS]);
    }
}
