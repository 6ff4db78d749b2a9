//! What goes wrong with TLS, in an operator's words.

use std::io;
use std::sync::Arc;

use rustls::{AlertDescription as Alert, CertificateError, Error, InvalidMessage, OtherError};

/// Why settings, a store or a certificate are refused, in one sentence without secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TlsError(pub String);

impl From<TlsError> for io::Error {
    fn from(error: TlsError) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

/// Fails with this sentence.
pub(super) fn refuse<T>(why: impl Into<String>) -> Result<T, TlsError> {
    Err(TlsError(why.into()))
}

/// Both values, or the reasons of all that failed.
pub(super) fn both<A, B>(
    one: Result<A, TlsError>,
    other: Result<B, TlsError>,
) -> Result<(A, B), TlsError> {
    match (one, other) {
        (Ok(one), Ok(other)) => Ok((one, other)),
        (Err(one), Err(other)) => refuse(format!("{one}; {other}")),
        (Err(why), _) | (_, Err(why)) => Err(why),
    }
}

/// Carries the reason through rustls. The peer gets the alert `certificate_unknown`, as from Java.
pub(super) fn bad_certificate(why: TlsError) -> Error {
    CertificateError::Other(OtherError(Arc::new(why))).into()
}

/// Replaces the common errors of rustls by sentences that name a setting.
pub(super) fn explain(error: io::Error) -> io::Error {
    const COMPARE: &str = "compare ssl.enabled.protocols and ssl.cipher.suites of both sides";
    let sentence = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(Error::InvalidCertificate(CertificateError::Other(why))) => why.to_string(),
        Some(Error::NoCertificatesPresented) => {
            "the client sent no certificate, and ssl.client.auth is required: give the client a \
             key store whose issuer is in the listener's trust store"
                .to_owned()
        }
        Some(Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            "the peer does not speak TLS: compare the security protocol of both sides".to_owned()
        }
        Some(Error::PeerIncompatible(why)) => format!("the peer does not fit ({why:?}): {COMPARE}"),
        Some(Error::AlertReceived(alert @ (Alert::HandshakeFailure | Alert::ProtocolVersion))) => {
            format!("the peer refused the handshake ({alert:?}): {COMPARE}")
        }
        Some(Error::AlertReceived(Alert::CertificateRequired)) => {
            "the server requires a certificate: set ssl.keystore.location".to_owned()
        }
        Some(Error::AlertReceived(
            alert @ (Alert::BadCertificate
            | Alert::CertificateExpired
            | Alert::CertificateUnknown
            | Alert::UnknownCA),
        )) => format!(
            "the peer refused this side's certificate ({alert:?}): check its dates, its host \
             names and the peer's trust store"
        ),
        _ => return error,
    };
    TlsError(sentence).into()
}
