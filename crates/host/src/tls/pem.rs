//! Keys and certificates in PEM. Line breaks have no meaning, since a properties file loses them.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pkcs8::EncryptedPrivateKeyInfoRef;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use zeroize::Zeroizing;

use super::error::{TlsError, refuse};
use crate::text::decode_with_replacements;

const CONVERT: &str = "convert it with `openssl pkcs8 -topk8 -v2 aes-256-cbc`";

/// All certificates, in their order.
pub(super) fn certificates(content: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let text = text(content)?;
    let sections = sections(&text)?.into_iter().filter(|(label, _)| *label == "CERTIFICATE");
    sections.map(|(_, body)| Ok(decode(body)?.into())).collect()
}

/// The one private key.
pub(super) fn key(
    content: &[u8],
    password: Option<&str>,
) -> Result<PrivateKeyDer<'static>, TlsError> {
    let text = text(content)?;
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

/// As in Kafka, the comments between sections may have any encoding.
fn text(content: &[u8]) -> Result<Zeroizing<String>, TlsError> {
    let decoded = decode_with_replacements(content);
    decoded
        .map(|(text, _)| Zeroizing::new(text))
        .or_else(|why| refuse(format!("it is not PEM: {why}")))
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
    // Keys for Kafka are commonly encrypted with `-v1 PBE-SHA1-3DES`, a scheme of PKCS12.
    Some(super::password::decrypt_key(encrypted, password).ok()?.to_vec())
}
