//! Logins and their cookies. A broker checks the credential; the console has no accounts.

use std::sync::Arc;

use axum::http::header::{COOKIE, SET_COOKIE};
use millrace_client::Sasl;
use millrace_host::log_limited;
use millrace_model::{Principal, Secret};
use millrace_security::{ClientCredential, Mechanism, unverified_identity};
use serde_json::json;

use super::{Response, Visit, json_response};
use crate::error::{Kind, Result};
use crate::login::guard::{browser_address, header};
use crate::login::sessions::Session;
use crate::params::{Params, invalid};

/// The fields of a login.
pub const FIELDS: &str = "mechanism user password token";

impl Visit {
    /// The session that the request belongs to.
    pub(super) fn session(&self) -> Option<Arc<Session>> {
        if let Some(anonymous) = &self.state.anonymous {
            return Some(anonymous.clone());
        }
        let name = self.cookie_name();
        // A cookie of another program on this host need not be ASCII.
        let cookies = String::from_utf8_lossy(self.head.headers.get(COOKIE)?.as_bytes());
        let mut cookies = cookies.split(';').filter_map(|cookie| cookie.trim().split_once('='));
        let (_, value) = cookies.find(|(sent, _)| *sent == name)?;
        self.state.sessions.lock().find(&value.into(), self.state.host.clock.now())
    }

    pub(super) fn describe_session(&self, session: Option<&Session>) -> Response {
        let state = &self.state;
        let person = session.filter(|session| session.login.is_some());
        json_response(&json!({
            "logged_in": session.is_some(),
            "user": person.map(|session| session.principal.name()),
            "mechanisms": Vec::from_iter(state.listener.mechanisms.iter().map(|m| m.name())),
            "allow_changes": state.settings.allow_changes,
            "schema_registry": state.registry.is_some(),
        }))
    }

    pub(super) async fn log_in(&self, params: &Params) -> Result<Response> {
        let state = &self.state;
        let address = self.peer;
        let (user, credential) = self.credential(params)?;
        let session = Session::new(Principal::user(&user), Some(Sasl::Fixed(credential)));
        let turn = state.logins.take().await?;
        // A browser that hangs up must not skip the delay with which brokers answer a wrong guess.
        let attempt = state.host.tasks.spawn({
            let state = state.clone();
            let session = session.clone();
            async move {
                let _turn = turn;
                state.client(&session).await.inspect_err(|error| {
                    log_limited!(info, "", %address, why = error.message, "a login at the console failed");
                })
            }
        });
        attempt.await.map_err(|_| Kind::Unavailable.because("The broker is stopping."))??;
        self.check_address(&session)?;
        self.end_session();
        let random = &state.host.random;
        let cookie = Secret::new(format!("{}{}", random.uuid(), random.uuid()));
        state.sessions.lock().insert(cookie.clone(), session.clone(), state.host.clock.now())?;
        tracing::info!(?user, %address, "a user has logged in at the console");
        Ok(self.with_cookie(self.describe_session(Some(&session)), cookie.expose()))
    }

    pub(super) fn log_out(&self) -> Response {
        self.end_session();
        self.with_cookie(json_response(&json!({})), "; Max-Age=0")
    }

    /// Refuses a person who could gain rights because brokers see the console's address.
    pub(super) fn check_address(&self, session: &Session) -> Result<()> {
        let browser = browser_address(&self.head.headers, self.peer);
        let Some(acl) = self.state.broker.bypassed_acl(&session.principal, browser) else {
            return Ok(());
        };
        log_limited!(warn, session.principal, principal = session.principal.as_str(),
            address = %self.peer, acl, "the console refuses a user who could bypass an ACL by host");
        Err(Kind::Guard.because(
            "An ACL by host limits your rights, and brokers would see the console's address instead \
             of yours; use a Kafka client or another login. The broker's log names the ACL.",
        ))
    }

    fn end_session(&self) {
        if let Some(session) = self.session() {
            self.state.sessions.lock().remove(&session);
        }
    }

    /// The credential, and the name that the person has if a broker accepts it.
    fn credential(&self, params: &Params) -> Result<(String, ClientCredential)> {
        let listener = &self.state.listener;
        let mechanism = params.word("mechanism", Mechanism::parse)?;
        if !listener.mechanisms.contains(&mechanism) {
            return Err(invalid("mechanism", "names none that this console offers"));
        }
        // These characters separate the parts of SASL messages.
        let part = |name| match params.text(name)? {
            text if text.contains(['\0', '\x01']) => Err(invalid(name, "has a control character")),
            text => Ok(text),
        };
        if mechanism == Mechanism::OAuthBearer {
            let token = part("token")?.trim();
            let identity = unverified_identity(token, &listener.subject_claim)
                .map_err(|why| Kind::Login.because(format!("The token cannot be read: {why}.")))?;
            let credential =
                ClientCredential::Bearer { token: token.into(), extensions: Vec::new() };
            return Ok((identity.name, credential));
        }
        let name = part("user")?;
        let user = name.to_owned();
        let password = part("password")?.into();
        let credential = match mechanism {
            Mechanism::Scram(hash) => {
                ClientCredential::Scram { hash, user, password, delegation_token: false }
            }
            _ => ClientCredential::Plain { user, password },
        };
        Ok((name.to_owned(), credential))
    }

    /// Browsers share cookies among the ports of a host, so each console has a name of its own.
    fn cookie_name(&self) -> String {
        let prefix = if self.state.key.is_some() { "__Host-" } else { "" };
        format!("{prefix}millrace-{}-{}", self.state.listener.node, self.state.settings.port)
    }

    fn with_cookie(&self, mut response: Response, value: &str) -> Response {
        let origin = header(&self.head.headers, "origin").unwrap_or_default();
        let is_https = self.state.key.is_some() || origin.starts_with("https:");
        let name = self.cookie_name();
        let secure = if is_https { "; Secure" } else { "" };
        let cookie = format!("{name}={value}; Path=/; HttpOnly; SameSite=Strict{secure}");
        response.headers_mut().insert(SET_COOKIE, cookie.parse().expect("the cookie is ASCII"));
        response
    }
}
