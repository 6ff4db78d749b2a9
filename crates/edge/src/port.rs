//! A port that a setting names as a URL, and its TLS.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use futures::future::BoxFuture;
use millrace_host::http::HttpTls;
use millrace_host::network::BoxListener;
use millrace_host::tls::Lookup;
use millrace_host::{BoxStream, Host};
use tokio::time::timeout;

use crate::limits::HANDSHAKE_TIMEOUT;
use crate::stores::{StoreSettings, Stores};

/// What a port and its settings are called.
#[derive(Debug)]
pub struct PortNames {
    /// The service, as in "the console".
    pub service: &'static str,
    /// The setting with the URL.
    pub setting: &'static str,
    /// What stands before `ssl.` in the names of the key's settings.
    pub prefix: &'static str,
    /// The URL's scheme without TLS. With TLS it ends in a further `s`.
    pub scheme: &'static str,
}

/// Where a service listens.
#[derive(Clone)]
pub struct Port {
    names: &'static PortNames,
    /// The address; empty for all interfaces.
    pub host: String,
    /// The port's number; 0 lets the system choose.
    pub number: u16,
    key: Option<StoreSettings>,
}

/// TLS with a port's key as its files are now.
#[derive(Clone)]
pub struct PortTls(Arc<Stores>);

impl PortNames {
    /// Whether the settings give this port a key of its own.
    pub fn has_key(&self, lookup: Lookup<'_>) -> bool {
        has_key(lookup, self.prefix)
    }

    /// The sentence for a key of this port without TLS.
    pub fn key_mismatch(&self) -> String {
        let PortNames { setting, prefix, scheme, .. } = self;
        format!(
            "{prefix}ssl.keystore.* sets a key, but {setting} does not use {scheme}s://; set both or neither."
        )
    }

    /// What stands before `ssl.` in the settings of the port's key. Without a key of its own, the port has the broker's.
    fn key_prefix(&self, lookup: Lookup<'_>) -> Result<&'static str, String> {
        let PortNames { setting, prefix, scheme, .. } = *self;
        [prefix, ""].into_iter().find(|prefix| has_key(lookup, prefix)).ok_or_else(|| {
            format!(
                "{scheme}s:// in {setting} needs a key; set {prefix}ssl.keystore.location, or give \
                 the broker a key store in ssl.keystore.location."
            )
        })
    }
}

fn has_key(lookup: Lookup<'_>, prefix: &str) -> bool {
    let is_given = |name| lookup(&format!("{prefix}{name}")).is_some_and(|value| !value.is_empty());
    is_given("ssl.keystore.location") || is_given("ssl.keystore.key")
}

impl Port {
    /// Reads the URL, and the settings of the key if the URL asks for TLS.
    ///
    /// # Errors
    /// A sentence for the operator.
    pub fn read(names: &'static PortNames, lookup: Lookup<'_>) -> Result<Port, String> {
        let PortNames { setting, scheme, .. } = names;
        let parsed = lookup(setting).and_then(|url| parse(scheme, url));
        let (has_tls, host, number) = parsed.ok_or_else(|| {
            format!("{setting} must be {scheme}://HOST:PORT or {scheme}s://HOST:PORT.")
        })?;
        let prefix = has_tls.then(|| names.key_prefix(lookup)).transpose()?;
        let key = prefix.map(|prefix| StoreSettings::read(lookup, prefix, "ssl.key"));
        Ok(Port { names, host: host.to_owned(), number, key })
    }

    /// Adds an `ssl.*` setting to those of the key, if the port has TLS.
    pub fn set_tls(&mut self, name: &str, value: &str) {
        if let Some(key) = &mut self.key {
            key.values.insert(name.into(), value.into());
        }
    }

    /// Whether the port serves TLS.
    pub fn has_tls(&self) -> bool {
        self.key.is_some()
    }

    /// Opens the key, if the port has TLS. Blocks.
    ///
    /// # Errors
    /// A sentence for the operator.
    pub fn open_tls(&self, host: &Host) -> Result<Option<PortTls>, String> {
        self.key.clone().map(|key| Stores::open(host, key).map(PortTls)).transpose()
    }

    /// Why the port could not serve, each a sentence for the operator. Blocks. `has_logins` says
    /// whether callers log in, and `others` are the process's other ports, each with its host.
    pub fn obstacles(&self, host: &Host, has_logins: bool, others: &[(&str, u16)]) -> Vec<String> {
        let mut reasons = Vec::from_iter(self.open_tls(host).err());
        // What a name stands for is known only when it is bound.
        let is_public = self.host.is_empty()
            || self.host.parse::<IpAddr>().is_ok_and(|address| !address.is_loopback());
        if has_logins && is_public && !self.has_tls() {
            reasons.push(self.passwords_without_tls());
        }
        let is_wildcard = |host: &str| matches!(host, "" | "0.0.0.0" | "::");
        let overlaps =
            |other: &str| other == self.host || is_wildcard(other) || is_wildcard(&self.host);
        let port = self.number;
        if port != 0 && others.iter().any(|(other, taken)| *taken == port && overlaps(other)) {
            let setting = self.names.setting;
            reasons.push(format!("{setting} has the port {port} of another listener; change one."));
        }
        reasons
    }

    /// Binds the port, and returns it with its address.
    ///
    /// # Errors
    /// If the port cannot be bound, or passwords would cross a network without TLS.
    pub async fn bind(
        &self,
        host: &Host,
        has_logins: bool,
    ) -> Result<(BoxListener, SocketAddr), String> {
        let unbound = |why| self.unbound(&why);
        let socket = host.network.listen(&self.host, self.number).await.map_err(unbound)?;
        let address = socket.local_address().map_err(unbound)?;
        if has_logins && !self.has_tls() && !address.ip().is_loopback() {
            return Err(self.passwords_without_tls());
        }
        Ok((socket, address))
    }

    /// The URL of the port, when it is bound to `address`.
    pub fn url(&self, address: SocketAddr) -> String {
        format!("{}{}://{address}", self.names.scheme, if self.has_tls() { "s" } else { "" })
    }

    fn unbound(&self, why: &io::Error) -> String {
        let Port { host, number, names: PortNames { service, setting, .. }, .. } = self;
        format!("The {service} cannot listen at {host}:{number}: {why}; change {setting}.")
    }

    fn passwords_without_tls(&self) -> String {
        let PortNames { service, setting, scheme, .. } = self.names;
        format!(
            "The {service} would take passwords without TLS; give {setting} {scheme}s:// or a \
             loopback address."
        )
    }
}

impl PortTls {
    /// The encrypted stream, or `None` if the handshake fails or is late. Browsers and devices drop
    /// connections all the time, so failures are not logged.
    pub async fn encrypt(&self, stream: BoxStream) -> Option<BoxStream> {
        Some(self.encrypt_with_subject(stream).await?.0)
    }

    /// Like [`PortTls::encrypt`], with the subject of the caller's certificate if it has sent one.
    pub async fn encrypt_with_subject(
        &self,
        stream: BoxStream,
    ) -> Option<(BoxStream, Option<String>)> {
        let tls = self.0.current().await;
        timeout(HANDSHAKE_TIMEOUT, tls.accept(stream)).await.ok()?.ok()
    }
}

impl HttpTls for PortTls {
    fn accept(&self, stream: BoxStream, _peer: SocketAddr) -> BoxFuture<'_, Option<BoxStream>> {
        Box::pin(self.encrypt(stream))
    }
}

/// Whether the URL asks for TLS, its host, and its port.
fn parse<'a>(scheme: &str, url: &'a str) -> Option<(bool, &'a str, u16)> {
    let (suffix @ ("" | "s"), address) = url.strip_prefix(scheme)?.split_once("://")? else {
        return None;
    };
    let (host, port) = address.trim_end_matches('/').rsplit_once(':')?;
    Some((suffix == "s", host.trim_matches(['[', ']']), port.parse().ok()?))
}
