//! Keys and certificates in PEM. Line breaks have no meaning, since a properties file loses them.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use p12_keystore::Pkcs12Archive;
use pkcs8::EncryptedPrivateKeyInfoRef;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use zeroize::Zeroizing;

use super::error::{TlsError, refuse};

const CONVERT: &str = "convert it with `openssl pkcs8 -topk8 -v2 aes-256-cbc`";

/// All certificates, in their order.
pub(super) fn certificates(content: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let text = text(content);
    let sections = sections(&text)?.into_iter().filter(|(label, _)| *label == "CERTIFICATE");
    sections.map(|(_, body)| Ok(decode(body)?.into())).collect()
}

/// The one private key.
pub(super) fn key(
    content: &[u8],
    password: Option<&str>,
) -> Result<PrivateKeyDer<'static>, TlsError> {
    let text = text(content);
    let mut sections = sections(&text)?;
    sections.retain(|(label, _)| label.ends_with("PRIVATE KEY"));
    let [(label, body)] = sections[..] else {
        return refuse(format!("it has {} private keys in PEM, and needs one", sections.len()));
    };
    match (label, password) {
        _ if body.contains("Proc-Type:") => {
            refuse(format!("the key is encrypted in OpenSSL's traditional format: {CONVERT}"))
        }
        ("ENCRYPTED PRIVATE KEY", None) => refuse("the key is encrypted: set ssl.key.password"),
        ("ENCRYPTED PRIVATE KEY", Some(password)) => match decrypt(&decode(body)?, password) {
            Some(key) => Ok(PrivateKeyDer::Pkcs8(key.into())),
            None => refuse(format!(
                "ssl.key.password is wrong, or the key has an obsolete cipher: then {CONVERT}"
            )),
        },
        ("RSA PRIVATE KEY", _) => Ok(PrivateKeyDer::Pkcs1(decode(body)?.into())),
        ("EC PRIVATE KEY", _) => Ok(PrivateKeyDer::Sec1(decode(body)?.into())),
        _ => Ok(PrivateKeyDer::Pkcs8(decode(body)?.into())),
    }
}

fn text(content: &[u8]) -> Zeroizing<String> {
    Zeroizing::new(String::from_utf8_lossy(content).into_owned())
}

/// The label and the body of each section. Text between sections is a comment.
fn sections(text: &str) -> Result<Vec<(&str, &str)>, TlsError> {
    let sections = text.split("-----BEGIN ").skip(1).map(|section| {
        let (label, rest) = section.split_once("-----")?;
        Some((label, rest.split_once("-----END ")?.0))
    });
    let sections: Option<_> = sections.collect();
    sections.ok_or_else(|| TlsError("a PEM section is cut off before its END line".into()))
}

fn decode(body: &str) -> Result<Vec<u8>, TlsError> {
    let compact = Zeroizing::new(body.replace(char::is_whitespace, ""));
    STANDARD.decode(compact.as_bytes()).or_else(|_| refuse("a PEM section is not base64"))
}

fn decrypt(encrypted: &[u8], password: &str) -> Option<Vec<u8>> {
    if let Ok(info) = EncryptedPrivateKeyInfoRef::try_from(encrypted) {
        return Some(info.decrypt(password).ok()?.as_bytes().to_vec());
    }
    let archive = Pkcs12Archive::from_pkcs12(&as_pkcs12(encrypted), password).ok()?;
    Some(archive.keys.first()?.key.as_der().to_vec())
}

/// A PKCS12 store with nothing but this key (RFC 7292). Keys for Kafka are commonly encrypted with
/// `-v1 PBE-SHA1-3DES`, a scheme of PKCS12 that only the reader of such stores knows.
fn as_pkcs12(encrypted: &[u8]) -> Vec<u8> {
    const VERSION_3: &[u8] = b"\x02\x01\x03";
    const DATA: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07\x01";
    const SHROUDED_KEY_BAG: &[u8] = b"\x06\x0b\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x0a\x01\x02";
    const OCTETS: u8 = 0x04;
    const SEQUENCE: u8 = 0x30;
    const EXPLICIT: u8 = 0xa0;
    let typed =
        |oid: &[u8], value: &[u8]| element(SEQUENCE, &[oid, &element(EXPLICIT, value)].concat());
    let list_of = |item: &[u8]| typed(DATA, &element(OCTETS, &element(SEQUENCE, item)));
    let safes = list_of(&list_of(&typed(SHROUDED_KEY_BAG, encrypted)));
    element(SEQUENCE, &[VERSION_3, &safes].concat())
}

/// Tag, length and content in DER.
fn element(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = content.len().to_be_bytes();
    let length = &length[content.len().leading_zeros() as usize / 8..];
    match u8::try_from(content.len()) {
        Ok(short @ ..0x80) => [&[tag, short], content].concat(),
        _ => [&[tag, 0x80 | length.len() as u8], length, content].concat(),
    }
}
