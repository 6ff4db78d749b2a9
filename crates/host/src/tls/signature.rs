//! Verifies signatures against the bare key of a certificate.

use aws_lc_rs::signature::{self as lc, RsaPssSaltLength, VerificationAlgorithm};
use rustls::pki_types::SignatureVerificationAlgorithm;
use x509_parser::oid_registry::{
    OID_KEY_TYPE_EC_PUBLIC_KEY, OID_NIST_HASH_SHA256, OID_NIST_HASH_SHA384, OID_NIST_HASH_SHA512,
    OID_PKCS1_RSAENCRYPTION, OID_PKCS1_RSASSAPSS, OID_PKCS1_SHA1WITHRSA,
};
use x509_parser::prelude::X509Certificate;
use x509_parser::signature_algorithm::RsaSsaPssParams;

use super::ber::fields;
use super::certificate::ECDSA_WITH_SHA1;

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

/// Whether the key of `issuer` has signed `certificate`: by one of `algorithms`, by RSASSA-PSS with
/// any salt, or with SHA-1. The caller decides whether SHA-1 is strong enough.
pub(super) fn has_issued(
    issuer: &X509Certificate<'_>,
    certificate: &X509Certificate<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
) -> bool {
    let algorithm = &certificate.signature_algorithm;
    if *algorithm != certificate.tbs_certificate.signature {
        return false;
    }
    let message = certificate.tbs_certificate.as_ref();
    let signature = &certificate.signature_value.data;
    let key = issuer.public_key();
    let verifies = |by: &dyn VerificationAlgorithm| {
        by.verify_sig(&key.subject_public_key.data, message, signature).is_ok()
    };
    let key_kind = &key.algorithm.algorithm;
    if algorithm.algorithm == OID_PKCS1_RSASSAPSS {
        let is_rsa = [OID_PKCS1_RSAENCRYPTION, OID_PKCS1_RSASSAPSS].contains(key_kind);
        let parameters = algorithm.parameters().and_then(|any| RsaSsaPssParams::try_from(any).ok());
        return is_rsa && parameters.as_ref().and_then(pss).is_some_and(|by| verifies(&by));
    }
    if algorithm.algorithm == OID_PKCS1_SHA1WITHRSA {
        return *key_kind == OID_PKCS1_RSAENCRYPTION
            && verifies(&lc::RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY);
    }
    if algorithm.algorithm.to_id_string() == ECDSA_WITH_SHA1 {
        return *key_kind == OID_KEY_TYPE_EC_PUBLIC_KEY
            && (verifies(&lc::ECDSA_P256_SHA1_ASN1) || verifies(&lc::ECDSA_P521_SHA1_ASN1));
    }
    let named = field(certificate.as_raw(), 1);
    let mut algorithms = algorithms.to_vec();
    algorithms.retain(|algorithm| Some(algorithm.signature_alg_id().as_ref()) == named);
    has_signed(issuer, &algorithms, message, signature)
}

/// The mask always has the hash of the message, so a signature with another mask fails.
fn pss(parameters: &RsaSsaPssParams<'_>) -> Option<lc::RsaParameters> {
    let known = [
        (OID_NIST_HASH_SHA256, &lc::RSA_PSS_2048_8192_SHA256),
        (OID_NIST_HASH_SHA384, &lc::RSA_PSS_2048_8192_SHA384),
        (OID_NIST_HASH_SHA512, &lc::RSA_PSS_2048_8192_SHA512),
    ];
    let (_, by) = known.iter().find(|(hash, _)| hash == parameters.hash_algorithm_oid())?;
    let salt = RsaPssSaltLength::Custom(parameters.salt_length().try_into().ok()?);
    Some(by.copy_with_pss_salt_length(salt))
}

/// The content of a field of a sequence.
fn field(sequence: &[u8], index: usize) -> Option<&[u8]> {
    Some(fields(sequence)?.get(index)?.data)
}
