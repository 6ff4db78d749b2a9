//! Whether a trust store vouches for a peer's certificate.
//!
//! webpki builds and checks paths. Three rules around it give the verdicts of Java:
//! - Only an authority vouches for others. webpki would let any trusted certificate do so.
//! - A certificate in the trust store vouches for itself.
//! - webpki refuses a peer with version 1 or `CA:TRUE`, which is what `openssl` makes by default.
//!   Such a certificate is taken if an authority of the trust store has signed it directly.

use std::sync::Arc;

use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, DistinguishedName, Error, RootCertStore};
use x509_parser::asn1_rs::Any;
use x509_parser::prelude::{FromDer, ParsedExtension, X509Certificate, X509Version};

use super::certificate::{blame, check_strength, is_self_issued, parse};
use super::error::TlsError;
use super::subject;

/// The side that shows a certificate.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Client,
    Server,
}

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
}

impl Trust {
    /// A malformed certificate vouches for nothing.
    pub fn new(trusted: Vec<CertificateDer<'static>>, provider: &Arc<CryptoProvider>) -> Trust {
        let (mut certificates, mut subjects) = (Vec::new(), Vec::new());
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
        Trust { certificates, subjects, authorities, client_paths: paths.build().ok(), algorithms }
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
        check_strength(&leaf)?;
        check_dates(&leaf, now)?;
        check_usage(&leaf, role)?;
        if self.certificates.iter().any(|trusted| trusted[..] == der[..]) {
            return Ok(());
        }
        let verdict = if leaf.version() == X509Version::V1 || leaf.is_ca() {
            self.check_signed_directly(&leaf)
        } else {
            self.check_path(der, issuers, role, now)
        };
        let Err(error) = verdict else { return Ok(()) };
        // The certificate is refused. The rest looks for the most useful reason.
        let issuers = issuers.iter().filter_map(|der| parse(der).ok());
        for issuer in issuers.filter(|issuer| !is_self_issued(issuer)) {
            check_strength(&issuer)?;
            check_dates(&issuer, now)?;
        }
        let issuer = subject::print(leaf.issuer());
        let fault = match error {
            Error::InvalidCertificate(
                CertificateError::UnknownIssuer | CertificateError::BadSignature,
            ) => {
                format!("is not signed by an authority of the trust store; its issuer is {issuer}")
            }
            error => format!("of the issuer {issuer} is refused: {error}"),
        };
        blame(&leaf, &fault)
    }

    /// Whether a certificate of `chain`, or a trusted issuer of one, limits the names below it.
    pub fn constrains_names<'a>(&self, chain: impl Iterator<Item = &'a [u8]>) -> bool {
        chain.map(parse).any(|link| {
            let Ok(link) = link else { return true };
            has_name_constraints(&link) || self.issuers_of(&link).iter().any(has_name_constraints)
        })
    }

    fn check_path(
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

    /// Name constraints are not evaluated here, so an authority with them does not count.
    fn check_signed_directly(&self, leaf: &X509Certificate<'_>) -> Result<(), Error> {
        let is_unknown = |extension: &ParsedExtension<'_>| {
            extension.unsupported() || extension.error().is_some()
        };
        if leaf.iter_extensions().any(|of| of.critical && is_unknown(of.parsed_extension())) {
            return Err(CertificateError::UnhandledCriticalExtension.into());
        }
        let named = field(leaf.as_raw(), 1);
        let mut algorithms = self.algorithms.all.to_vec();
        algorithms.retain(|algorithm| Some(algorithm.signature_alg_id().as_ref()) == named);
        let (message, signature) = (leaf.tbs_certificate.as_ref(), &leaf.signature_value.data);
        let is_signed = self.issuers_of(leaf).iter().any(|issuer| {
            is_authority(issuer)
                && !has_name_constraints(issuer)
                && has_signed(issuer, &algorithms, message, signature)
        });
        if is_signed { Ok(()) } else { Err(CertificateError::UnknownIssuer.into()) }
    }

    /// The trusted certificates that have the name of `certificate`'s issuer.
    fn issuers_of(&self, certificate: &X509Certificate<'_>) -> Vec<X509Certificate<'_>> {
        let trusted = self.subjects.iter().zip(&self.certificates);
        let named = trusted.filter(|(name, _)| name.as_ref() == certificate.issuer().as_raw());
        named.filter_map(|(_, der)| parse(der).ok()).collect()
    }
}

/// Whether the key of `signer` has made `signature`, by one of `algorithms`.
pub(super) fn has_signed(
    signer: &X509Certificate<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = signer.public_key();
    algorithms.iter().any(|algorithm| {
        Some(algorithm.public_key_alg_id().as_ref()) == field(key.raw, 0)
            && algorithm.verify_signature(&key.subject_public_key.data, message, signature).is_ok()
    })
}

/// The content of a field of a DER sequence.
fn field(sequence: &[u8], index: usize) -> Option<&[u8]> {
    let mut fields = Any::from_der(sequence).ok()?.1.data;
    for _ in 0..index {
        fields = Any::from_der(fields).ok()?.0;
    }
    Some(Any::from_der(fields).ok()?.1.data)
}

/// Version 1 has no way to say it, so there a root is an authority.
fn is_authority(certificate: &X509Certificate<'_>) -> bool {
    if certificate.version() == X509Version::V1 {
        return is_self_issued(certificate);
    }
    let usage = certificate.key_usage();
    certificate.is_ca() && usage.is_ok_and(|usage| usage.is_none_or(|of| of.value.key_cert_sign()))
}

fn has_name_constraints(certificate: &X509Certificate<'_>) -> bool {
    !matches!(certificate.name_constraints(), Ok(None))
}

fn check_dates(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), TlsError> {
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    let (from, until) = (certificate.validity().not_before, certificate.validity().not_after);
    if now > until.timestamp() {
        return blame(certificate, &format!("expired on {until}: renew it"));
    }
    if now < from.timestamp() {
        return blame(certificate, &format!("is not valid before {from}: check the clocks"));
    }
    Ok(())
}

fn check_usage(certificate: &X509Certificate<'_>, role: Role) -> Result<(), TlsError> {
    let usage = certificate.key_usage();
    if !usage.is_ok_and(|usage| usage.is_none_or(|of| of.value.digital_signature())) {
        return blame(certificate, "lacks digitalSignature in its key usage");
    }
    match (certificate.extended_key_usage(), role) {
        (Ok(None), _) => Ok(()),
        (Ok(Some(usage)), Role::Client) if usage.value.client_auth => Ok(()),
        (Ok(Some(usage)), Role::Server) if usage.value.server_auth => Ok(()),
        (_, Role::Client) => blame(certificate, "lacks clientAuth in its extended key usage"),
        (_, Role::Server) => blame(certificate, "lacks serverAuth in its extended key usage"),
    }
}
