//! HTTP/1.1 in both directions. [`HttpListener`] serves every HTTP port of a node.
//!
//! [`HttpClient`] is a small client for one server: of a key set, a decision service or objects.
//! Time and size of an answer are bounded. Only [`HttpClient::get`] follows redirects, and only a
//! client that asks for it uses a proxy.

mod listener;
mod proxy;
mod redirect;
mod stall;
#[cfg(test)]
mod tests;

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{HOST, USER_AGENT};
use http::{Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::TokioIo;
use millrace_model::limits::MAX_IDLE_HTTP_CONNECTIONS;
use serde_json::Value;
use tokio::time::Instant;

use crate::tls::Tls;
use crate::{BoxStream, Host, Mutex};
pub use listener::{HttpLimits, HttpListener, HttpTls};

/// A connection is not used again after this long: a firewall may have dropped it without a word.
const MAX_IDLE: Duration = Duration::from_secs(30);

/// How much of a server's own words an error repeats.
const MAX_REASON_CHARS: usize = 300;

/// Firewalls of web services refuse requests without a user agent.
const OWN_USER_AGENT: &str = concat!("millrace/", env!("CARGO_PKG_VERSION"));

type Failure = Box<dyn Error + Send + Sync>;

/// Why there is no answer, in one sentence. It leaves out the URL's query, which may be secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct HttpError(pub String, Cause);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    /// The server refused with this status.
    Status(StatusCode),
    /// The connection failed, or the time ran out.
    NoAnswer,
    /// A URL, a certificate or an answer cannot be used.
    Unusable,
}

impl HttpError {
    /// The status with which the server refused the request.
    pub fn status(&self) -> Option<u16> {
        if let Cause::Status(status) = self.1 { Some(status.as_u16()) } else { None }
    }

    /// Whether the same request may succeed a moment later.
    pub fn is_retriable(&self) -> bool {
        self.1 == Cause::NoAnswer || matches!(self.status(), Some(408 | 429 | 500..))
    }
}

/// Sends requests to one URL, and keeps its connections. The caller bounds how many run at once.
pub struct HttpClient {
    host: Host,
    url: Uri,
    /// An `https:` URL always has TLS. For an `http:` URL only a redirect uses it.
    tls: Option<Tls>,
    proxies: Option<Arc<Matcher>>,
    timeout: Duration,
    stall_limit: Option<Duration>,
    max_body_bytes: usize,
    /// The kept connections, each with the time at which its last request ended.
    idle: Mutex<Vec<(Connection, Instant)>>,
}

struct Connection {
    sender: http1::SendRequest<Full<Bytes>>,
    driver: crate::TaskHandle<hyper::Result<()>>,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl HttpClient {
    /// A client that has not connected yet. `timeout` covers a whole request. For `https:` without
    /// `tls`, this reads the system's authorities from the disk.
    ///
    /// # Errors
    /// If `url` is not a plain `http:` or `https:` URL.
    pub fn new(
        host: &Host,
        url: &str,
        tls: Option<Tls>,
        timeout: Duration,
        max_body_bytes: usize,
    ) -> Result<HttpClient, HttpError> {
        let url = url.parse().ok().filter(is_plain).ok_or_else(|| {
            HttpError(
                "the URL must be http(s)://HOST[:PORT][/PATH], without a user".to_owned(),
                Cause::Unusable,
            )
        })?;
        let tls = match tls {
            None if is_https(&url) => Some(
                Tls::load(&|_| None, &*host.disk)
                    .map_err(|error| HttpError(error.0, Cause::Unusable))?,
            ),
            given => given,
        };
        let idle = Mutex::default();
        Ok(HttpClient {
            host: host.clone(),
            url,
            tls,
            proxies: None,
            timeout,
            stall_limit: None,
            max_body_bytes,
            idle,
        })
    }

    /// The same client for a server that may lie outside the own network. It reaches `https:` URLs
    /// through the proxy in `HTTPS_PROXY`, unless `NO_PROXY` names the host or it is this machine.
    #[must_use]
    pub fn with_proxy_of_environment(self) -> HttpClient {
        let proxies = proxy::read(&|name| std::env::var(name).ok());
        HttpClient { proxies: Some(Arc::new(proxies)), ..self }
    }

    /// The same client, whose requests also fail once no byte has moved for `limit`.
    #[must_use]
    pub fn with_stall_limit(self, limit: Duration) -> HttpClient {
        HttpClient { stall_limit: Some(limit), ..self }
    }

    /// The body of the answer to a GET. It follows a few redirects, but none from `https:` to
    /// `http:`. The timeout covers them all.
    ///
    /// # Errors
    /// If the answer is late, too large, or has a status other than 2xx.
    pub async fn get(&self) -> Result<Bytes, HttpError> {
        self.get_with(&[]).await
    }

    /// As [`HttpClient::get`], with these headers. A redirect to another origin drops them.
    pub async fn get_with(&self, headers: &[(&str, &str)]) -> Result<Bytes, HttpError> {
        let following = Box::pin(redirect::get(self, headers));
        let answer = tokio::time::timeout(self.timeout, following).await;
        answer.unwrap_or_else(|_| Err(self.late(self.target())))
    }

    /// The body of the answer to a POST, with the errors of [`HttpClient::get`]. The request must be
    /// safe to repeat: it is sent again if the server has closed a kept connection.
    pub async fn post_json(&self, body: Bytes) -> Result<Bytes, HttpError> {
        self.post(&[("content-type", "application/json")], body).await
    }

    /// As [`HttpClient::post_json`], with these headers.
    pub async fn post(&self, headers: &[(&str, &str)], body: Bytes) -> Result<Bytes, HttpError> {
        self.body_of(self.request("POST", self.target(), headers, body).await?)
    }

    /// Status and body of the answer to a request for `target`, a path with its query on the URL's
    /// server. The request must be safe to repeat.
    ///
    /// # Errors
    /// If the answer is late or too large.
    pub async fn call(
        &self,
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> Result<(u16, Bytes), HttpError> {
        let answer = self.request(method, target, headers, body).await?;
        Ok((answer.status().as_u16(), answer.into_body()))
    }

    /// As [`HttpClient::call`], with the headers of the answer.
    pub async fn request(
        &self,
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> Result<Response<Bytes>, HttpError> {
        let authority = self.authority();
        let mut request = Request::builder().method(method).uri(target).header(HOST, authority);
        request = request.header(USER_AGENT, OWN_USER_AGENT);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let exchange = Box::pin(async { self.exchange(request.body(Full::new(body))?).await });
        match tokio::time::timeout(self.timeout, exchange).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(error)) if error.is::<LengthLimitError>() => {
                let why = format!("the response has more than {} bytes", self.max_body_bytes);
                Err(self.failed(target, &why, Cause::Unusable))
            }
            Ok(Err(error)) => {
                let why = error.source().unwrap_or(&*error).to_string();
                Err(self.failed(target, &why, cause_of(&error)))
            }
            Err(_) => Err(self.late(target)),
        }
    }

    fn body_of(&self, answer: Response<Bytes>) -> Result<Bytes, HttpError> {
        let status = answer.status();
        if status.is_success() {
            return Ok(answer.into_body());
        }
        let why = format!("the response has the status {status}{}", reason_in(answer.body()));
        Err(self.failed(self.target(), &why, Cause::Status(status)))
    }

    fn target(&self) -> &str {
        self.url.path_and_query().map_or("/", |target| target.as_str())
    }

    fn authority(&self) -> &str {
        self.url.authority().map_or("", |authority| authority.as_str())
    }

    fn late(&self, target: &str) -> HttpError {
        let why = format!("no response within {} ms", self.timeout.as_millis());
        self.failed(target, &why, Cause::NoAnswer)
    }

    fn failed(&self, target: &str, why: &str, cause: Cause) -> HttpError {
        let path = target.split_once('?').map_or(target, |(path, _)| path);
        HttpError(format!("the request to {}{path} failed: {why}", self.authority()), cause)
    }

    async fn exchange(&self, request: Request<Full<Bytes>>) -> Result<Response<Bytes>, Failure> {
        let (connection, response) = self.send(request).await?;
        let (head, body) = response.into_parts();
        let body = match Limited::new(body, self.max_body_bytes).collect().await {
            // The status says more than the fault of an error page.
            Err(_) if !head.status.is_success() => {
                return Ok(Response::from_parts(head, Bytes::new()));
            }
            body => body?,
        };
        let mut idle = self.idle.lock();
        if idle.len() < MAX_IDLE_HTTP_CONNECTIONS {
            idle.push((connection, self.host.clock.now()));
        }
        Ok(Response::from_parts(head, body.to_bytes()))
    }

    async fn send(
        &self,
        request: Request<Full<Bytes>>,
    ) -> Result<(Connection, Response<Incoming>), Failure> {
        if let Some(mut kept) = self.take_idle()
            && kept.sender.ready().await.is_ok()
            && let Ok(response) = kept.sender.send_request(request.clone()).await
        {
            return Ok((kept, response));
        }
        let mut connection = self.connect().await?;
        let response = connection.sender.send_request(request).await?;
        Ok((connection, response))
    }

    fn take_idle(&self) -> Option<Connection> {
        let mut idle = self.idle.lock();
        idle.retain(|(kept, since)| !kept.sender.is_closed() && since.elapsed() < MAX_IDLE);
        idle.pop().map(|(kept, _)| kept)
    }

    async fn connect(&self) -> Result<Connection, Failure> {
        let stream: BoxStream = match self.stall_limit {
            None => self.open_stream().await?,
            Some(limit) => {
                let opened = tokio::time::timeout(limit, self.open_stream()).await;
                Box::new(stall::Watched::new(opened.map_err(|_| stall::stalled(limit))??, limit))
            }
        };
        let (sender, driver) = http1::handshake(TokioIo::new(stream)).await?;
        Ok(Connection { sender, driver: self.host.tasks.spawn(driver) })
    }

    async fn open_stream(&self) -> Result<BoxStream, Failure> {
        let (name, port) = address_of(&self.url);
        let mut stream = match self.proxies.as_ref().and_then(|all| all.intercept(&self.url)) {
            Some(proxy) => proxy::tunnel(&self.host, &proxy, &self.url).await?,
            None => self.host.network.connect(name, port).await?,
        };
        if let Some(tls) = self.tls.as_ref().filter(|_| is_https(&self.url)) {
            stream = tls.connect(stream, name).await?;
        }
        Ok(stream)
    }
}

/// `InvalidData` is how TLS and a proxy refuse for good.
fn cause_of(error: &Failure) -> Cause {
    let inner = error.downcast_ref().or_else(|| error.source()?.downcast_ref::<io::Error>());
    let is_refused = inner.is_some_and(|inner| inner.kind() == io::ErrorKind::InvalidData);
    if is_refused || error.is::<http::Error>() { Cause::Unusable } else { Cause::NoAnswer }
}

/// The reason in the JSON of an identity provider (RFC 6749, 5.2), a schema registry, OPA or
/// Kubernetes. Other bodies are left out, since an error page may repeat the request.
fn reason_in(body: &[u8]) -> String {
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    let parts = ["error", "error_description", "message"].map(|name| body[name].as_str());
    let reason = parts.into_iter().flatten().flat_map(|part| ": ".chars().chain(part.chars()));
    reason.take(MAX_REASON_CHARS).map(|char| if char.is_control() { ' ' } else { char }).collect()
}

fn is_https(url: &Uri) -> bool {
    url.scheme_str() == Some("https")
}

fn address_of(url: &Uri) -> (&str, u16) {
    let default_port = if is_https(url) { 443 } else { 80 };
    let name = url.host().unwrap_or_default().trim_matches(['[', ']']);
    (name, url.port_u16().unwrap_or(default_port))
}

fn is_plain(url: &Uri) -> bool {
    let (Some("http" | "https"), Some(authority)) = (url.scheme_str(), url.authority()) else {
        return false;
    };
    let port = authority.port().map(|port| format!(":{port}")).unwrap_or_default();
    !authority.host().is_empty() && authority.as_str() == format!("{}{port}", authority.host())
}
