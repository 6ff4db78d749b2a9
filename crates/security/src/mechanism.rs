//! The SASL mechanisms and their names.

use std::fmt;

/// A way to log in, as SaslHandshake names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Mechanism {
    /// Name and password in the clear (RFC 4616).
    Plain,
    /// Proof of a password or of a delegation token (RFC 5802, KIP-84, KIP-48).
    Scram(ScramHash),
    /// A JSON web token (RFC 7628, KIP-255, KIP-768).
    OAuthBearer,
    /// Kerberos (RFC 4752). Its exchange needs the system's library, so `host` has it.
    Gssapi,
    /// A node proves `millrace.node.secret` by the messages of SCRAM-SHA-512.
    Node,
}

/// The hash function of a SCRAM mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ScramHash {
    /// SCRAM-SHA-256.
    Sha256 = 1,
    /// SCRAM-SHA-512.
    Sha512 = 2,
}

/// The classes that an entry may name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginModule {
    /// `PlainLoginModule`.
    Plain,
    /// `ScramLoginModule`.
    Scram,
    /// `OAuthBearerLoginModule`.
    OAuthBearer,
    /// `Krb5LoginModule`.
    Kerberos,
}

impl Mechanism {
    /// The mechanism of this exact name.
    pub fn parse(name: &str) -> Option<Mechanism> {
        [Mechanism::Plain, Mechanism::OAuthBearer, Mechanism::Gssapi, Mechanism::Node]
            .into_iter()
            .find(|mechanism| mechanism.name() == name)
            .or_else(|| ScramHash::parse(name).map(Mechanism::Scram))
    }

    /// The name on the wire and in settings.
    pub fn name(self) -> &'static str {
        match self {
            Mechanism::Plain => "PLAIN",
            Mechanism::Scram(hash) => hash.name(),
            Mechanism::OAuthBearer => "OAUTHBEARER",
            Mechanism::Gssapi => "GSSAPI",
            Mechanism::Node => "MILLRACE-NODE",
        }
    }

    /// The class of the JAAS entry that configures this mechanism.
    pub fn login_module(self) -> LoginModule {
        match self {
            Mechanism::Plain => LoginModule::Plain,
            Mechanism::Scram(_) | Mechanism::Node => LoginModule::Scram,
            Mechanism::OAuthBearer => LoginModule::OAuthBearer,
            Mechanism::Gssapi => LoginModule::Kerberos,
        }
    }
}

impl fmt::Display for Mechanism {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

impl ScramHash {
    const ALL: [ScramHash; 2] = [ScramHash::Sha256, ScramHash::Sha512];

    /// The hash of a mechanism's name, such as `SCRAM-SHA-256`.
    pub fn parse(name: &str) -> Option<ScramHash> {
        Self::ALL.into_iter().find(|hash| hash.name() == name)
    }

    /// The hash of a mechanism's number in requests and records (KIP-554).
    pub fn from_code(code: i8) -> Option<ScramHash> {
        Self::ALL.into_iter().find(|hash| hash.code() == code)
    }

    /// The mechanism's number in requests and records.
    pub fn code(self) -> i8 {
        self as i8
    }

    /// The mechanism's name.
    pub fn name(self) -> &'static str {
        match self {
            ScramHash::Sha256 => "SCRAM-SHA-256",
            ScramHash::Sha512 => "SCRAM-SHA-512",
        }
    }
}

impl LoginModule {
    /// The full name of the Java class.
    pub fn class(self) -> &'static str {
        match self {
            Self::Plain => "org.apache.kafka.common.security.plain.PlainLoginModule",
            Self::Scram => "org.apache.kafka.common.security.scram.ScramLoginModule",
            Self::OAuthBearer => {
                "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule"
            }
            Self::Kerberos => "com.sun.security.auth.module.Krb5LoginModule",
        }
    }
}
