//! TLS by Kafka's `ssl.*` settings, for the side that accepts and for the side that connects.
//!
//! [`TlsSettings`] holds the values and the content of the files that they name. [`Tls`] opens the
//! stores and turns a [`BoxStream`] into an encrypted one. An encrypted stream buffers what the
//! socket does not take at once, so a writer must flush it.
//!
//! A simulation has no TLS: rustls takes time and random bytes from the machine.

mod ber;
mod certificate;
mod constraints;
mod error;
mod jks;
mod limits;
mod p12;
mod password;
mod path;
mod pem;
mod settings;
mod signature;
mod store;
mod stream;
mod subject;
mod suites;
mod trust;
mod verifier;

#[cfg(test)]
pub(crate) mod tests;

use std::sync::Arc;
use std::{fmt, io};

use millrace_model::limits::TLS_BUFFER_BYTES;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, HandshakeKind, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::{BoxStream, Disk};
pub use certificate::{ALLOW_SHA1, Certificate};
pub use error::TlsError;
use error::{both, explain};
use path::Role;
use settings::ClientAuth;
pub use settings::{Lookup, SETTINGS, TlsSettings};
use stream::{ReadAhead, TlsStream};
use suites::Suites;
use trust::Trust;
use verifier::Verifier;

/// A key, the trusted certificates and a session cache of their own; cheap to clone.
#[derive(Clone)]
pub struct Tls {
    /// `None` without a key store.
    acceptor: Option<TlsAcceptor>,
    connector: TlsConnector,
    verifier: Arc<Verifier>,
    chain: Arc<[Certificate]>,
    warnings: Arc<[String]>,
}

impl Tls {
    /// [`TlsSettings::read`] and [`Tls::new`] in one step, with the errors of both.
    pub fn load(lookup: Lookup<'_>, disk: &dyn Disk) -> Result<Tls, TlsError> {
        Tls::new(&TlsSettings::read(lookup, disk)?)
    }

    /// Opens the stores. Deriving keys from their passwords blocks for some milliseconds.
    ///
    /// # Errors
    /// If a store cannot be read or opened, its key cannot be used, or no protocol or suite is left.
    /// The error names all of these.
    pub fn new(settings: &TlsSettings) -> Result<Tls, TlsError> {
        let mut warnings = settings.warnings();
        let suites = Suites::select(settings, &mut warnings);
        let strength = settings.strength();
        let key = store::own_key(settings, &mut warnings);
        let trusted = store::trusted(settings, &mut warnings);
        let (suites, (key, trusted)) = both(suites, both(key, trusted))?;
        let verifier = Arc::new(Verifier {
            trust: Trust::new(trusted, &suites.provider, strength),
            client_auth: settings.client_auth()?,
            checks_host: settings.checks_host(),
        });
        let chain = key.iter().flat_map(|key| &key.cert).map(|der| Certificate::from_der(der));
        let chain = chain.collect::<Result<_, _>>()?;
        let (acceptor, connector) = both_sides(&suites, &verifier, key)
            .map_err(|error| TlsError(format!("the ssl settings do not fit together: {error}")))?;
        Ok(Tls { acceptor, connector, verifier, chain, warnings: warnings.into() })
    }

    /// What the operator should know about the settings, one sentence each.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// This side's certificate, then its issuers. Empty without a key store.
    pub fn chain(&self) -> &[Certificate] {
        &self.chain
    }

    /// The trusted certificate of the issuer of [`Tls::chain`]; of several, the last to expire.
    pub fn own_authority(&self) -> Option<Certificate> {
        let issuer = certificate::parse(&self.chain.last()?.der).ok()?.issuer().as_raw().to_vec();
        let trust = &self.verifier.trust;
        let named = trust.subjects.iter().zip(&trust.certificates);
        let issuers = named.filter(|(subject, _)| subject.as_ref() == issuer);
        issuers
            .filter_map(|(_, der)| Certificate::from_der(der).ok())
            .max_by_key(|issuer| issuer.not_after)
    }

    /// Completes the handshake as the server. Returns the subject of the client's certificate too,
    /// if the client has sent one. The caller sets the time limit.
    ///
    /// # Errors
    /// `InvalidData` if either side refuses the other; else the error of the socket.
    pub async fn accept(&self, stream: BoxStream) -> io::Result<(BoxStream, Option<String>)> {
        let no_key = || TlsError("accepting TLS needs a key: set ssl.keystore.location".into());
        let acceptor = self.acceptor.as_ref().ok_or_else(no_key)?;
        let handshake = Box::pin(acceptor.accept(ReadAhead::new(stream)));
        let mut stream = handshake.await.map_err(explain)?;
        let session = stream.get_mut().1;
        session.set_buffer_limit(Some(TLS_BUFFER_BYTES));
        let mut subject = None;
        if let Some([leaf, issuers @ ..]) = session.peer_certificates() {
            // A session must not outlive its certificate by being resumed again and again.
            if session.handshake_kind() == Some(HandshakeKind::Resumed) {
                self.verifier.trust.check(leaf, issuers, Role::Client, UnixTime::now())?;
            }
            subject = Some(Certificate::from_der(leaf)?.subject);
        }
        Ok((Box::new(TlsStream::new(stream.into())), subject))
    }

    /// Completes the handshake as a client of `host`. The caller sets the time limit.
    ///
    /// # Errors
    /// As [`Tls::accept`]. With TLS 1.3, the server's refusal is the error of the first read.
    pub async fn connect(&self, stream: BoxStream, host: &str) -> io::Result<BoxStream> {
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())
            .map_err(|_| TlsError(format!("{host} is neither a host name nor an IP address")))?;
        let handshake = Box::pin(self.connector.connect(name, ReadAhead::new(stream)));
        let mut stream = handshake.await.map_err(explain)?;
        stream.get_mut().1.set_buffer_limit(Some(TLS_BUFFER_BYTES));
        Ok(Box::new(TlsStream::new(stream.into())))
    }

    /// Fails with the reason if the trust store would refuse a client with this chain now.
    pub fn check_client(&self, chain: &[Certificate]) -> Result<(), TlsError> {
        self.check(chain, Role::Client)
    }

    /// Fails with the reason if two nodes with these stores would refuse each other, whatever their
    /// host names are (Kafka's `SslEngineValidator`).
    pub fn check_own_chain(&self) -> Result<(), TlsError> {
        if self.verifier.client_auth != ClientAuth::None {
            self.check(&self.chain, Role::Client)?;
        }
        self.check(&self.chain, Role::Server)
    }

    fn check(&self, chain: &[Certificate], role: Role) -> Result<(), TlsError> {
        let [leaf, issuers @ ..] = chain else {
            return Err(TlsError("there is no certificate: set ssl.keystore.location".into()));
        };
        let issuers: Vec<_> = issuers.iter().map(|issuer| issuer.der.clone()).collect();
        self.verifier.trust.check(&leaf.der, &issuers, role, UnixTime::now())
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Tls").field(&self.chain.first().map(|leaf| &leaf.subject)).finish()
    }
}

fn both_sides(
    suites: &Suites,
    verifier: &Arc<Verifier>,
    key: Option<CertifiedKey>,
) -> Result<(Option<TlsAcceptor>, TlsConnector), rustls::Error> {
    let client = ClientConfig::builder_with_provider(suites.provider.clone())
        .with_protocol_versions(&suites.offered)?
        .dangerous()
        .with_custom_certificate_verifier(verifier.clone());
    // A resolver takes a certificate of version 1, which `with_single_cert` refuses.
    let Some(key) = key.map(SingleCertAndKey::from).map(Arc::new) else {
        return Ok((None, Arc::new(client.with_no_client_auth()).into()));
    };
    let mut server = ServerConfig::builder_with_provider(suites.provider.clone())
        .with_protocol_versions(&suites.accepted)?
        .with_client_cert_verifier(verifier.clone())
        .with_cert_resolver(key.clone());
    // As in Java, the server chooses the suite and sends one session ticket.
    server.ignore_client_order = true;
    server.send_tls13_tickets = 1;
    Ok((Some(Arc::new(server).into()), Arc::new(client.with_client_cert_resolver(key)).into()))
}
