//! Encryption and integrity by a password: PBES2 (RFC 8018) and the schemes of PKCS12 (RFC 7292).

use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt, KeyIvInit};
use hmac::digest::block_api::BlockSizeUser;
use hmac::digest::{Digest, FixedOutputReset};
use hmac::{KeyInit, Mac, SimpleHmac};
use pkcs8::der::Decode;
use pkcs8::pkcs5::pbes2;
use pkcs12::kdf::{Pkcs12KeyType, derive_key};
use sha1::Sha1;
use x509_parser::asn1_rs::{Any, ToDer};
use zeroize::Zeroizing;

use super::ber::{elements, fields, octets, oid};
use super::limits::MAX_PASSWORD_ROUNDS;

const PBES2: &str = "1.2.840.113549.1.5.13";
const TRIPLE_DES: &str = "1.2.840.113549.1.12.1.3";
const RC2_128: &str = "1.2.840.113549.1.12.1.5";
const RC2_40: &str = "1.2.840.113549.1.12.1.6";

/// The block of 3DES and RC2.
const BLOCK_BYTES: usize = 8;

/// Why protected content stays closed.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Malformed,
    WrongPassword,
    /// The identifier of an algorithm that is not supported, such as RC4 or DES.
    Algorithm(String),
}

type Plain = Zeroizing<Vec<u8>>;

/// The key in an `EncryptedPrivateKeyInfo`, in PKCS #8.
pub(super) fn decrypt_key(info: &[u8], password: &str) -> Result<Plain, Fault> {
    let parts = fields(info).ok_or(Fault::Malformed)?;
    let [algorithm, encrypted] = &parts[..] else { return Err(Fault::Malformed) };
    decrypt(algorithm, &octets(encrypted).ok_or(Fault::Malformed)?, password)
}

/// Decrypts one ASN.1 element.
pub(super) fn decrypt(algorithm: &Any<'_>, data: &[u8], password: &str) -> Result<Plain, Fault> {
    let parts = elements(algorithm.data).ok_or(Fault::Malformed)?;
    let [name, parameters] = &parts[..] else { return Err(Fault::Malformed) };
    let name = oid(name).ok_or(Fault::Malformed)?;
    let candidates = match name.as_str() {
        PBES2 => by_pbes2(parameters, data, password)?,
        TRIPLE_DES => by_pkcs12::<des::TdesEde3>(24, parameters, data, password)?,
        RC2_128 => by_pkcs12::<rc2::Rc2>(16, parameters, data, password)?,
        RC2_40 => by_pkcs12::<rc2::Rc2>(5, parameters, data, password)?,
        _ => return Err(Fault::Algorithm(name)),
    };
    // One wrong password in 256 gives a right padding.
    let is_element = |plain: &Plain| elements(plain).is_some_and(|all| all.len() == 1);
    candidates.into_iter().find(is_element).ok_or(Fault::WrongPassword)
}

/// Checks the `MacData` of a PKCS12 store against its content.
pub(super) fn check_mac(mac: &Any<'_>, content: &[u8], password: &str) -> Result<(), Fault> {
    let read = || {
        let parts = elements(mac.data)?;
        let (digest, derivation) = parts.split_first()?;
        let digest = elements(digest.data)?;
        let hash = oid(elements(digest.first()?.data)?.first()?)?;
        Some((hash, octets(digest.get(1)?)?, Derivation::read(derivation)?))
    };
    let (hash, expected, derivation) = read().ok_or(Fault::Malformed)?;
    let has_mac = match hash.as_str() {
        "1.3.14.3.2.26" => Derivation::has_mac::<Sha1>,
        "2.16.840.1.101.3.4.2.1" => Derivation::has_mac::<sha2::Sha256>,
        "2.16.840.1.101.3.4.2.2" => Derivation::has_mac::<sha2::Sha384>,
        "2.16.840.1.101.3.4.2.3" => Derivation::has_mac::<sha2::Sha512>,
        "2.16.840.1.101.3.4.2.4" => Derivation::has_mac::<sha2::Sha224>,
        "2.16.840.1.101.3.4.2.5" => Derivation::has_mac::<sha2::Sha512_224>,
        "2.16.840.1.101.3.4.2.6" => Derivation::has_mac::<sha2::Sha512_256>,
        _ => return Err(Fault::Algorithm(hash)),
    };
    let fits =
        encodings(password).iter().any(|encoded| has_mac(&derivation, encoded, content, &expected));
    if fits { Ok(()) } else { Err(Fault::WrongPassword) }
}

fn by_pbes2(parameters: &Any<'_>, data: &[u8], password: &str) -> Result<Vec<Plain>, Fault> {
    let der = parameters.to_der_vec().map_err(|_| Fault::Malformed)?;
    let scheme = pbes2::Parameters::from_der(&der).ok().filter(|scheme| {
        scheme.kdf.pbkdf2().is_some_and(|kdf| kdf.iteration_count <= MAX_PASSWORD_ROUNDS)
    });
    let scheme = scheme.ok_or_else(|| Fault::Algorithm(PBES2.to_owned()))?;
    Ok(Vec::from_iter(scheme.decrypt(password, data).ok().map(Zeroizing::new)))
}

fn by_pkcs12<Cipher: BlockCipherDecrypt + KeyInit>(
    key_bytes: usize,
    parameters: &Any<'_>,
    data: &[u8],
    password: &str,
) -> Result<Vec<Plain>, Fault> {
    let derivation = elements(parameters.data).and_then(|parts| Derivation::read(&parts));
    let derivation = derivation.ok_or(Fault::Malformed)?;
    let decrypt = |password: &Plain| {
        let key = derivation.key::<Sha1>(password, Pkcs12KeyType::EncryptionKey, key_bytes)?;
        let iv = derivation.key::<Sha1>(password, Pkcs12KeyType::Iv, BLOCK_BYTES)?;
        let cipher = cbc::Decryptor::<Cipher>::new_from_slices(&key, &iv).ok()?;
        cipher.decrypt_padded_vec::<Pkcs7>(data).ok().map(Zeroizing::new)
    };
    Ok(encodings(password).iter().filter_map(decrypt).collect())
}

/// UTF-16 with a zero at its end. Some programs leave the zero out of the empty password.
fn encodings(password: &str) -> Vec<Plain> {
    let ended = password.encode_utf16().chain([0]).flat_map(u16::to_be_bytes).collect();
    let all = [ended].into_iter().chain(password.is_empty().then(Vec::new));
    all.map(Zeroizing::new).collect()
}

/// The parameters with which PKCS12 derives keys.
struct Derivation {
    salt: Vec<u8>,
    rounds: i32,
}

impl Derivation {
    fn read(parts: &[Any<'_>]) -> Option<Derivation> {
        let rounds = parts.get(1).map_or(Some(1), |rounds| rounds.as_u32().ok())?;
        let rounds = Some(rounds).filter(|rounds| *rounds <= MAX_PASSWORD_ROUNDS)?;
        Some(Derivation { salt: octets(parts.first()?)?, rounds: rounds.cast_signed() })
    }

    fn key<Hash: Digest + FixedOutputReset + BlockSizeUser>(
        &self,
        password: &[u8],
        purpose: Pkcs12KeyType,
        bytes: usize,
    ) -> Option<Plain> {
        derive_key::<Hash>(password, &self.salt, purpose, self.rounds, bytes).ok().map(Plain::new)
    }

    fn has_mac<Hash: Digest + FixedOutputReset + BlockSizeUser>(
        &self,
        password: &[u8],
        content: &[u8],
        expected: &[u8],
    ) -> bool {
        let key = self.key::<Hash>(password, Pkcs12KeyType::Mac, <Hash as Digest>::output_size());
        let mac = key.and_then(|key| SimpleHmac::<Hash>::new_from_slice(&key).ok());
        mac.is_some_and(|mac| mac.chain_update(content).verify_slice(expected).is_ok())
    }
}
