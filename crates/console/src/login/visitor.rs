//! Logins and their cookies. A broker checks the credential; the console has no accounts.

use std::net::IpAddr;
use std::sync::Arc;

use axum::Json;
use axum::http::HeaderMap;
use axum::http::header::{COOKIE, SET_COOKIE};
use axum::response::{IntoResponse, Response};
use millrace_client::{ClusterClient, Sasl};
use millrace_edge::guard::{caller_address, header};
use millrace_edge::{is_sasl_text, password_credential};
use millrace_host::log_limited;
use millrace_model::{Principal, Secret};
use millrace_security::{ClientCredential, Mechanism};
use serde_json::json;

use super::LoginLayer;
use super::sessions::Session;
use crate::error::{Kind, Result};
use crate::params::{Params, invalid};

/// The fields of a login.
pub const FIELDS: &str = "mechanism user password token";

/// The sender of a request that has passed the guard. A route finds it, in an `Arc`, among the
/// request's extensions.
pub struct Visitor {
    layer: Arc<LoginLayer>,
    peer: IpAddr,
    headers: HeaderMap,
}

/// A visitor with a session.
pub struct LoggedIn<'a> {
    visitor: &'a Visitor,
    session: Arc<Session>,
}

impl LoggedIn<'_> {
    /// The name that the brokers know the visitor by.
    pub fn principal(&self) -> &Principal {
        &self.session.principal
    }

    /// Runs `work` with a client that has the visitor's login, unless an ACL by host forbids that.
    /// If a broker refuses the login, the session ends.
    pub async fn with_client<T, F>(&self, work: impl FnOnce(ClusterClient) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let logins = &self.visitor.layer.logins;
        let worked = async {
            let client = logins.client(&self.session).await?;
            self.visitor.check_address(&self.session)?;
            work(client).await
        };
        worked.await.inspect_err(|error| match error.kind {
            Kind::Login => logins.sessions.lock().remove(&self.session),
            // The client would go on asking the broker that has failed.
            Kind::Timeout | Kind::Unavailable => self.session.drop_client(),
            _ => {}
        })
    }
}

impl Visitor {
    pub(super) fn new(layer: Arc<LoginLayer>, peer: IpAddr, headers: HeaderMap) -> Visitor {
        Visitor { layer, peer, headers }
    }

    /// Refuses a visitor without a session.
    pub fn logged_in(&self) -> Result<LoggedIn<'_>> {
        let session = self.session().ok_or_else(|| Kind::Login.because("Log in first."))?;
        Ok(LoggedIn { visitor: self, session })
    }

    fn session(&self) -> Option<Arc<Session>> {
        let logins = &self.layer.logins;
        if let Some(anonymous) = &logins.anonymous {
            return Some(anonymous.clone());
        }
        let name = self.cookie_name();
        // A cookie of another program on this host need not be ASCII.
        let cookies = String::from_utf8_lossy(self.headers.get(COOKIE)?.as_bytes());
        let mut cookies = cookies.split(';').filter_map(|cookie| cookie.trim().split_once('='));
        let (_, value) = cookies.find(|(sent, _)| *sent == name)?;
        logins.sessions.lock().find(&value.into(), logins.host.clock.now())
    }

    pub(super) fn describe_session(&self) -> Response {
        self.describe(self.session().as_deref())
    }

    fn describe(&self, session: Option<&Session>) -> Response {
        let person = session.filter(|session| session.login.is_some());
        let mechanisms = self.layer.logins.upstream.listener.mechanisms.iter();
        let mut description = json!({
            "logged_in": session.is_some(),
            "user": person.map(|session| session.principal.name()),
            "mechanisms": Vec::from_iter(mechanisms.map(|mechanism| mechanism.name())),
        });
        for (name, value) in &self.layer.site.features {
            description[*name] = value.clone();
        }
        Json(description).into_response()
    }

    pub(super) async fn log_in(&self, params: &Params) -> Result<Response> {
        let logins = &self.layer.logins;
        let address = self.peer;
        let (principal, credential) = self.credential(params)?;
        let user = principal.name().to_owned();
        let session = Session::new(principal, Some(Sasl::Fixed(credential)));
        let turn = logins.attempts.take().await?;
        // A browser that hangs up must not skip the delay with which brokers answer a wrong guess.
        let attempt = logins.host.tasks.spawn({
            let logins = logins.clone();
            let session = session.clone();
            async move {
                let _turn = turn;
                logins.client(&session).await.inspect_err(|error| {
                    log_limited!(info, "", %address, why = error.message, "a login at the console failed");
                })
            }
        });
        attempt.await.map_err(|_| Kind::Unavailable.because("The broker is stopping."))??;
        self.check_address(&session)?;
        self.end_session();
        let random = &logins.host.random;
        let cookie = Secret::new(format!("{}{}", random.uuid(), random.uuid()));
        logins.sessions.lock().insert(cookie.clone(), session.clone(), logins.host.clock.now())?;
        tracing::info!(?user, %address, "a user has logged in at the console");
        Ok(self.with_cookie(self.describe(Some(&session)), cookie.expose()))
    }

    pub(super) fn log_out(&self) -> Response {
        self.end_session();
        self.with_cookie(Json(json!({})).into_response(), "; Max-Age=0")
    }

    /// Refuses a person who could gain rights because brokers see the console's address.
    fn check_address(&self, session: &Session) -> Result<()> {
        let browser = caller_address(&self.headers, self.peer);
        let Some(acl) = self.layer.logins.broker.bypassed_acl(&session.principal, browser) else {
            return Ok(());
        };
        log_limited!(warn, session.principal, principal = session.principal.as_str(),
            address = %self.peer, acl, "the console refuses a user who could bypass an ACL by host");
        Err(Kind::Guard.because(
            "A host-based ACL limits your permissions, and brokers would see the console's address \
             instead of yours; use a Kafka client or another login. The broker's log shows the \
             ACL.",
        ))
    }

    fn end_session(&self) {
        if let Some(session) = self.session() {
            self.layer.logins.sessions.lock().remove(&session);
        }
    }

    /// The credential, and the name that the person has if a broker accepts it.
    fn credential(&self, params: &Params) -> Result<(Principal, ClientCredential)> {
        let upstream = &self.layer.logins.upstream;
        let mechanism = params.word("mechanism", Mechanism::parse)?;
        if !upstream.listener.mechanisms.contains(&mechanism) {
            return Err(invalid("mechanism", "is not one that this console offers"));
        }
        let part = |name| match params.text(name)? {
            text if is_sasl_text(text) => Ok(text),
            _ => Err(invalid(name, "has a control character")),
        };
        if mechanism == Mechanism::OAuthBearer {
            let read = upstream.token_credential(part("token")?.trim());
            return read.map_err(|why| Kind::Login.because(why));
        }
        let user = part("user")?;
        let credential = password_credential(mechanism, user, part("password")?)
            .ok_or_else(|| invalid("mechanism", "takes no password"))?;
        Ok((Principal::user(user), credential))
    }

    /// Browsers share cookies among the ports of a host, so each console has a name of its own.
    fn cookie_name(&self) -> String {
        let prefix = if self.layer.site.is_https { "__Host-" } else { "" };
        format!("{prefix}millrace-{}-{}", self.layer.logins.broker.id(), self.layer.site.port)
    }

    fn with_cookie(&self, mut response: Response, value: &str) -> Response {
        let origin = header(&self.headers, "origin").unwrap_or_default();
        let is_https = self.layer.site.is_https || origin.starts_with("https:");
        let name = self.cookie_name();
        let secure = if is_https { "; Secure" } else { "" };
        let cookie = format!("{name}={value}; Path=/; HttpOnly; SameSite=Strict{secure}");
        response.headers_mut().insert(SET_COOKIE, cookie.parse().expect("the cookie is ASCII"));
        response
    }
}
