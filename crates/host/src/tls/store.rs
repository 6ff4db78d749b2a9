//! Opens key stores and trust stores, by the rules of Kafka's `DefaultSslEngineFactory`.

use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use super::certificate::{Strength, blame, is_self_issued, parse};
use super::error::{TlsError, refuse};
use super::jks::{self, KeyStoreEntry};
use super::password::Fault;
use super::settings::{ClientAuth, File, TlsSettings};
use super::{p12, pem};

const JCEKS_MAGIC: &[u8] = b"\xce\xce\xce\xce";
const PKCS12_MAGIC: &[u8] = b"\x30";
const CONVERT: &str = "convert it with `keytool -importkeystore -srckeystore OLD -srcstoretype \
                       JCEKS -destkeystore NEW -deststoretype PKCS12`";
const REWRITE: &str =
    "convert it with `keytool -importkeystore -srckeystore OLD -destkeystore NEW`";

type Chain = Vec<CertificateDer<'static>>;

/// This side's key and chain; `None` if the settings name no key store.
pub(super) fn own_key(
    settings: &TlsSettings,
    warnings: &mut Vec<String>,
) -> Result<Option<CertifiedKey>, TlsError> {
    let chain = settings.value("ssl.keystore.certificate.chain");
    if chain.is_some() != settings.value("ssl.keystore.key").is_some() {
        return refuse("set both ssl.keystore.key and ssl.keystore.certificate.chain, or neither");
    }
    let Some(store) = Store::find(settings, "ssl.keystore", "key", &settings.key_file)? else {
        return Ok(None);
    };
    let password = settings.value("ssl.key.password");
    let mut open = || {
        let (key, chain) = if store.is_pem {
            let chain = chain.map_or(store.content, str::as_bytes);
            (pem::key(store.content, password)?, pem::certificates(chain)?)
        } else {
            store.first_key(password, warnings)?
        };
        certify(key, chain, settings.strength())
    };
    open().map(Some).map_err(|why| store.unusable(&why))
}

/// The certificates of the trust store; the system's if the settings name none.
pub(super) fn trusted(
    settings: &TlsSettings,
    warnings: &mut Vec<String>,
) -> Result<Chain, TlsError> {
    if let Some(store) =
        Store::find(settings, "ssl.truststore", "certificates", &settings.trust_file)?
    {
        return store.certificates().map_err(|why| store.unusable(&why));
    }
    if settings.client_auth()? != ClientAuth::None {
        let warning =
            "a client certificate from any public CA is accepted: set ssl.truststore.location";
        warnings.push(warning.to_owned());
    }
    pem::certificates(settings.trust_file.content()?)
        .map_err(|why| TlsError(format!("cannot use the system's bundle of authorities: {why}")))
}

struct Store<'a> {
    /// `ssl.keystore` or `ssl.truststore`.
    prefix: &'static str,
    /// The setting that gives the content, and the path if it is a file.
    place: String,
    content: &'a [u8],
    is_pem: bool,
    password: Option<&'a str>,
}

impl<'a> Store<'a> {
    /// The store that the settings below `prefix` describe: the setting `inline`, or `file`.
    fn find(
        settings: &'a TlsSettings,
        prefix: &'static str,
        inline: &str,
        file: &'a File,
    ) -> Result<Option<Store<'a>>, TlsError> {
        let value = |name: &str| settings.value(&format!("{prefix}.{name}"));
        let is_pem = match value("type").map(str::to_uppercase).as_deref() {
            None | Some("JKS" | "PKCS12") => false,
            Some("PEM") => true,
            Some("JCEKS") => return refuse(format!("{prefix}.type is JCEKS: {CONVERT}")),
            Some(other) => {
                return refuse(format!("{prefix}.type={other} must be JKS, PKCS12 or PEM"));
            }
        };
        let password = value("password");
        let (place, content) = match (value("location"), value(inline)) {
            (Some(_), Some(_)) => {
                return refuse(format!("set only one of {prefix}.location and {prefix}.{inline}"));
            }
            (Some(path), None) => (format!("{prefix}.location {path}"), file.content()?),
            (None, Some(text)) if is_pem => (format!("{prefix}.{inline}"), text.as_bytes()),
            (None, Some(_)) => return refuse(format!("{prefix}.{inline} needs {prefix}.type=PEM")),
            (None, None) if password.is_none() => return Ok(None),
            (None, None) => return refuse(format!("{prefix}.password needs {prefix}.location")),
        };
        if is_pem && password.is_some() {
            return refuse(format!("a store in PEM has no password: remove {prefix}.password"));
        }
        Ok(Some(Store { prefix, place, content, is_pem, password }))
    }

    fn unusable(&self, why: &TlsError) -> TlsError {
        TlsError(format!("cannot use {}: {why}", self.place))
    }

    /// As in Java, the certificate of a key is trusted too, but not the rest of its chain.
    fn certificates(&self) -> Result<Chain, TlsError> {
        let certificates = if self.is_pem {
            pem::certificates(self.content)?
        } else {
            self.entries()?.iter().filter_map(|entry| entry.chain.first().cloned()).collect()
        };
        if !certificates.iter().any(|der| parse(der).is_ok()) {
            let advice = if self.is_pem { "in PEM" } else { "with `keytool -importcert`" };
            return refuse(format!("it has no trusted certificate: add one {advice}"));
        }
        Ok(certificates)
    }

    fn first_key(
        &self,
        key_password: Option<&str>,
        warnings: &mut Vec<String>,
    ) -> Result<(PrivateKeyDer<'static>, Chain), TlsError> {
        let mut keys =
            self.entries()?.into_iter().filter_map(|entry| Some((entry.key?, entry.chain)));
        let Some((key, chain)) = keys.next() else {
            return refuse("it has no private key with a certificate; it may be a trust store");
        };
        if keys.next().is_some() {
            warnings.push(format!("{} has several keys, and only the first is used", self.place));
        }
        let key = match key_password.or(self.password) {
            _ if self.content.starts_with(PKCS12_MAGIC) => self.pkcs12_key(&key, key_password)?,
            None => return self.wrong_password(),
            Some(password) => jks::decrypt(&key, password)
                .ok_or_else(|| TlsError("ssl.key.password is wrong or missing".into()))?,
        };
        Ok((PrivateKeyDer::Pkcs8(key.into()), chain))
    }

    /// As in Java, the first bytes decide between JKS and PKCS12, whatever the type says.
    fn entries(&self) -> Result<Vec<KeyStoreEntry>, TlsError> {
        if self.content.starts_with(jks::MAGIC) {
            self.jks_entries()
        } else if self.content.starts_with(PKCS12_MAGIC) {
            self.pkcs12_entries()
        } else if self.content.starts_with(JCEKS_MAGIC) {
            refuse(format!("it is JCEKS: {CONVERT}"))
        } else {
            refuse(format!("it is neither JKS nor PKCS12; for PEM set {}.type=PEM", self.prefix))
        }
    }

    fn jks_entries(&self) -> Result<Vec<KeyStoreEntry>, TlsError> {
        let Some(entries) = jks::entries(self.content) else {
            return refuse("the JKS store is damaged or cut off");
        };
        match self.password {
            Some(password) if !jks::has_password(self.content, password) => self.wrong_password(),
            _ => Ok(entries),
        }
    }

    fn pkcs12_entries(&self) -> Result<Vec<KeyStoreEntry>, TlsError> {
        p12::entries(self.content, self.password).or_else(|fault| match fault {
            Fault::WrongPassword => self.wrong_password(),
            fault => unreadable(&fault),
        })
    }

    /// Most programs give a key the password of its store, whatever `ssl.key.password` says.
    fn pkcs12_key(&self, key: &[u8], own_password: Option<&str>) -> Result<Vec<u8>, TlsError> {
        let by_own = own_password.and_then(|password| p12::decrypt(key, password).ok());
        match by_own.map_or_else(|| p12::decrypt(key, self.password.unwrap_or_default()), Ok) {
            Ok(key) => Ok(key.to_vec()),
            Err(Fault::WrongPassword) if self.password.is_none() => self.wrong_password(),
            Err(fault) => unreadable(&fault),
        }
    }

    fn wrong_password<T>(&self) -> Result<T, TlsError> {
        let fault = if self.password.is_some() { "wrong" } else { "missing" };
        refuse(format!("{}.password is {fault}", self.prefix))
    }
}

fn unreadable<T>(fault: &Fault) -> Result<T, TlsError> {
    refuse(match fault {
        Fault::Malformed => "the PKCS12 store is damaged or cut off".to_owned(),
        Fault::WrongPassword => "ssl.key.password is wrong or missing".to_owned(),
        Fault::Algorithm(name) => {
            format!("it is protected by an obsolete or unknown algorithm ({name}): {REWRITE}")
        }
    })
}

/// Checks that the key belongs to the chain, and that peers can take the chain.
fn certify(
    key: PrivateKeyDer<'static>,
    chain: Chain,
    strength: Strength,
) -> Result<CertifiedKey, TlsError> {
    let parsed = chain.iter().map(|der| parse(der)).collect::<Result<Vec<_>, _>>()?;
    let [leaf, issuers @ ..] = &parsed[..] else {
        return refuse("the key has no certificate: add its chain");
    };
    strength.check(leaf)?;
    let mut issuers = issuers.iter().filter(|issuer| !is_self_issued(issuer));
    issuers.try_for_each(|issuer| strength.check(issuer))?;
    let Ok(key) = any_supported_type(&key) else {
        return blame(leaf, "has an unusable key: use RSA, P-256, P-384, P-521 or Ed25519");
    };
    if key.public_key().is_none_or(|public| public.as_ref() != leaf.public_key().raw) {
        return blame(leaf, "does not belong to the private key: put the key's own one first");
    }
    Ok(CertifiedKey::new(chain, key))
}
