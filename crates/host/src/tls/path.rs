//! Finds and checks the path from a peer's certificate to a trusted authority (RFC 5280, 6.1), for
//! chains that webpki refuses by the rules of the public web. Java takes these too:
//!
//! - a peer with version 1 or `CA:TRUE`, which is what `openssl` makes by default;
//! - `anyExtendedKeyUsage`, and critical certificate policies;
//! - name constraints for directory names, email addresses and URIs;
//! - RSASSA-PSS with any salt, and SHA-1 where the settings admit it.

use rustls::pki_types::{SignatureVerificationAlgorithm, UnixTime};
use x509_parser::oid_registry::{
    OID_X509_EXT_BASIC_CONSTRAINTS, OID_X509_EXT_EXTENDED_KEY_USAGE, OID_X509_EXT_KEY_USAGE,
    OID_X509_EXT_POLICY_CONSTRAINTS, Oid,
};
use x509_parser::prelude::{ParsedExtension, X509Certificate, X509Version};

use super::certificate::{Strength, blame, check_key, is_self_issued};
use super::error::TlsError;
use super::limits::MAX_PATH_SIGNATURES;
use super::{constraints, signature, subject};

/// The side that shows a certificate.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Client,
    Server,
}

/// Extensions that limit a certificate even if they are not critical, so they must be readable.
const LIMITING: [Oid<'static>; 4] = [
    OID_X509_EXT_BASIC_CONSTRAINTS,
    OID_X509_EXT_EXTENDED_KEY_USAGE,
    OID_X509_EXT_KEY_USAGE,
    OID_X509_EXT_POLICY_CONSTRAINTS,
];

type Link<'a> = &'a X509Certificate<'a>;

/// The search for the path of one chain.
pub(super) struct Search<'a> {
    /// The authorities of the trust store.
    pub anchors: &'a [X509Certificate<'a>],
    /// The certificates that the peer has sent beside its own.
    pub sent: &'a [X509Certificate<'a>],
    pub algorithms: &'a [&'a dyn SignatureVerificationAlgorithm],
    pub strength: Strength,
    pub role: Role,
    pub now: UnixTime,
}

/// What a search has spent and learnt.
#[derive(Default)]
struct Progress {
    signatures: usize,
    /// Why the first path that came near an authority is refused.
    refusal: Option<TlsError>,
}

impl<'a> Search<'a> {
    /// Succeeds if a valid path leads from `leaf` to an anchor.
    pub fn check(&self, leaf: Link<'a>) -> Result<(), TlsError> {
        let mut progress = Progress::default();
        if self.completes(&[leaf], &mut progress) {
            return Ok(());
        }
        let issuer = subject::print(leaf.issuer());
        let fault = format!("is not signed by a CA in the trust store; its issuer is {issuer}");
        progress.refusal.map_or_else(|| blame(leaf, &fault), Err)
    }

    /// Whether `path`, in which each certificate has signed the one before, is the beginning of a
    /// valid one.
    fn completes(&self, path: &[Link<'a>], progress: &mut Progress) -> bool {
        let last = path[path.len() - 1];
        let anchors = self.anchors.iter().map(|anchor| (anchor, true));
        let is_new = |sent: &Link<'_>| path.iter().all(|link| link.as_raw() != sent.as_raw());
        let sent = self.sent.iter().filter(is_new).map(|sent| (sent, false));
        for (issuer, is_anchor) in anchors.chain(sent) {
            if issuer.subject().as_raw() != last.issuer().as_raw() {
                continue;
            }
            progress.signatures += 1;
            if progress.signatures > MAX_PATH_SIGNATURES {
                return false;
            }
            let verdict = match self.strength.check(last).and_then(|()| check_key(issuer)) {
                Ok(()) if !signature::has_issued(issuer, last, self.algorithms) => continue,
                Ok(()) if is_anchor => self.check_path(path, issuer).map(|()| true),
                Ok(()) => Ok(self.completes(&[path, &[issuer]].concat(), progress)),
                Err(why) => Err(why),
            };
            match verdict {
                Ok(true) => return true,
                Ok(false) => {}
                Err(why) => progress.refusal = progress.refusal.take().or(Some(why)),
            }
        }
        false
    }

    /// Checks all but the signatures. As in Java, an anchor's dates and path length do not count.
    fn check_path(&self, path: &[Link<'a>], anchor: Link<'a>) -> Result<(), TlsError> {
        check_names(anchor, path)?;
        for (at, link) in path.iter().enumerate().rev() {
            check_dates(link, self.now)?;
            check_extensions(link)?;
            check_purpose(link, self.role)?;
            if at > 0 {
                check_issuer(link, &path[..at])?;
            }
        }
        Ok(())
    }
}

/// Whether a certificate may sign others. One of version 1 cannot say so, and never may.
pub(super) fn may_issue(certificate: &X509Certificate<'_>) -> bool {
    let usage = certificate.key_usage();
    certificate.version() == X509Version::V3
        && certificate.is_ca()
        && usage.is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()))
}

pub(super) fn check_dates(
    certificate: &X509Certificate<'_>,
    now: UnixTime,
) -> Result<(), TlsError> {
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    let from = certificate.validity().not_before;
    let until = certificate.validity().not_after;
    if now > until.timestamp() {
        return blame(certificate, &format!("expired on {until}: renew it"));
    }
    if now < from.timestamp() {
        return blame(certificate, &format!("is not valid before {from}: check the clocks"));
    }
    Ok(())
}

/// Checks the extended key usage.
pub(super) fn check_purpose(certificate: &X509Certificate<'_>, role: Role) -> Result<(), TlsError> {
    match (certificate.extended_key_usage(), role) {
        (Ok(None), _) => Ok(()),
        (Ok(Some(usage)), _) if usage.value.any => Ok(()),
        (Ok(Some(usage)), Role::Client) if usage.value.client_auth => Ok(()),
        (Ok(Some(usage)), Role::Server) if usage.value.server_auth => Ok(()),
        (_, Role::Client) => blame(certificate, "lacks clientAuth in its extended key usage"),
        (_, Role::Server) => blame(certificate, "lacks serverAuth in its extended key usage"),
    }
}

/// Checks that `issuer` may sign the certificates `below`, which begin with the peer's certificate.
fn check_issuer(issuer: Link<'_>, below: &[Link<'_>]) -> Result<(), TlsError> {
    if !may_issue(issuer) {
        let fault =
            "has signed another certificate, but is not a CA: it needs CA:TRUE and keyCertSign";
        return blame(issuer, fault);
    }
    let constraints = issuer.basic_constraints().ok().flatten();
    let authorities = below[1..].iter().filter(|link| !is_self_issued(link)).count();
    if let Some(most) = constraints.and_then(|extension| extension.value.path_len_constraint)
        && authorities > most as usize
    {
        return blame(issuer, &format!("allows {most} authorities below it, not {authorities}"));
    }
    check_names(issuer, below)
}

fn check_names(authority: Link<'_>, below: &[Link<'_>]) -> Result<(), TlsError> {
    let Some(link) = below.iter().find(|link| !constraints::permits(authority, link)) else {
        return Ok(());
    };
    let authority = subject::print(authority.subject());
    blame(link, &format!("has a name outside the name constraints of {authority}"))
}

/// Any policy is acceptable, so policies decide nothing unless an authority demands one.
fn check_extensions(certificate: Link<'_>) -> Result<(), TlsError> {
    if certificate.extensions_map().is_err() {
        return blame(certificate, "has an extension twice: have it issued again");
    }
    for extension in certificate.iter_extensions() {
        let is_obeyed = match extension.parsed_extension() {
            ParsedExtension::BasicConstraints(_)
            | ParsedExtension::ExtendedKeyUsage(_)
            | ParsedExtension::InhibitAnyPolicy(_)
            | ParsedExtension::KeyUsage(_)
            | ParsedExtension::NameConstraints(_)
            | ParsedExtension::PolicyMappings(_)
            | ParsedExtension::SubjectAlternativeName(_) => true,
            ParsedExtension::PolicyConstraints(constraints) => {
                constraints.require_explicit_policy.is_none()
            }
            ParsedExtension::CertificatePolicies(policies) => {
                !extension.critical
                    || policies.iter().all(|policy| policy.policy_qualifiers.is_none())
            }
            _ => !extension.critical && !LIMITING.contains(&extension.oid),
        };
        if !is_obeyed {
            let oid = &extension.oid;
            let fault = format!("has the extension {oid}, which Millrace cannot obey: remove it");
            return blame(certificate, &fault);
        }
    }
    Ok(())
}
