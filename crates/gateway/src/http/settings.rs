//! The settings that begin with `millrace.gateway.http.`, but for those of the port.

use millrace_edge::guard::host_names;
use millrace_host::tls::Lookup;

use super::limits::{DEFAULT_BODY_BYTES, DEFAULT_TAILS};
use crate::values::{given, number};

const ORIGINS: &str = "millrace.gateway.http.allowed.origins";
const HOSTS: &str = "millrace.gateway.http.allowed.hosts";

/// The settings of an HTTP gateway that is on.
pub struct Settings {
    /// The sites whose pages may call the gateway, each as `scheme://host[:port]`.
    pub allowed_origins: Vec<String>,
    /// Names by which a gateway without logins may be reached.
    pub allowed_hosts: Vec<String>,
    pub max_body_bytes: usize,
    pub max_tails: usize,
    /// Whether this is the port of the schema registry, whose errors have their own form.
    pub is_registry: bool,
}

impl Settings {
    /// `own_host` is that of the port. The error is a sentence for the operator.
    pub fn read(lookup: Lookup<'_>, own_host: &str) -> Result<Settings, String> {
        let origins = given(lookup, ORIGINS).unwrap_or_default().split(',').map(str::trim);
        let origins = origins.filter(|origin| !origin.is_empty());
        if let Some(origin) = origins.clone().find(|origin| !is_origin(origin)) {
            return Err(format!(
                "{ORIGINS} has {origin}; write each site as https://HOST or http://HOST:PORT, \
                 without a path or *."
            ));
        }
        let mut allowed_hosts = host_names(HOSTS, given(lookup, HOSTS).unwrap_or_default())?;
        allowed_hosts.extend((!own_host.is_empty()).then(|| own_host.to_owned()));
        let body_limit = "millrace.gateway.http.max.body.bytes";
        Ok(Settings {
            allowed_origins: origins.map(str::to_ascii_lowercase).collect(),
            allowed_hosts,
            max_body_bytes: number(lookup, body_limit, DEFAULT_BODY_BYTES)?,
            max_tails: number(lookup, "millrace.gateway.http.max.tails", DEFAULT_TAILS)?,
            is_registry: false,
        })
    }
}

fn is_origin(text: &str) -> bool {
    let address = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://"));
    address.is_some_and(|address| !address.is_empty() && !address.contains(['/', '*']))
}
