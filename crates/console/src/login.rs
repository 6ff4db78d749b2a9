//! Logins over HTTP, as one axum layer that knows none of the routes behind it.
//!
//! [`protect`] refuses unknown host names and other sites (`guard`), limits the time of a request,
//! and adds the security headers. Below the API's prefix it serves `session`, `login` and `logout`
//! itself. Every other request there reaches its route with a [`Visitor`], which is a route's only
//! way to a Kafka client.

mod clients;
mod guard;
mod sessions;
mod visitor;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::Router;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::HeaderValue;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use serde_json::Value;
use tokio::time::timeout;

use crate::error::{Kind, Result};
use crate::limits::{MAX_LOGIN_BYTES, REQUEST_TIMEOUT};
use crate::params::Params;
pub use clients::Logins;
pub use visitor::Visitor;

/// The web site that the layer protects.
pub struct Site {
    /// The beginning of all paths that may use a session, with both slashes.
    pub api_prefix: &'static str,
    /// Names by which browsers may reach the site, besides the broker's advertised name.
    pub allowed_hosts: Vec<String>,
    /// Whether the site's own port has TLS.
    pub is_https: bool,
    /// The bound port. It is part of the cookie's name.
    pub port: u16,
    /// Further fields of the description of a session. They are shown without a login too.
    pub features: Vec<(&'static str, Value)>,
}

struct LoginLayer {
    logins: Arc<Logins>,
    site: Site,
}

/// Puts the layer before all of `routes`, including their fallback. Add no route afterwards.
pub fn protect(routes: Router, logins: Arc<Logins>, site: Site) -> Router {
    routes.layer(from_fn_with_state(Arc::new(LoginLayer { logins, site }), respond))
}

async fn respond(
    State(layer): State<Arc<LoginLayer>>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    request: Request,
    next: Next,
) -> Response {
    let checked = Box::pin(check_and_run(layer, peer.ip().to_canonical(), request, next));
    let outcome = timeout(REQUEST_TIMEOUT, checked).await.unwrap_or_else(|_| {
        Err(Kind::Timeout.because("The cluster did not answer in time; a change may still happen."))
    });
    let mut response = outcome.into_response();
    for (name, value) in guard::ANSWER_HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

async fn check_and_run(
    layer: Arc<LoginLayer>,
    peer: IpAddr,
    request: Request,
    next: Next,
) -> Result<Response> {
    let (mut head, body) = request.into_parts();
    let advertised = layer.logins.broker.address().map(|(host, _)| host);
    let names = layer.site.allowed_hosts.iter().chain(&advertised);
    guard::check_host(&head.headers, names.map(String::as_str))?;
    if let Some(path) = head.uri.path().strip_prefix(layer.site.api_prefix) {
        guard::check_origin(&head.headers)?;
        let visitor = Visitor::new(layer.clone(), peer, head.headers.clone());
        match (head.method.as_str(), path) {
            ("GET", "session") => return Ok(visitor.describe_session()),
            ("POST", "login") => {
                let params = Params::receive(body, MAX_LOGIN_BYTES, visitor::FIELDS).await?;
                return visitor.log_in(&params).await;
            }
            ("POST", "logout") => return Ok(visitor.log_out()),
            _ => {}
        }
        head.extensions.insert(Arc::new(visitor));
    }
    Ok(next.run(Request::from_parts(head, body)).await)
}
