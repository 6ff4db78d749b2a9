//! The name constraints of an authority (RFC 5280, 4.2.1.10). What cannot be judged is refused.

use std::mem::discriminant;
use std::net::IpAddr;

use x509_parser::asn1_rs::{Class, Tag};
use x509_parser::oid_registry::OID_X509_EXT_NAME_CONSTRAINTS;
use x509_parser::prelude::{GeneralName, X509Certificate, X509Name};

use super::ber::{elements, fields};
use super::certificate::matches_host;
use super::limits::MAX_NAME_COMPARISONS;
use super::subject;

/// Whether a certificate limits the names below it.
pub(super) fn has_constraints(authority: &X509Certificate<'_>) -> bool {
    authority.iter_extensions().any(|extension| extension.oid == OID_X509_EXT_NAME_CONSTRAINTS)
}

/// Whether `authority` may vouch for all names of `certificate`.
pub(super) fn permits(authority: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
    !has_constraints(authority) || judge(authority, certificate) == Some(true)
}

fn judge(authority: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> Option<bool> {
    let extension = authority.get_extension_unique(&OID_X509_EXT_NAME_CONSTRAINTS).ok()??;
    let [permitted, excluded] = subtrees(extension.value)?;
    let address =
        common_name(certificate).and_then(|name| name.parse().ok()).map(|address| match address {
            IpAddr::V4(address) => address.octets().to_vec(),
            IpAddr::V6(address) => address.octets().to_vec(),
        });
    let names = names(certificate, address.as_deref())?;
    if names.len() * (permitted.len() + excluded.len()) > MAX_NAME_COMPARISONS {
        return None;
    }
    Some(names.iter().all(|name| {
        let is_alike = |base: &&GeneralName<'_>| discriminant(*base) == discriminant(name);
        let mut permitted = permitted.iter().filter(is_alike).peekable();
        let is_permitted =
            permitted.peek().is_none() || permitted.any(|base| is_within(name, base) == Some(true));
        let mut excluded = excluded.iter().filter(is_alike);
        is_permitted
            && excluded.all(|base| is_within(name, base) == Some(false) && !may_mean(name, base))
    }))
}

/// The permitted and the excluded names. x509-parser would skip a malformed list without a word.
fn subtrees(extension: &[u8]) -> Option<[Vec<GeneralName<'_>>; 2]> {
    let mut lists = [Vec::new(), Vec::new()];
    for list in fields(extension)? {
        let Tag(index) = (list.class() == Class::ContextSpecific).then(|| list.tag())?;
        for subtree in elements(list.data)? {
            let [base] = <[_; 1]>::try_from(elements(subtree.data)?).ok()?;
            let base = GeneralName::try_from(base).ok().filter(is_valid)?;
            lists.get_mut(index as usize)?.push(base);
        }
    }
    Some(lists)
}

/// The subject and its alternative names. As in Java, parts of the subject stand in for alternative
/// names that are missing; `address` is the common name, if that is an IP address.
fn names<'a>(
    certificate: &'a X509Certificate<'a>,
    address: Option<&'a [u8]>,
) -> Option<Vec<GeneralName<'a>>> {
    let subject = certificate.subject();
    let mut names = match certificate.subject_alternative_name().ok()? {
        Some(extension) => extension.value.general_names.clone(),
        None => {
            let emails =
                subject.iter_email().map(|email| email.as_str().map(GeneralName::RFC822Name));
            emails.collect::<Result<_, _>>().ok()?
        }
    };
    let is_host =
        |name: &&str| name.chars().all(|char| char.is_ascii_alphanumeric() || ".-".contains(char));
    let host = common_name(certificate).filter(is_host).map(GeneralName::DNSName);
    if let Some(host) = address.map(GeneralName::IPAddress).or(host)
        && names.iter().all(|name| discriminant(name) != discriminant(&host))
    {
        names.push(host);
    }
    if subject.iter().next().is_some() {
        names.push(GeneralName::DirectoryName(subject.clone()));
    }
    names.iter().all(is_valid).then_some(names)
}

fn common_name<'a>(certificate: &'a X509Certificate<'a>) -> Option<&'a str> {
    certificate.subject().iter_common_name().last()?.as_str().ok()
}

fn is_valid(name: &GeneralName<'_>) -> bool {
    !matches!(name, GeneralName::Invalid(..))
}

/// Compares two names of one kind; `None` if that kind or this name is not understood.
fn is_within(name: &GeneralName<'_>, base: &GeneralName<'_>) -> Option<bool> {
    match (name, base) {
        (GeneralName::DirectoryName(name), GeneralName::DirectoryName(base)) => {
            Some(canonical(name).starts_with(&canonical(base)))
        }
        (GeneralName::DNSName(host), GeneralName::DNSName(base)) => {
            Some(base.is_empty() || is_at(host, base) || is_at(host, &format!(".{base}")))
        }
        (GeneralName::RFC822Name(mailbox), GeneralName::RFC822Name(base)) => {
            let (_, host) = mailbox.rsplit_once('@')?;
            Some(mailbox.eq_ignore_ascii_case(base) || is_at(host, base))
        }
        (GeneralName::URI(uri), GeneralName::URI(base)) => {
            Some(is_at(uri.parse::<http::Uri>().ok()?.host()?, base))
        }
        (GeneralName::IPAddress(address), GeneralName::IPAddress(base)) => {
            let (network, mask) = base.split_at(base.len() / 2);
            let mut bytes = address.iter().zip(network).zip(mask);
            let is_alike = bytes.all(|((own, network), mask)| own & mask == network & mask);
            [8, 32].contains(&base.len()).then_some(is_alike && address.len() == network.len())
        }
        _ => None,
    }
}

/// Whether `name` has a wildcard that covers the host `base`.
fn may_mean(name: &GeneralName<'_>, base: &GeneralName<'_>) -> bool {
    matches!((name, base), (GeneralName::DNSName(pattern), GeneralName::DNSName(host))
        if matches_host(pattern, host))
}

/// Whether `host` is `base`, or is below a `base` that begins with a dot.
fn is_at(host: &str, base: &str) -> bool {
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    let base = base.trim_end_matches('.').to_ascii_lowercase();
    if base.starts_with('.') { host.ends_with(&base) } else { host == base }
}

/// The parts of a name, without differences of letter case, blanks and string types.
fn canonical(name: &X509Name<'_>) -> Vec<Vec<String>> {
    let parts = name.iter().map(|part| {
        let mut attributes = Vec::from_iter(part.iter().map(subject::canonical));
        attributes.sort();
        attributes
    });
    parts.collect()
}
