//! The public keys of an identity provider (RFC 7517), and signatures by them (RFC 7518).
//!
//! The key decides which algorithms count. A token can only choose among those, so neither `none`
//! nor an HMAC with a public key as its secret can pass.

use aws_lc_rs::signature::{
    self, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};
use serde_json::Value;

use super::jwt::{Jwt, decode};
use crate::error::shown;
use crate::{LoginError, SettingError};

/// Keys that are tried for one token, which matters if it names none.
const MAX_KEYS_TRIED: usize = 8;

/// The keys of a JSON web key set that can verify signatures.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeySet(Vec<Key>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Key {
    id: Option<String>,
    /// The only algorithm of this key, if the set names one.
    algorithm: Option<String>,
    material: Material,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Material {
    Rsa { modulus: Vec<u8>, exponent: Vec<u8> },
    Curve { name: String, point: Vec<u8> },
}

impl KeySet {
    /// Reads `{"keys": [...]}`. Keys for encryption, shared secrets and unknown kinds are left out.
    ///
    /// # Errors
    /// If this is no key set, or it has keys and none is left.
    pub fn parse(json: &[u8]) -> Result<KeySet, SettingError> {
        let listed = listed_keys(json)?;
        let keys = Vec::from_iter(listed.iter().filter_map(Key::parse));
        if keys.is_empty() && !listed.is_empty() {
            let problem = "the key set has no key for signatures under \"keys\"; it needs RSA of \
                           2048 to 8192 bits, P-256, P-384, P-521 or Ed25519";
            return Err(SettingError(problem.to_owned()));
        }
        Ok(KeySet(keys))
    }

    /// Reads a set that replaces another. It counts also without a usable key, since the provider
    /// has then withdrawn the old ones.
    ///
    /// # Errors
    /// If it is no key set.
    pub fn parse_renewed(json: &[u8]) -> Result<KeySet, SettingError> {
        Ok(KeySet(listed_keys(json)?.iter().filter_map(Key::parse).collect()))
    }

    /// The number of keys.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether no token can pass.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contains(&self, id: &str) -> bool {
        self.0.iter().any(|key| key.id.as_deref() == Some(id))
    }

    pub(super) fn verify(&self, token: &Jwt<'_>) -> Result<(), LoginError> {
        let id = token.key_id();
        let named = self.0.iter().filter(|key| id.is_none() || key.id.as_deref() == id);
        let verdict = named.filter_map(|key| key.verifies(token)).take(MAX_KEYS_TRIED).max();
        Err(LoginError::new(match (verdict, id) {
            (Some(true), _) => return Ok(()),
            (Some(false), _) => "the token's signature is wrong".to_owned(),
            (None, Some(id)) if !self.contains(id) => {
                format!("the key set lacks the token's key '{}'", shown(id))
            }
            (None, _) => {
                format!("no key allows the token's algorithm '{}'", shown(token.algorithm()))
            }
        }))
    }
}

fn listed_keys(json: &[u8]) -> Result<Vec<Value>, SettingError> {
    let set: Value = serde_json::from_slice(json)
        .map_err(|error| SettingError(format!("the key set is not JSON: {error}")))?;
    let listed = set["keys"].as_array().cloned();
    listed.ok_or_else(|| SettingError("the key set has no list under \"keys\"".to_owned()))
}

impl Key {
    fn parse(key: &Value) -> Option<Key> {
        let operations = key["key_ops"].as_array();
        if key.get("use").is_some_and(|usage| usage != "sig")
            || operations.is_some_and(|list| !list.iter().any(|entry| entry == "verify"))
        {
            return None;
        }
        let text = |name: &str| key[name].as_str().map(str::to_owned);
        let bytes = |name: &str| decode(key[name].as_str()?);
        // Providers written in Java add and drop leading zeros.
        let number = |name: &str| -> Option<Vec<u8>> {
            Some(bytes(name)?.into_iter().skip_while(|byte| *byte == 0).collect())
        };
        let point = |width: usize| {
            let mut uncompressed = vec![4];
            for coordinate in [number("x")?, number("y")?] {
                uncompressed.extend(vec![0; width.checked_sub(coordinate.len())?]);
                uncompressed.extend(coordinate);
            }
            Some(Material::Curve { name: text("crv")?, point: uncompressed })
        };
        let material = match (key["kty"].as_str()?, key["crv"].as_str()) {
            ("RSA", _) => Material::Rsa {
                modulus: number("n").filter(|modulus| (256..=1024).contains(&modulus.len()))?,
                exponent: number("e")?,
            },
            ("EC", Some("P-256")) => point(32)?,
            ("EC", Some("P-384")) => point(48)?,
            ("EC", Some("P-521")) => point(66)?,
            ("OKP", Some("Ed25519")) => Material::Curve { name: text("crv")?, point: bytes("x")? },
            _ => return None,
        };
        Some(Key { id: text("kid"), algorithm: text("alg"), material })
    }

    /// Whether the signature is this key's; `None` if the key is not for the token's algorithm.
    fn verifies(&self, token: &Jwt<'_>) -> Option<bool> {
        let algorithm = token.algorithm();
        let signed = token.signed.as_bytes();
        if self.algorithm.as_ref().is_some_and(|only| only != algorithm) {
            return None;
        }
        let verified = match &self.material {
            Material::Rsa { modulus, exponent } => {
                let scheme = match algorithm {
                    "RS256" => &signature::RSA_PKCS1_2048_8192_SHA256,
                    "RS384" => &signature::RSA_PKCS1_2048_8192_SHA384,
                    "RS512" => &signature::RSA_PKCS1_2048_8192_SHA512,
                    "PS256" => &signature::RSA_PSS_2048_8192_SHA256,
                    "PS384" => &signature::RSA_PSS_2048_8192_SHA384,
                    "PS512" => &signature::RSA_PSS_2048_8192_SHA512,
                    _ => return None,
                };
                RsaPublicKeyComponents { n: modulus, e: exponent }.verify(
                    scheme,
                    signed,
                    &token.signature,
                )
            }
            Material::Curve { name, point } => {
                let scheme: &'static dyn VerificationAlgorithm = match (name.as_str(), algorithm) {
                    ("P-256", "ES256") => &signature::ECDSA_P256_SHA256_FIXED,
                    ("P-384", "ES384") => &signature::ECDSA_P384_SHA384_FIXED,
                    ("P-521", "ES512") => &signature::ECDSA_P521_SHA512_FIXED,
                    ("Ed25519", "EdDSA") => &signature::ED25519,
                    _ => return None,
                };
                UnparsedPublicKey::new(scheme, point).verify(signed, &token.signature)
            }
        };
        Some(verified.is_ok())
    }
}
