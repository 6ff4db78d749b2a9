//! The `ssl.*` settings, with the content of the files that they name.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{Context, SHA256};
use millrace_model::limits::MAX_TLS_STORE_BYTES;
use millrace_model::{Secret, dev_assert};
use zeroize::Zeroizing;

use super::certificate::{ALLOW_SHA1, Strength};
use super::error::{TlsError, refuse};
use crate::disk::{Disk, read_file};

/// Gives the value of a setting such as `ssl.keystore.location`, if it is set.
pub type Lookup<'a> = &'a dyn Fn(&str) -> Option<&'a str>;

/// Every setting that [`TlsSettings::read`] looks up.
pub const SETTINGS: [&str; 21] = [
    ALLOW_SHA1,
    "ssl.cipher.suites",
    "ssl.client.auth",
    "ssl.enabled.protocols",
    "ssl.endpoint.identification.algorithm",
    "ssl.engine.factory.class",
    "ssl.key.password",
    "ssl.keymanager.algorithm",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.protocol",
    "ssl.provider",
    "ssl.secure.random.implementation",
    "ssl.trustmanager.algorithm",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

const HOST_CHECK: &str = "ssl.endpoint.identification.algorithm";

/// Settings that choose a part of Java, with the values whose behaviour this module has.
const JAVA_PARTS: [(&str, &[&str]); 4] = [
    ("ssl.engine.factory.class", &["org.apache.kafka.common.security.ssl.DefaultSslEngineFactory"]),
    ("ssl.keymanager.algorithm", &["SunX509", "NewSunX509", "PKIX"]),
    ("ssl.provider", &["SunJSSE"]),
    ("ssl.trustmanager.algorithm", &["PKIX", "SunPKIX", "SunX509", "X509", "X.509"]),
];

/// Where Debian, Red Hat, SUSE and Alpine keep the public authorities.
const SYSTEM_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// `ssl.client.auth`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClientAuth {
    None,
    Requested,
    Required,
}

/// All that [`super::Tls`] is made from, as it was at one moment.
#[derive(Default)]
pub struct TlsSettings {
    values: BTreeMap<&'static str, Secret>,
    /// The content of `ssl.keystore.location`.
    pub(super) key_file: File,
    /// The content of `ssl.truststore.location`; without any trust store, the system's authorities.
    pub(super) trust_file: File,
}

/// A store's file. Its failure is kept, so that one error can name all unusable stores.
#[derive(Default)]
pub(super) struct File {
    content: Zeroizing<Vec<u8>>,
    failure: Option<TlsError>,
}

impl File {
    pub fn content(&self) -> Result<&[u8], TlsError> {
        self.failure.clone().map_or(Ok(&self.content), Err)
    }
}

impl From<Result<Vec<u8>, TlsError>> for File {
    fn from(read: Result<Vec<u8>, TlsError>) -> File {
        File { failure: read.as_ref().err().cloned(), content: read.unwrap_or_default().into() }
    }
}

impl TlsSettings {
    /// Looks the settings up and reads their files, through symbolic links. Blocks.
    ///
    /// # Errors
    /// If a setting asks for a part of Java. [`super::Tls::new`] reports files that cannot be read.
    pub fn read(lookup: Lookup<'_>, disk: &dyn Disk) -> Result<TlsSettings, TlsError> {
        let given = |name| Some((name, Secret::new(lookup(name)?.trim().to_owned())));
        let values = SETTINGS.into_iter().filter_map(given).collect();
        let mut settings = TlsSettings { values, ..TlsSettings::default() };
        for (name, known) in JAVA_PARTS {
            if let Some(value) = settings.value(name)
                && !known.iter().any(|known| known.eq_ignore_ascii_case(value))
            {
                return refuse(format!("{name}={value} needs Java: remove the setting"));
            }
        }
        settings.key_file = settings.file("ssl.keystore.location", disk).into();
        settings.trust_file = if settings.has_trust_store() {
            settings.file("ssl.truststore.location", disk).into()
        } else {
            Ok(system_authorities(disk)).into()
        };
        Ok(settings)
    }

    /// A hash that changes if a value or the content of a file does.
    pub fn fingerprint(&self) -> Vec<u8> {
        let mut hash = Context::new(&SHA256);
        let values = self.values.iter().flat_map(|(name, value)| [*name, value.expose()]);
        let files = [&self.key_file, &self.trust_file].map(|file| &file.content[..]);
        for part in values.map(str::as_bytes).chain(files) {
            hash.update(&part.len().to_be_bytes());
            hash.update(part);
        }
        hash.finish().as_ref().to_vec()
    }

    /// The value, unless it is missing or empty.
    pub(super) fn value(&self, name: &str) -> Option<&str> {
        dev_assert!(SETTINGS.contains(&name), "{name} is not looked up");
        self.values.get(name).map(Secret::expose).filter(|value| !value.is_empty())
    }

    pub(super) fn list(&self, name: &str) -> Vec<&str> {
        let items = self.value(name).unwrap_or_default().split(',');
        items.map(str::trim).filter(|item| !item.is_empty()).collect()
    }

    pub(super) fn has_trust_store(&self) -> bool {
        let names = ["ssl.truststore.location", "ssl.truststore.certificates"];
        names.iter().any(|name| self.value(name).is_some())
    }

    pub(super) fn client_auth(&self) -> Result<ClientAuth, TlsError> {
        match self.value("ssl.client.auth").map(str::to_lowercase).as_deref() {
            None | Some("none") => Ok(ClientAuth::None),
            Some("requested") => Ok(ClientAuth::Requested),
            Some("required") => Ok(ClientAuth::Required),
            Some(other) => {
                refuse(format!("ssl.client.auth={other} must be required, requested or none"))
            }
        }
    }

    /// Whether a server's certificate must name its host. Only the empty value turns this off.
    pub(super) fn checks_host(&self) -> bool {
        self.value(HOST_CHECK).is_some() || !self.values.contains_key(HOST_CHECK)
    }

    pub(super) fn strength(&self) -> Strength {
        let value = self.value(ALLOW_SHA1);
        Strength { allows_sha1: value.is_some_and(|value| value.eq_ignore_ascii_case("true")) }
    }

    /// Names the values that do not do what they seem to.
    pub(super) fn warnings(&self) -> Vec<String> {
        let value = self.value(HOST_CHECK).filter(|value| !value.eq_ignore_ascii_case("https"));
        let warning =
            |value| format!("{HOST_CHECK}={value} must be https or empty; host names are checked");
        value.map(warning).into_iter().collect()
    }

    fn file(&self, name: &str, disk: &dyn Disk) -> Result<Vec<u8>, TlsError> {
        let Some(path) = self.value(name) else { return Ok(Vec::new()) };
        read_file(disk, Path::new(path), MAX_TLS_STORE_BYTES)
            .map_err(|error| TlsError(format!("cannot read {name} {path}: {error}")))
    }
}

/// The bundle that `SSL_CERT_FILE` names, else the distribution's; empty if there is none.
fn system_authorities(disk: &dyn Disk) -> Vec<u8> {
    let paths = match std::env::var_os("SSL_CERT_FILE") {
        Some(path) => vec![path.into()],
        None => SYSTEM_BUNDLES.map(PathBuf::from).to_vec(),
    };
    let bundle = paths.iter().find_map(|path| read_file(disk, path, MAX_TLS_STORE_BYTES).ok());
    bundle.unwrap_or_default()
}
