//! A SASL login in Kafka's frames, on a new connection or again on one in use (KIP-152, KIP-368).

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_host::BoxStream;
use millrace_host::gssapi::Initiating;
use millrace_model::ErrorCode;
use millrace_protocol::api::ApiKey;
use millrace_protocol::messages::sasl_authenticate_request::SaslAuthenticateRequest;
use millrace_protocol::messages::sasl_handshake_request::SaslHandshakeRequest;
use millrace_security::{ClientCredential, ClientLogin, Mechanism};
use tokio::time::Instant;

use super::dial::{Dialer, Versions};
use super::frames::{api_of, decode, encode, read_frame, write_frame};
use super::requests::KafkaRequest;
use crate::{ClientError, Sasl};

/// Marks the frames of a login. Those of other requests are never negative.
pub(super) const LOGIN_CORRELATION_ID: i32 = -2;

/// The version of SaslHandshake and SaslAuthenticate. It is the first that tells the lifetime of a
/// session. Kafka 2.1 has only version 0 of SaslAuthenticate.
const VERSION: i16 = 1;

/// Brokers close a connection that logs in more often.
const MIN_RENEWAL_INTERVAL: Duration = Duration::from_secs(1);

/// How long the search for a better error message may take.
const PROBE_LIMIT: Duration = Duration::from_secs(1);

const NO_SASL: &str =
    "this listener takes no SASL login; set security.protocol to PLAINTEXT or SSL";

const NO_NODE_SECRET: &str = "this listener does not take millrace.node.secret; use the \
                              inter-broker listener or a controller listener of a node that has one";

/// Carries one frame to the broker and brings its answer.
pub(super) trait Exchange: Send {
    fn exchange<'a>(&'a mut self, frame: &'a [u8]) -> BoxFuture<'a, io::Result<Bytes>>;
}

impl Exchange for BoxStream {
    fn exchange<'a>(&'a mut self, frame: &'a [u8]) -> BoxFuture<'a, io::Result<Bytes>> {
        Box::pin(async move {
            write_frame(self, frame).await?;
            read_frame(self).await
        })
    }
}

/// The time for which a login holds.
#[derive(Default)]
pub(super) struct Session {
    renew_at: Option<Instant>,
}

struct Login<'a> {
    dialer: &'a Dialer,
    versions: &'a Versions,
    wire: &'a mut dyn Exchange,
    session: Session,
}

impl Session {
    /// Logs in, if the security protocol has SASL.
    pub(super) async fn begin(
        dialer: &Dialer,
        versions: &Versions,
        wire: &mut dyn Exchange,
    ) -> Result<Session, ClientError> {
        let Some(sasl) = dialer.security.sasl() else { return Ok(Session::default()) };
        if !versions.contains_key(&ApiKey::SaslAuthenticate.code()) {
            return Err(dialer.login_failed(NO_SASL));
        }
        let mut login = Login { dialer, versions, wire, session: Session::default() };
        login.choose(sasl.mechanism()).await?;
        match sasl {
            Sasl::Fixed(credential) => login.prove(credential).await?,
            Sasl::Tokens(source) => {
                let credential =
                    source.credential().await.map_err(|why| dialer.login_failed(why))?;
                login.prove(&credential).await?;
            }
            Sasl::Kerberos { initiator, service, .. } => {
                login.show_ticket(initiator.begin(service, &dialer.host_name)).await?
            }
        }
        Ok(login.session)
    }

    /// Whether the next request needs a new login first.
    pub(super) fn is_due(&self, dialer: &Dialer) -> bool {
        self.renew_at.is_some_and(|at| dialer.host.clock.now() >= at)
    }
}

/// Asks a listener for its mechanisms on a connection of its own, and fails if it has any.
pub(super) async fn check_not_required(dialer: &Dialer) -> Result<(), ClientError> {
    let asking = async {
        let (mut stream, versions) = dialer.connect().await.ok()?;
        versions.get(&ApiKey::SaslHandshake.code())?;
        let mut login =
            Login { dialer, versions: &versions, wire: &mut stream, session: Session::default() };
        login.call(&handshake(Mechanism::Plain)).await.ok()
    };
    match tokio::time::timeout(PROBE_LIMIT, asking).await {
        Ok(Some(answer)) if !answer.mechanisms.is_empty() => Err(dialer.login_failed(format!(
            "this listener requires a login; set security.protocol=SASL_{}, sasl.jaas.config, and \
             sasl.mechanism to one of {}",
            dialer.security.protocol(),
            answer.mechanisms.join(", ")
        ))),
        _ => Ok(()),
    }
}

impl Login<'_> {
    async fn choose(&mut self, mechanism: Mechanism) -> Result<(), ClientError> {
        let answer = self.call(&handshake(mechanism)).await?;
        match ErrorCode::from_code(answer.error_code) {
            Some(ErrorCode::IllegalSaslState) => Err(self.dialer.login_failed(NO_SASL)),
            Some(ErrorCode::UnsupportedSaslMechanism) if mechanism == Mechanism::Node => {
                Err(self.dialer.login_failed(NO_NODE_SECRET))
            }
            Some(ErrorCode::UnsupportedSaslMechanism) => Err(self.dialer.login_failed(format!(
                "this listener does not take {mechanism}; set sasl.mechanism to one of {}",
                answer.mechanisms.join(", ")
            ))),
            _ => ClientError::check(answer.error_code, None),
        }
    }

    async fn prove(&mut self, credential: &ClientCredential) -> Result<(), ClientError> {
        let dialer = self.dialer;
        let host = &dialer.host;
        let random = std::array::from_fn(|_| host.random.u64() as u8);
        let (mut login, first) = ClientLogin::start(credential, random, host.clock.wall());
        let mut next = Some(first);
        while let Some(message) = next {
            let answer = self.authenticate(message).await?;
            // Salting a password takes milliseconds.
            let step = host.tasks.blocking(move || login.step(&answer).map(|next| (login, next)));
            (login, next) = step.await.map_err(|why| dialer.login_failed(why))?;
        }
        Ok(())
    }

    async fn show_ticket(&mut self, mut login: Initiating) -> Result<(), ClientError> {
        let dialer = self.dialer;
        let mut challenge = Bytes::new();
        while !login.is_done() {
            let step = move || login.step(&challenge).map(|message| (login, message));
            let stepped = dialer.host.tasks.blocking(step).await;
            let (next, message) = stepped.map_err(|why| dialer.login_failed(why))?;
            login = next;
            challenge = self.authenticate(message).await?;
        }
        Ok(())
    }

    async fn authenticate(&mut self, message: Vec<u8>) -> Result<Bytes, ClientError> {
        let request = SaslAuthenticateRequest { auth_bytes: message.into(), ..Default::default() };
        let answer = self.call(&request).await?;
        if let Err(error) = ClientError::check(answer.error_code, None) {
            let told = answer.error_message.unwrap_or_else(|| error.to_string());
            let property = match self.dialer.security.sasl().map(Sasl::mechanism) {
                Some(Mechanism::Node) => "millrace.node.secret",
                _ => "sasl.jaas.config",
            };
            return Err(self.dialer.login_failed(format!(
                "{told}; check the credential in {property} (the broker's log has the reason)"
            )));
        }
        let lifetime_ms = u64::try_from(answer.session_lifetime_ms).ok().filter(|ms| *ms > 0);
        self.session.renew_at = lifetime_ms.and_then(|ms| {
            // The rest of the session's lifetime is for requests that are on their way. Kafka's
            // client leaves as much.
            let usable = Duration::from_millis(ms).mul_f64(0.85).max(MIN_RENEWAL_INTERVAL);
            self.dialer.host.clock.now().checked_add(usable)
        });
        Ok(answer.auth_bytes)
    }

    async fn call<R: KafkaRequest>(&mut self, request: &R) -> Result<R::Response, ClientError> {
        let version =
            self.versions.get(&R::API_KEY).map_or(VERSION, |(_, high)| VERSION.min(*high));
        let frame = encode(request, version, LOGIN_CORRELATION_ID, &self.dialer.client_id)?;
        let answer = self.wire.exchange(&frame).await.map_err(|error| self.dialer.broken(error))?;
        decode(&answer, api_of::<R>(), version)
    }
}

fn handshake(mechanism: Mechanism) -> SaslHandshakeRequest {
    SaslHandshakeRequest { mechanism: mechanism.name().to_owned() }
}
