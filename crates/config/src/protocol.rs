//! The four security protocols of a listener.

/// How connections are secured, with the numbers of Kafka's `SecurityProtocol`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecurityProtocol {
    /// Neither TLS nor a login.
    Plaintext = 0,
    /// TLS; the client's certificate gives the principal.
    Ssl = 1,
    /// A login without TLS.
    SaslPlaintext = 2,
    /// A login within TLS.
    SaslSsl = 3,
}

use SecurityProtocol::{Plaintext, SaslPlaintext, SaslSsl, Ssl};

const ALL: [SecurityProtocol; 4] = [Plaintext, Ssl, SaslPlaintext, SaslSsl];

impl SecurityProtocol {
    /// The protocol of this name, in any case.
    pub fn parse(name: &str) -> Option<SecurityProtocol> {
        ALL.into_iter().find(|protocol| protocol.name().eq_ignore_ascii_case(name))
    }

    /// The protocol with this number.
    pub fn from_id(id: i16) -> Option<SecurityProtocol> {
        ALL.into_iter().find(|protocol| protocol.id() == id)
    }

    /// The protocol's number in registrations.
    pub fn id(self) -> i16 {
        self as i16
    }

    /// The protocol's name in properties.
    pub fn name(self) -> &'static str {
        match self {
            Plaintext => "PLAINTEXT",
            Ssl => "SSL",
            SaslPlaintext => "SASL_PLAINTEXT",
            SaslSsl => "SASL_SSL",
        }
    }

    /// Whether connections begin with a TLS handshake.
    pub fn has_tls(self) -> bool {
        matches!(self, Ssl | SaslSsl)
    }

    /// Whether clients log in.
    pub fn has_sasl(self) -> bool {
        matches!(self, SaslPlaintext | SaslSsl)
    }

    /// The protocol that logs clients in as this one does, with or without TLS.
    #[must_use]
    pub fn with_tls(self, tls: bool) -> SecurityProtocol {
        match (self.has_sasl(), tls) {
            (false, false) => Plaintext,
            (false, true) => Ssl,
            (true, false) => SaslPlaintext,
            (true, true) => SaslSsl,
        }
    }
}
