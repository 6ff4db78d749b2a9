//! Answers rustls' questions about a peer: is its certificate good, and does it hold the key?
//!
//! Signatures are checked against the bare key, because rustls cannot read version 1 certificates.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::verify_tls13_signature_with_raw_key;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::certificate::{check_host, parse};
use super::error::bad_certificate;
use super::path::Role;
use super::settings::ClientAuth;
use super::signature::has_signed;
use super::trust::Trust;

/// Java refuses a handshake message above 32 KiB. Names of more bytes than this are not sent, which
/// lets the client choose any certificate.
const MAX_HINT_BYTES: usize = 30_000;

type Verdict = Result<HandshakeSignatureValid, Error>;

#[derive(Debug)]
pub(super) struct Verifier {
    pub trust: Trust,
    pub client_auth: ClientAuth,
    pub checks_host: bool,
}

impl Verifier {
    fn check_tls12(&self, message: &[u8], leaf: &[u8], signed: &DigitallySignedStruct) -> Verdict {
        let leaf = parse(leaf).map_err(bad_certificate)?;
        let is_signed = self.trust.algorithms.mapping.iter().any(|(scheme, algorithms)| {
            *scheme == signed.scheme && has_signed(&leaf, algorithms, message, signed.signature())
        });
        if !is_signed {
            return Err(CertificateError::BadSignature.into());
        }
        Ok(HandshakeSignatureValid::assertion())
    }

    fn check_tls13(&self, message: &[u8], leaf: &[u8], signed: &DigitallySignedStruct) -> Verdict {
        let leaf = parse(leaf).map_err(bad_certificate)?;
        let key = leaf.public_key().raw.into();
        verify_tls13_signature_with_raw_key(message, &key, signed, &self.trust.algorithms)
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.trust.check(leaf, issuers, Role::Server, now).map_err(bad_certificate)?;
        if self.checks_host {
            // webpki applies name constraints to alternative names only.
            let chain = issuers.iter().map(|der| &der[..]).chain([&leaf[..]]);
            let may_use_common_name = !self.trust.constrains_names(chain);
            let leaf = parse(leaf).map_err(bad_certificate)?;
            check_host(&leaf, &host.to_str(), may_use_common_name).map_err(bad_certificate)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Verdict {
        self.check_tls12(message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Verdict {
        self.check_tls13(message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for Verifier {
    fn offer_client_auth(&self) -> bool {
        self.client_auth != ClientAuth::None
    }

    fn client_auth_mandatory(&self) -> bool {
        self.client_auth == ClientAuth::Required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        let bytes: usize = self.trust.subjects.iter().map(|name| name.as_ref().len() + 2).sum();
        if bytes <= MAX_HINT_BYTES { &self.trust.subjects } else { &[] }
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.trust.check(leaf, issuers, Role::Client, now).map_err(bad_certificate)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Verdict {
        self.check_tls12(message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Verdict {
        self.check_tls13(message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}
