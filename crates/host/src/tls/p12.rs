//! PKCS12 stores (RFC 7292), with the entries that Java's `PKCS12KeyStore` finds in them.
//!
//! Keys stay encrypted here: a key may have a password of its own, and a trust store needs none.

use rustls::pki_types::CertificateDer;
use x509_parser::asn1_rs::Any;
use zeroize::Zeroizing;

use super::ber::{elements, fields, first, octets, oid};
use super::certificate::{is_self_issued, parse};
use super::jks::KeyStoreEntry;
use super::password::{self, Fault};

const DATA: &str = "1.2.840.113549.1.7.1";
const ENCRYPTED_DATA: &str = "1.2.840.113549.1.7.6";
const KEY_BAG: &str = "1.2.840.113549.1.12.10.1.1";
const ENCRYPTED_KEY_BAG: &str = "1.2.840.113549.1.12.10.1.2";
const CERTIFICATE_BAG: &str = "1.2.840.113549.1.12.10.1.3";
const ALIAS: &str = "1.2.840.113549.1.9.20";
const KEY_ID: &str = "1.2.840.113549.1.9.21";
const TRUSTED_BY_JAVA: &str = "2.16.840.1.113894.746875.1.1";

/// A key or a certificate, with its attributes.
#[derive(Default)]
struct Bag {
    content: Zeroizing<Vec<u8>>,
    alias: Option<Vec<u8>>,
    key_id: Option<Vec<u8>>,
    is_trusted: bool,
}

#[derive(Default)]
struct Bags {
    keys: Vec<Bag>,
    certificates: Vec<Bag>,
}

/// The keys by alias, then the trusted certificates. As in Java, the integrity of the store is
/// checked only if a password is given.
pub(super) fn entries(store: &[u8], password: Option<&str>) -> Result<Vec<KeyStoreEntry>, Fault> {
    let parts = fields(store).ok_or(Fault::Malformed)?;
    let content = parts.get(1).and_then(typed).filter(|(kind, _)| kind == DATA);
    let content = content.and_then(|(_, value)| octets(&first(value)?)).ok_or(Fault::Malformed)?;
    if let (Some(mac), Some(password)) = (parts.get(2), password) {
        password::check_mac(mac, &content, password)?;
    }
    let mut bags = Bags::default();
    for safe in fields(&content).ok_or(Fault::Malformed)? {
        let list = open_safe(&safe, password.unwrap_or_default())?;
        let added = fields(&list).and_then(|list| list.iter().try_for_each(|bag| bags.add(bag)));
        added.ok_or(Fault::Malformed)?;
    }
    bags.keys.sort_by(|one, other| one.alias.cmp(&other.alias));
    let keys = bags.keys.iter().filter_map(|key| {
        Some(KeyStoreEntry { key: Some(key.content.clone()), chain: bags.chain_of(key)? })
    });
    let trusted = bags.certificates.iter().filter(|bag| bag.is_trusted);
    let trusted =
        trusted.map(|bag| KeyStoreEntry { key: None, chain: vec![bag.content.to_vec().into()] });
    Ok(keys.chain(trusted).collect())
}

/// The key of an entry in PKCS #8.
pub(super) fn decrypt(key: &[u8], password: &str) -> Result<Zeroizing<Vec<u8>>, Fault> {
    let begins_with_version = fields(key).is_some_and(|all| all.first().is_some_and(is_number));
    if begins_with_version { Ok(key.to_vec().into()) } else { password::decrypt_key(key, password) }
}

fn is_number(element: &Any<'_>) -> bool {
    element.as_u32().is_ok()
}

/// The identifier with which a sequence begins, and the content of the field after it.
fn typed<'a>(sequence: &Any<'a>) -> Option<(String, &'a [u8])> {
    let parts = elements(sequence.data)?;
    Some((oid(parts.first()?)?, parts.get(1)?.data))
}

/// The list of bags in a `ContentInfo`.
fn open_safe(safe: &Any<'_>, password: &str) -> Result<Zeroizing<Vec<u8>>, Fault> {
    let (kind, value) = typed(safe).ok_or(Fault::Malformed)?;
    match kind.as_str() {
        DATA => first(value).as_ref().and_then(octets).map(Zeroizing::new).ok_or(Fault::Malformed),
        ENCRYPTED_DATA => {
            let info = fields(value).and_then(|parts| elements(parts.get(1)?.data));
            let Some([_, algorithm, encrypted]) = info.as_deref() else {
                return Err(Fault::Malformed);
            };
            password::decrypt(algorithm, &octets(encrypted).ok_or(Fault::Malformed)?, password)
        }
        _ => Err(Fault::Algorithm(kind)),
    }
}

impl Bags {
    /// Skips secrets and revocation lists. `None` if the bag is malformed.
    fn add(&mut self, element: &Any<'_>) -> Option<()> {
        let (kind, value) = typed(element)?;
        let (list, content) = match kind.as_str() {
            KEY_BAG | ENCRYPTED_KEY_BAG => (&mut self.keys, value.to_vec()),
            CERTIFICATE_BAG => (&mut self.certificates, octets(&first(typed(&first(value)?)?.1)?)?),
            _ => return Some(()),
        };
        let mut bag = Bag { content: content.into(), ..Bag::default() };
        let attributes = elements(element.data)?.get(2).map_or(&[][..], |set| set.data);
        for attribute in elements(attributes)? {
            let (name, values) = typed(&attribute)?;
            match name.as_str() {
                ALIAS => bag.alias = octets(&first(values)?),
                KEY_ID => bag.key_id = octets(&first(values)?),
                TRUSTED_BY_JAVA => bag.is_trusted = true,
                _ => {}
            }
        }
        list.push(bag);
        Some(())
    }

    /// The certificate of a key, then its issuers as far as the store has them.
    fn chain_of(&self, key: &Bag) -> Option<Vec<CertificateDer<'static>>> {
        let sharing = |attribute: fn(&Bag) -> Option<&Vec<u8>>| {
            let wanted = attribute(key)?;
            self.certificates.iter().find(|bag| attribute(bag) == Some(wanted))
        };
        let is_unmarked = self.keys.len() == 1 && key.key_id.is_none();
        let own = sharing(|bag| bag.key_id.as_ref())
            .or_else(|| sharing(|bag| bag.alias.as_ref()))
            .or_else(|| self.certificates.first().filter(|_| is_unmarked))?;
        let mut others =
            Vec::from_iter(self.certificates.iter().filter_map(|bag| parse(&bag.content).ok()));
        let mut chain = vec![own.content.to_vec().into()];
        let mut last = parse(&own.content).ok()?;
        while !is_self_issued(&last)
            && let Some(at) =
                others.iter().position(|other| other.subject().as_raw() == last.issuer().as_raw())
        {
            last = others.remove(at);
            chain.push(last.as_raw().to_vec().into());
        }
        Some(chain)
    }
}
