//! What a certificate says, whether it is trusted or not.

use std::net::IpAddr;

use millrace_model::Timestamp;
use rustls::pki_types::CertificateDer;
use x509_parser::oid_registry::{OID_PKCS1_MD5WITHRSAENC, OID_PKCS1_SHA1WITHRSA};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};
use x509_parser::public_key::PublicKey;

use super::error::{TlsError, refuse};
use super::{pem, subject};

const MIN_RSA_BITS: usize = 2048;
pub(super) const ECDSA_WITH_SHA1: &str = "1.2.840.10045.4.1";

/// The setting that admits certificates that are signed with SHA-1.
pub const ALLOW_SHA1: &str = "millrace.ssl.allow.sha1";

/// An X.509 certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// The distinguished name of its owner, as Java prints it.
    pub subject: String,
    /// The distinguished name of its signer, as Java prints it.
    pub issuer: String,
    /// The certificate's subject alternative names, such as `DNS:localhost` and `IP:127.0.0.1`.
    pub alternative_names: Vec<String>,
    /// When the certificate becomes valid.
    pub not_before: Timestamp,
    /// When the certificate expires.
    pub not_after: Timestamp,
    pub(super) der: CertificateDer<'static>,
}

impl Certificate {
    /// The certificates of a PEM file in their order, or the one of a DER file.
    ///
    /// # Errors
    /// If there is none, or one is malformed.
    pub fn read_all(pem_or_der: &[u8]) -> Result<Vec<Certificate>, TlsError> {
        let not_der = match Certificate::from_der(pem_or_der) {
            Ok(certificate) => return Ok(vec![certificate]),
            Err(error) => error,
        };
        match pem::certificates(pem_or_der)?.as_slice() {
            [] => Err(not_der),
            chain => chain.iter().map(|der| Certificate::from_der(der)).collect(),
        }
    }

    pub(super) fn from_der(der: &[u8]) -> Result<Certificate, TlsError> {
        let parsed = parse(der)?;
        Ok(Certificate {
            subject: subject::print(parsed.subject()),
            issuer: subject::print(parsed.issuer()),
            alternative_names: alternative_names(&parsed),
            not_before: Timestamp(parsed.validity().not_before.timestamp() * 1000),
            not_after: Timestamp(parsed.validity().not_after.timestamp() * 1000),
            der: der.to_vec().into(),
        })
    }
}

pub(super) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, TlsError> {
    match X509Certificate::from_der(der) {
        Ok(([], parsed)) if parsed.subject_alternative_name().is_ok() => Ok(parsed),
        _ => refuse("a certificate is not well-formed X.509"),
    }
}

/// Fails with a sentence about `certificate`. A peer chooses the names in it, so they are kept from
/// breaking a line of the log.
pub(super) fn blame<T>(certificate: &X509Certificate<'_>, fault: &str) -> Result<T, TlsError> {
    let sentence = format!("the certificate {} {fault}", subject::print(certificate.subject()));
    refuse(sentence.replace(char::is_control, "?"))
}

pub(super) fn is_self_issued(certificate: &X509Certificate<'_>) -> bool {
    certificate.subject().as_raw() == certificate.issuer().as_raw()
}

/// Which weak certificates are taken.
#[derive(Clone, Copy, Debug)]
pub(super) struct Strength {
    pub allows_sha1: bool,
}

impl Strength {
    /// Refuses a short key or a broken hash.
    pub fn check(self, certificate: &X509Certificate<'_>) -> Result<(), TlsError> {
        check_key(certificate)?;
        let algorithm = &certificate.signature_algorithm.algorithm;
        if *algorithm == OID_PKCS1_MD5WITHRSAENC {
            return blame(certificate, "is signed with MD5: have it signed with SHA-256");
        }
        let has_sha1 =
            *algorithm == OID_PKCS1_SHA1WITHRSA || algorithm.to_id_string() == ECDSA_WITH_SHA1;
        if has_sha1 && !self.allows_sha1 {
            let fault = format!(
                "is signed with SHA-1, which can be forged: have it signed with SHA-256, or set \
                 {ALLOW_SHA1}=true"
            );
            return blame(certificate, &fault);
        }
        Ok(())
    }
}

/// Refuses a short key. rustls refuses it too, but does not say where it is.
pub(super) fn check_key(certificate: &X509Certificate<'_>) -> Result<(), TlsError> {
    match certificate.public_key().parsed() {
        Ok(PublicKey::RSA(key)) if key.modulus.len() * 8 < MIN_RSA_BITS => {
            let fault = format!("has an RSA key below {MIN_RSA_BITS} bits: replace the key");
            blame(certificate, &fault)
        }
        _ => Ok(()),
    }
}

/// Checks that a server's certificate names `host`, as Java's `HostnameChecker` does: the common
/// name counts only if there is no DNS name, and never for an address.
pub(super) fn check_host(
    certificate: &X509Certificate<'_>,
    host: &str,
    may_use_common_name: bool,
) -> Result<(), TlsError> {
    let names = alternative_names(certificate);
    let mut patterns: Vec<&str> =
        names.iter().filter_map(|name| name.strip_prefix("DNS:")).collect();
    if patterns.is_empty() && may_use_common_name {
        let common_name = certificate.subject().iter_common_name().last();
        patterns.extend(common_name.and_then(|name| name.as_str().ok()));
    }
    let is_named = match host.parse::<IpAddr>() {
        Ok(address) => names.contains(&format!("IP:{address}")),
        Err(_) => patterns.iter().any(|pattern| matches_host(pattern, host)),
    };
    if is_named {
        return Ok(());
    }
    let names = names.join(", ");
    let fault = format!("does not name the host {host}: add it to its alternative names [{names}]");
    blame(certificate, &fault)
}

/// A `*` stands for a part of the first label.
pub(super) fn matches_host(pattern: &str, host: &str) -> bool {
    let pattern = pattern.trim_end_matches('.').to_ascii_lowercase();
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    let Some((before, after)) = pattern.split_once('*') else { return pattern == host };
    let wild = host.strip_prefix(before).and_then(|rest| rest.strip_suffix(after));
    !before.contains('.') && after.contains('.') && wild.is_some_and(|wild| !wild.contains('.'))
}

fn alternative_names(certificate: &X509Certificate<'_>) -> Vec<String> {
    let Ok(Some(extension)) = certificate.subject_alternative_name() else { return Vec::new() };
    let print = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(host) => format!("DNS:{host}"),
        GeneralName::IPAddress(bytes) => <[u8; 4]>::try_from(*bytes)
            .map(IpAddr::from)
            .or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from))
            .map_or_else(|_| name.to_string(), |address| format!("IP:{address}")),
        _ => name.to_string(),
    };
    extension.value.general_names.iter().map(print).collect()
}
