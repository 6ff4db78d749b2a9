//! One login, frame by frame, in the order of Kafka's `SaslServerAuthenticator`: at most one
//! ApiVersions, SaslHandshake, then the tokens. After a handshake of version 1 these come in
//! SaslAuthenticate requests, after version 0 bare. Any other request ends the connection.

use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_model::{ErrorCode, Principal, Timestamp};
use millrace_protocol::api::ApiKey;
use millrace_protocol::header::{decode_request_header, response_frame};
use millrace_protocol::messages::sasl_authenticate_request::SaslAuthenticateRequest;
use millrace_protocol::messages::sasl_authenticate_response::SaslAuthenticateResponse;
use millrace_protocol::messages::sasl_handshake_request::SaslHandshakeRequest;
use millrace_protocol::messages::sasl_handshake_response::SaslHandshakeResponse;
use millrace_protocol::{Message, Reader};
use millrace_security::Mechanism;
use tokio::time::Instant;

use super::exchange::{Exchange, Progress};
use super::{Authenticator, node_secret};
use crate::api::{
    API_TABLE, Context, RequestError, api_versions, decode, sasl_authenticate, sasl_handshake,
};
use millrace_data_path::access::session::{Caller, Session};
use millrace_data_path::telemetry::client_metrics::Software;

/// A login that has not ended.
pub(super) struct Login {
    listener: Arc<Authenticator>,
    address: SocketAddr,
    /// The session that this login renews (KIP-368).
    previous: Option<LoggedIn>,
    has_listed_versions: bool,
    software: Option<Software>,
    /// The mechanism that the handshake has named.
    mechanism: Option<Mechanism>,
    exchange: Option<Exchange>,
    has_bare_tokens: bool,
    has_failed: bool,
}

/// The result of a login.
#[derive(Clone)]
pub struct LoggedIn {
    /// The client's identity.
    pub principal: Principal,
    /// When the session ends unless it is renewed.
    pub ends_at: Option<Instant>,
    /// The library that the client named before the login. librdkafka does not repeat it.
    pub software: Option<Software>,
    pub(super) mechanism: Mechanism,
}

/// Where a login stands once an answer has been sent.
pub(super) enum Outcome {
    Continues,
    Succeeded(LoggedIn),
    Failed,
}

/// The bytes for the client, which may be none, and what follows them.
type LoginResponse = (Bytes, Outcome);

struct Request {
    key: ApiKey,
    version: i16,
    correlation_id: i32,
    body: Bytes,
}

impl Request {
    fn read(frame: &Bytes) -> Result<Request, RequestError> {
        let mut reader = Reader::of_frame(frame);
        let header = decode_request_header(&mut reader)?;
        Ok(Request {
            key: header.api_key,
            version: header.api_version,
            correlation_id: header.correlation_id,
            body: frame.slice(frame.len() - reader.remaining()..),
        })
    }

    fn is(&self, key: ApiKey, versions: (i16, i16)) -> bool {
        self.key == key && (versions.0..=versions.1).contains(&self.version)
    }

    fn respond(&self, body: &impl Message) -> Result<Bytes, RequestError> {
        Ok(response_frame(self.key, self.version, self.correlation_id, body)?)
    }
}

impl Login {
    pub(super) fn new(
        listener: Arc<Authenticator>,
        address: SocketAddr,
        previous: Option<LoggedIn>,
    ) -> Login {
        Login {
            listener,
            address,
            previous,
            has_listed_versions: false,
            software: None,
            mechanism: None,
            exchange: None,
            has_bare_tokens: false,
            has_failed: false,
        }
    }

    /// Answers the client's next frame. A failure is reported, and answered after a delay.
    pub(super) async fn answer(&mut self, frame: Bytes) -> LoginResponse {
        let had_failed = self.has_failed;
        let response = self.route(frame).await.unwrap_or_else(|error| {
            self.fail(None, &error);
            (Bytes::new(), Outcome::Failed)
        });
        if self.has_failed && !had_failed {
            tokio::time::sleep(self.listener.policy().failure_delay).await;
        }
        response
    }

    /// Reports the first failure of this login.
    pub(super) fn fail(&mut self, user: Option<&str>, reason: &dyn Display) {
        if !std::mem::replace(&mut self.has_failed, true) {
            let mechanism = self.mechanism.map_or("SASL", Mechanism::name);
            self.listener.report_failure(self.address, mechanism, user, reason);
        }
    }

    async fn route(&mut self, frame: Bytes) -> Result<LoginResponse, RequestError> {
        if self.has_bare_tokens {
            let (token, outcome) = self.check(frame).await.unwrap_or((None, Outcome::Failed));
            let framed =
                token.map(|token| [&(token.len() as u32).to_be_bytes(), &token[..]].concat());
            return Ok((framed.unwrap_or_default().into(), outcome));
        }
        let request = Request::read(&frame)?;
        let is_greeting = self.mechanism.is_none();
        if is_greeting && request.key == ApiKey::ApiVersions && !self.has_listed_versions {
            Ok((self.list_versions(request).await?, Outcome::Continues))
        } else if is_greeting && request.is(ApiKey::SaslHandshake, sasl_handshake::VERSIONS) {
            self.handshake(&request)
        } else if !is_greeting && request.is(ApiKey::SaslAuthenticate, sasl_authenticate::VERSIONS)
        {
            self.authenticate(&request).await
        } else {
            let api = request.key.name();
            self.fail(None, &format_args!("unexpected {api} request during the login; check the client's security.protocol"));
            Ok((Bytes::new(), Outcome::Failed))
        }
    }

    async fn list_versions(&mut self, request: Request) -> Result<Bytes, RequestError> {
        if !request.is(ApiKey::ApiVersions, api_versions::VERSIONS) {
            return Request { version: 0, ..request }.respond(&api_versions::unsupported());
        }
        let policy = self.listener.policy();
        let session = Session::new(
            Principal::anonymous(),
            self.address,
            policy.name.clone(),
            policy.kind,
            policy.protocol,
        );
        let caller = Caller { client_id: None, session: Arc::new(session) };
        let mut context = Context::new(self.listener.node.clone(), API_TABLE, caller);
        context.api_version = request.version;
        let response =
            api_versions::handle(&context, decode(&request.body, request.version)?).await;
        self.software = context.caller.software.get().cloned();
        self.has_listed_versions = response.error_code == ErrorCode::None.code();
        request.respond(&response)
    }

    fn handshake(&mut self, request: &Request) -> Result<LoginResponse, RequestError> {
        let asked: SaslHandshakeRequest = decode(&request.body, request.version)?;
        self.mechanism = Mechanism::parse(&asked.mechanism);
        self.exchange = self.mechanism.and_then(|asked| Exchange::begin(&self.listener, asked));
        self.has_bare_tokens = request.version == 0;
        let (error, outcome) = if self.exchange.is_some() {
            (ErrorCode::None, Outcome::Continues)
        } else {
            let name: String = asked.mechanism.chars().take(MAX_MECHANISM_CHARACTERS).collect();
            self.fail(
                None,
                &format_args!("the mechanism {name:?} is not in sasl.enabled.mechanisms"),
            );
            (ErrorCode::UnsupportedSaslMechanism, Outcome::Failed)
        };
        let enabled = self.listener.policy().mechanisms.iter();
        let mechanisms = enabled.map(|(mechanism, _)| mechanism.name().to_owned()).collect();
        let response = SaslHandshakeResponse { error_code: error.code(), mechanisms };
        Ok((request.respond(&response)?, outcome))
    }

    async fn authenticate(&mut self, request: &Request) -> Result<LoginResponse, RequestError> {
        let token = decode::<SaslAuthenticateRequest>(&request.body, request.version)?.auth_bytes;
        let mut response = SaslAuthenticateResponse::default();
        let (token, outcome) = self.check(token).await.unwrap_or_else(|message| {
            response.error_code = ErrorCode::SaslAuthenticationFailed.code();
            response.error_message = Some(message);
            (None, Outcome::Failed)
        });
        response.auth_bytes = token.unwrap_or_default().into();
        if let Outcome::Succeeded(LoggedIn { ends_at: Some(end), .. }) = &outcome
            && request.version >= 1
        {
            let left = end.saturating_duration_since(self.listener.node.host.clock.now());
            // Zero would mean that the session never ends.
            let left_ms = left.as_micros().div_ceil(1000).max(1);
            response.session_lifetime_ms = left_ms.try_into().unwrap_or(i64::MAX);
        }
        Ok((request.respond(&response)?, outcome))
    }

    /// Checks a token and returns the one that answers it. The error is the client's message.
    async fn check(&mut self, token: Bytes) -> Result<(Option<Vec<u8>>, Outcome), String> {
        let chosen = self.mechanism.zip(self.exchange.take());
        let (mechanism, exchange) = chosen.expect("tokens are read between handshake and outcome");
        if let Some(before) = self.previous.as_ref().map(|previous| previous.mechanism)
            && before != mechanism
        {
            return Err(self.refuse(format!(
                "SASL mechanism '{mechanism}' requested by client is not supported for \
                 re-authentication of mechanism '{before}'"
            )));
        }
        match exchange.step(&self.listener, mechanism, token).await {
            Ok(Progress::Challenge(exchange, challenge)) => {
                if let Some(error) = exchange.refusal() {
                    self.fail(error.user.as_deref(), error);
                }
                self.exchange = Some(exchange);
                Ok((Some(challenge), Outcome::Continues))
            }
            Ok(Progress::Done { answer, principal, expires }) => {
                self.check_unchanged(&principal)?;
                let config = self.listener.node.config();
                if let Some(why) = node_secret::refusal(&config.settings, &principal) {
                    return Err(self.refuse(why));
                }
                self.listener.node.metrics.authentication_succeeded(&self.listener.policy().name);
                let ends_at = self.session_end(mechanism, expires);
                let software = self.software.take();
                let logged_in = LoggedIn { principal, ends_at, software, mechanism };
                Ok((answer, Outcome::Succeeded(logged_in)))
            }
            Err(error) => {
                self.fail(error.user.as_deref(), &error);
                Err(error.client_message(mechanism, self.previous.is_some()))
            }
        }
    }

    /// Refuses a renewal under another principal. Nor may a delegation token renew a session that
    /// may ask for further tokens.
    fn check_unchanged(&mut self, now: &Principal) -> Result<(), String> {
        match self.previous.as_ref().map(|previous| &previous.principal) {
            Some(before) if before != now || before.is_by_token() != now.is_by_token() => {
                let show = |principal: &Principal| {
                    format!("{}.{}", principal.kind(), principal.name().escape_debug())
                };
                let before = show(before);
                let now = show(now);
                Err(self.refuse(format!(
                    "Cannot change principals during re-authentication from {before}: {now}"
                )))
            }
            _ => Ok(()),
        }
    }

    /// Fails for a reason that the client may know.
    fn refuse(&mut self, message: String) -> String {
        self.fail(None, &message);
        message
    }

    /// A session ends with its credential, or after `connections.max.reauth.ms` if that is sooner.
    fn session_end(&self, mechanism: Mechanism, expires: Option<Timestamp>) -> Option<Instant> {
        let clock = &self.listener.node.host.clock;
        let left_ms = expires.map(|at| at.get().saturating_sub(clock.wall().get()));
        let left = left_ms.map(|ms| Duration::from_millis(ms.try_into().unwrap_or(0)));
        let lifetime = left.into_iter().chain(self.listener.policy().max_session(mechanism)).min();
        clock.now().checked_add(lifetime?)
    }
}

/// The longest name of a mechanism (RFC 4422).
const MAX_MECHANISM_CHARACTERS: usize = 20;
