//! Kerberos logins: both sides of the SASL mechanism GSSAPI (RFC 4752).
//!
//! The client sends a ticket, and the server proves that it could open it. The server then offers
//! security layers, and the client chooses one. As in Kafka, the only offer is "none".
//!
//! MIT's library does the cryptography and talks to the key distribution center. It is opened at
//! the first use, so a node without GSSAPI does not need it. All calls but `begin` may block.

mod library;

use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use millrace_model::limits::MAX_WAITING_KERBEROS_LOGINS;
use tokio::sync::Semaphore;

use crate::Mutex;
use library::{Context, Server, Usage};
pub use library::{GssError, default_realm, use_configuration};

/// The bit of the layer "none", and a largest message of zero bytes.
const NO_SECURITY_LAYER: [u8; 4] = [1, 0, 0, 0];

/// The options of a JAAS entry of `Krb5LoginModule`. Kerberos' defaults hold for what is `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Login {
    /// `principal`. For an acceptor, `*` means any principal of the keytab.
    pub principal: Option<String>,
    /// `keyTab`.
    pub keytab: Option<String>,
    /// `ticketCache`, for an initiator without a keytab.
    pub ticket_cache: Option<String>,
}

impl Login {
    fn principal(&self) -> Option<&str> {
        self.principal.as_deref().filter(|principal| *principal != "*")
    }

    /// Each context reads the keytab anew, so new keys need no restart.
    fn context(&self, usage: Usage) -> Result<Context, GssError> {
        let places: &[_] = match usage {
            Usage::Accept => &[(c"keytab", &self.keytab)],
            Usage::Initiate => &[(c"client_keytab", &self.keytab), (c"ccache", &self.ticket_cache)],
        };
        let given = places.iter().filter_map(|(kind, place)| Some((*kind, place.as_deref()?)));
        Context::new(usage, self.principal(), given).map_err(|why| {
            let principal = self.principal().unwrap_or("the default principal");
            let place = self.keytab.as_ref().or(self.ticket_cache.as_ref());
            let place = place.map(|place| format!(" from {place}")).unwrap_or_default();
            GssError(format!("cannot get Kerberos credentials of {principal}{place}: {why}"))
        })
    }
}

/// The server's side; cheap to clone.
#[derive(Clone, Debug)]
pub struct Acceptor {
    login: Arc<Login>,
    default_realm: Option<Arc<str>>,
}

impl Acceptor {
    /// An acceptor for tickets of the login's principal.
    ///
    /// # Errors
    /// If the library is missing, or the keytab has no key of the principal.
    pub fn new(login: &Login) -> Result<Acceptor, GssError> {
        login.context(Usage::Accept)?;
        let default_realm = default_realm().map(Arc::from);
        Ok(Acceptor { login: Arc::new(login.clone()), default_realm })
    }

    /// `default_realm` of krb5.conf.
    pub fn default_realm(&self) -> Option<&str> {
        self.default_realm.as_deref()
    }

    /// The login of one client.
    pub fn begin(&self) -> Accepting {
        Accepting { login: self.login.clone(), awaits: FromClient::Ticket }
    }
}

/// A client's login, as the server sees it.
pub struct Accepting {
    login: Arc<Login>,
    awaits: FromClient,
}

/// The message that a server awaits. From the ticket on it knows the client's principal.
enum FromClient {
    Ticket,
    Acknowledgement(Context, String),
    Choice(Context, String),
    Nothing,
}

/// What follows from a client's token.
#[derive(Debug, PartialEq, Eq)]
pub enum Accepted {
    /// The client must answer these bytes.
    Challenge(Vec<u8>),
    /// The login is complete. The mechanism has no last message.
    Done {
        /// For instance `alice@EXAMPLE.COM`.
        principal: String,
    },
}

impl Accepting {
    /// Takes the client's next token.
    ///
    /// # Errors
    /// The reason for the operator. The login has failed for good.
    pub fn step(&mut self, token: &[u8]) -> Result<Accepted, GssError> {
        match mem::replace(&mut self.awaits, FromClient::Nothing) {
            FromClient::Ticket => {
                let mut context = self.login.context(Usage::Accept)?;
                let (principal, proof) = context.accept(token)?;
                if proof.is_empty() {
                    return self.offer(context, principal);
                }
                self.awaits = FromClient::Acknowledgement(context, principal);
                Ok(Accepted::Challenge(proof))
            }
            FromClient::Acknowledgement(context, principal) => self.offer(context, principal),
            FromClient::Choice(mut context, principal) => {
                check_choice(&context.open(token)?, &principal, self.login.principal())?;
                Ok(Accepted::Done { principal })
            }
            FromClient::Nothing => Err(GssError("the GSSAPI login has ended".into())),
        }
    }

    fn offer(&mut self, mut context: Context, principal: String) -> Result<Accepted, GssError> {
        let offer = context.seal(&NO_SECURITY_LAYER)?;
        self.awaits = FromClient::Choice(context, principal);
        Ok(Accepted::Challenge(offer))
    }
}

/// Checks the client's layer and authorization id. The id never becomes the principal. Clients send
/// none, their own name in some form, or the name of the service (kafka-python).
fn check_choice(choice: &[u8], client: &str, service: Option<&str>) -> Result<(), GssError> {
    fn primary(name: &str) -> &str {
        name.split(['/', '@']).next().unwrap_or_default()
    }
    let id = String::from_utf8_lossy(after_layers(choice)?);
    if ["", primary(client), primary(service.unwrap_or_default())].contains(&primary(&id)) {
        return Ok(());
    }
    Err(GssError(format!("{client} asks for the authorization id of another user")))
}

/// The rest of an offer or a choice, if it has the layer "none".
fn after_layers(message: &[u8]) -> Result<&[u8], GssError> {
    match message {
        [layers, _, _, _, rest @ ..] if layers & NO_SECURITY_LAYER[0] != 0 => Ok(rest),
        _ => Err(GssError("the peer insists on a SASL security layer: use SASL_SSL".into())),
    }
}

/// The client's side; cheap to clone. With a keytab it gets and renews its tickets by itself.
#[derive(Clone, Debug)]
pub struct Initiator(Arc<Tickets>);

#[derive(Debug)]
struct Tickets {
    /// Locked while its ticket cache is used, because a renewal empties the cache.
    login: Mutex<Login>,
    waiting: Semaphore,
}

impl Initiator {
    /// An initiator that asks for no ticket before its first login.
    ///
    /// # Errors
    /// If the library is missing, or the keytab has no key of the principal.
    pub fn new(login: &Login) -> Result<Initiator, GssError> {
        static CACHES: AtomicU64 = AtomicU64::new(0);
        library::require()?;
        let mut login = login.clone();
        if login.keytab.is_some() {
            // An acceptor looks into the keytab without the key distribution center.
            login.context(Usage::Accept)?;
            let number = CACHES.fetch_add(1, Ordering::Relaxed);
            login.ticket_cache = Some(format!("MEMORY:millrace-{number}"));
        }
        let waiting = Semaphore::new(MAX_WAITING_KERBEROS_LOGINS);
        Ok(Initiator(Arc::new(Tickets { login: Mutex::new(login), waiting })))
    }

    /// A login at the server whose principal is `service/host`.
    pub fn begin(&self, service: &str, host: &str) -> Initiating {
        let server = Server { service: service.to_owned(), host: host.to_lowercase() };
        Initiating { tickets: self.0.clone(), server, stage: Stage::New }
    }
}

/// A login, as the client sees it.
pub struct Initiating {
    tickets: Arc<Tickets>,
    server: Server,
    stage: Stage,
}

enum Stage {
    New,
    AwaitsProof(Context),
    AwaitsOffer(Context),
    Done,
    Failed,
}

impl Initiating {
    /// Returns the token to send, even an empty one. The first challenge is empty.
    ///
    /// # Errors
    /// If there is no ticket, or the server does not prove who it is.
    pub fn step(&mut self, challenge: &[u8]) -> Result<Vec<u8>, GssError> {
        let token;
        (token, self.stage) = match mem::replace(&mut self.stage, Stage::Failed) {
            Stage::New => {
                let _waiting = self.tickets.waiting.try_acquire().map_err(|_| {
                    GssError("too many logins wait for the Kerberos key distribution center".into())
                })?;
                let login = self.tickets.login.lock();
                let mut context = login.context(Usage::Initiate)?;
                (context.initiate(&self.server, &[])?, Stage::AwaitsProof(context))
            }
            Stage::AwaitsProof(mut context) => {
                (context.initiate(&self.server, challenge)?, Stage::AwaitsOffer(context))
            }
            Stage::AwaitsOffer(mut context) => {
                after_layers(&context.open(challenge)?)?;
                (context.seal(&NO_SECURITY_LAYER)?, Stage::Done)
            }
            Stage::Done | Stage::Failed => {
                return Err(GssError("the GSSAPI login has ended".into()));
            }
        };
        Ok(token)
    }

    /// Whether [`Initiating::step`] has returned the last token.
    pub fn is_done(&self) -> bool {
        matches!(self.stage, Stage::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// CVE-2017-12610.
    #[test]
    fn another_authorization_id_or_a_security_layer_is_refused() {
        let is_taken = |choice: &str| {
            check_choice(choice.as_bytes(), "alice@TEST", Some("kafka/localhost@TEST")).is_ok()
        };
        for id in ["", "alice", "alice@TEST", "kafka@localhost"] {
            assert!(is_taken(&format!("\x01\0\0\0{id}")), "{id}");
        }
        for choice in ["\x01\0\0\0admin", "\x01\0\0\0admin@TEST", "\x04\0\0\0", "\x01", ""] {
            assert!(!is_taken(choice), "{choice:?}");
        }
    }

    #[test]
    fn a_missing_keytab_is_named_at_once() {
        let directory = tempfile::tempdir().unwrap();
        let keytab = directory.path().join("none.keytab").display().to_string();
        let principal = Some("kafka/localhost@TEST".to_owned());
        let login = Login { principal, keytab: Some(keytab.clone()), ticket_cache: None };
        assert!(Acceptor::new(&login).unwrap_err().0.contains(&keytab));
        assert!(Initiator::new(&login).is_err());
    }
}
