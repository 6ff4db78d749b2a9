//! Protocols and cipher suites by Java's names.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

use super::error::{TlsError, refuse};
use super::settings::TlsSettings;

type Version = &'static SupportedProtocolVersion;

const OLD_PROTOCOLS: [&str; 4] = ["SSLv2Hello", "SSLv3", "TLSv1", "TLSv1.1"];

/// The two halves of the names of Java's suites before TLS 1.3.
const KEY_EXCHANGES: &str =
    "RSA DHE_RSA DHE_DSS DH_anon ECDH_RSA ECDH_ECDSA ECDH_anon ECDHE_RSA ECDHE_ECDSA";
const CIPHERS: &str = "AES_128_GCM_SHA256 AES_256_GCM_SHA384 CHACHA20_POLY1305_SHA256 \
    AES_128_CBC_SHA AES_128_CBC_SHA256 AES_256_CBC_SHA AES_256_CBC_SHA256 AES_256_CBC_SHA384 \
    3DES_EDE_CBC_SHA DES_CBC_SHA RC4_128_SHA RC4_128_MD5 NULL_SHA NULL_SHA256 NULL_MD5";

/// What a handshake may agree on.
pub(super) struct Suites {
    /// The cryptography, with the suites in the order of `ssl.cipher.suites`.
    pub provider: Arc<CryptoProvider>,
    /// The versions of a server.
    pub accepted: Vec<Version>,
    /// The versions of a client: as in Java, `ssl.protocol` limits only these.
    pub offered: Vec<Version>,
}

impl Suites {
    pub fn select(settings: &TlsSettings, warnings: &mut Vec<String>) -> Result<Suites, TlsError> {
        let mut provider = aws_lc_rs::default_provider();
        let suites = provider.cipher_suites.iter().map(|suite| (java_name(suite), *suite));
        let suites: Vec<_> = suites.collect();
        provider.cipher_suites =
            choose(settings, "ssl.cipher.suites", &suites, is_suite_of_java, warnings)?;
        let versions = [("TLSv1.2".to_owned(), &TLS12), ("TLSv1.3".to_owned(), &TLS13)];
        let is_old = |name: &str| OLD_PROTOCOLS.contains(&name);
        let mut accepted = choose(settings, "ssl.enabled.protocols", &versions, is_old, warnings)?;
        accepted.retain(|version| {
            provider.cipher_suites.iter().any(|suite| suite.version() == *version)
        });
        if accepted.is_empty() {
            return refuse("ssl.cipher.suites has no suite for ssl.enabled.protocols: add one");
        }
        let protocol = settings.value("ssl.protocol").unwrap_or("TLS");
        let offered = match protocol.to_uppercase().as_str() {
            "TLSV1.2" if accepted.contains(&&TLS12) => vec![&TLS12],
            "TLSV1.2" | "TLSV1.3" | "TLS" | "SSL" => accepted.clone(),
            _ => return refuse(format!("ssl.protocol={protocol} must be TLSv1.2 or TLSv1.3")),
        };
        Ok(Suites { provider: Arc::new(provider), accepted, offered })
    }
}

/// Those of `supported` that the list `setting` names; all if it is empty.
fn choose<T: Copy>(
    settings: &TlsSettings,
    setting: &str,
    supported: &[(String, T)],
    is_known: fn(&str) -> bool,
    warnings: &mut Vec<String>,
) -> Result<Vec<T>, TlsError> {
    let (names, all): (Vec<&str>, Vec<T>) =
        supported.iter().map(|(name, item)| (name.as_str(), *item)).unzip();
    let advice = format!("choose from {}", names.join(", "));
    let mut chosen = Vec::new();
    let mut lacking = Vec::new();
    for name in settings.list(setting) {
        match names.iter().position(|supported| *supported == name) {
            Some(index) => chosen.push(all[index]),
            None if is_known(name) => lacking.push(name),
            None => return refuse(format!("{setting} has the unknown name {name}: {advice}")),
        }
    }
    if lacking.is_empty() {
        return Ok(if chosen.is_empty() { all } else { chosen });
    }
    let lacks = format!("Millrace does not support {} of {setting}", lacking.join(", "));
    if chosen.is_empty() {
        return refuse(format!("{lacks}: {advice}"));
    }
    warnings.push(format!("{lacks}, and uses the rest"));
    Ok(chosen)
}

fn java_name(suite: &SupportedCipherSuite) -> String {
    suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_")
}

fn is_suite_of_java(name: &str) -> bool {
    let has = |list: &str, part| list.split(' ').any(|known| known == part);
    let Some(("TLS" | "SSL", name)) = name.split_once('_') else { return false };
    match name.split_once("_WITH_") {
        Some((exchange, cipher)) => has(KEY_EXCHANGES, exchange) && has(CIPHERS, cipher),
        None => name == "EMPTY_RENEGOTIATION_INFO_SCSV",
    }
}
