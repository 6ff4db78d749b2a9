//! Whether a trust store vouches for a peer's certificate.
//!
//! - A certificate in the trust store vouches for itself.
//! - Only an authority vouches for others. webpki would let any trusted certificate do so.
//! - webpki builds and checks paths. A chain that it refuses is judged by [`super::path`], which has
//!   Java's rules and knows the reason.

use std::sync::Arc;

use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, DistinguishedName, Error, RootCertStore};
use x509_parser::prelude::{X509Certificate, X509Version};

use super::certificate::{Strength, blame, is_self_issued, parse};
use super::constraints::has_constraints;
use super::error::TlsError;
use super::limits::MAX_SENT_ISSUERS;
use super::path::{Role, Search, check_dates, check_purpose, may_issue};

/// The content of a trust store.
#[derive(Debug)]
pub(super) struct Trust {
    pub certificates: Vec<CertificateDer<'static>>,
    /// The subjects of `certificates`, in their order. A client chooses its certificate by them.
    pub subjects: Vec<DistinguishedName>,
    authorities: Arc<RootCertStore>,
    /// `None` if there is no authority.
    client_paths: Option<Arc<dyn ClientCertVerifier>>,
    pub algorithms: WebPkiSupportedAlgorithms,
    strength: Strength,
}

impl Trust {
    /// A malformed certificate vouches for nothing.
    pub fn new(
        trusted: Vec<CertificateDer<'static>>,
        provider: &Arc<CryptoProvider>,
        strength: Strength,
    ) -> Trust {
        let mut certificates = Vec::new();
        let mut subjects = Vec::new();
        let mut authorities = RootCertStore::empty();
        for der in &trusted {
            let Ok(parsed) = parse(der) else { continue };
            authorities.add_parsable_certificates(is_authority(&parsed).then(|| der.clone()));
            subjects.push(parsed.subject().as_raw().to_vec().into());
            certificates.push(der.clone());
        }
        let authorities = Arc::new(authorities);
        let paths =
            WebPkiClientVerifier::builder_with_provider(authorities.clone(), provider.clone());
        let algorithms = provider.signature_verification_algorithms;
        Trust {
            certificates,
            subjects,
            authorities,
            client_paths: paths.build().ok(),
            algorithms,
            strength,
        }
    }

    /// Checks the certificate `der`, which the peer has sent with `issuers`.
    pub fn check(
        &self,
        der: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        role: Role,
        now: UnixTime,
    ) -> Result<(), TlsError> {
        let leaf = parse(der)?;
        self.strength.check(&leaf)?;
        check_dates(&leaf, now)?;
        check_usage(&leaf, role)?;
        if self.certificates.iter().any(|trusted| trusted[..] == der[..]) {
            return Ok(());
        }
        let sent = issuers.iter().take(MAX_SENT_ISSUERS).filter_map(|der| parse(der).ok());
        let sent = Vec::from_iter(sent);
        let authorities = sent.iter().filter(|issuer| may_issue(issuer));
        let authorities = Vec::from_iter(authorities.map(|issuer| issuer.as_raw().into()));
        // A client's subject is its principal, and webpki constrains only alternative names.
        let chain = sent.iter().chain([&leaf]).map(X509Certificate::as_raw);
        let needs_own_check = role == Role::Client && self.constrains_names(chain);
        if !needs_own_check && self.check_by_webpki(der, &authorities, role, now).is_ok() {
            return Ok(());
        }
        let anchors = sent.iter().chain([&leaf]).flat_map(|link| self.issuers_of(link));
        let mut anchors = Vec::from_iter(anchors.filter(is_authority));
        anchors.sort_by_key(X509Certificate::as_raw);
        anchors.dedup_by_key(|anchor| anchor.as_raw());
        let algorithms = self.algorithms.all;
        Search { anchors: &anchors, sent: &sent, algorithms, strength: self.strength, role, now }
            .check(&leaf)
    }

    /// Whether a certificate of `chain`, or a trusted issuer of one, limits the names below it.
    pub fn constrains_names<'a>(&self, chain: impl Iterator<Item = &'a [u8]>) -> bool {
        chain.map(parse).any(|link| {
            let Ok(link) = link else { return true };
            has_constraints(&link) || self.issuers_of(&link).iter().any(has_constraints)
        })
    }

    fn check_by_webpki(
        &self,
        der: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        role: Role,
        now: UnixTime,
    ) -> Result<(), Error> {
        match (role, &self.client_paths) {
            (_, None) => Err(CertificateError::UnknownIssuer.into()),
            (Role::Client, Some(paths)) => paths.verify_client_cert(der, issuers, now).map(|_| ()),
            (Role::Server, _) => verify_server_cert_signed_by_trust_anchor(
                &ParsedCertificate::try_from(der)?,
                &self.authorities,
                issuers,
                now,
                self.algorithms.all,
            ),
        }
    }

    /// The trusted certificates that have the name of `certificate`'s issuer.
    fn issuers_of(&self, certificate: &X509Certificate<'_>) -> Vec<X509Certificate<'_>> {
        let trusted = self.subjects.iter().zip(&self.certificates);
        let named = trusted.filter(|(name, _)| name.as_ref() == certificate.issuer().as_raw());
        named.filter_map(|(_, der)| parse(der).ok()).collect()
    }
}

/// Whether a certificate is an authority. Version 1 cannot say so, so a root of version 1 counts as
/// one.
fn is_authority(certificate: &X509Certificate<'_>) -> bool {
    may_issue(certificate)
        || (certificate.version() == X509Version::V1 && is_self_issued(certificate))
}

fn check_usage(certificate: &X509Certificate<'_>, role: Role) -> Result<(), TlsError> {
    let usage = certificate.key_usage();
    if !usage.is_ok_and(|usage| usage.is_none_or(|usage| usage.value.digital_signature())) {
        return blame(certificate, "lacks digitalSignature in its key usage");
    }
    check_purpose(certificate, role)
}
