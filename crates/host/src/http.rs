//! A small HTTP/1.1 client for one server: of a key set, a decision service or backups.
//!
//! Time and size of an answer are bounded. The client follows no redirect and uses no proxy.

#[cfg(test)]
mod tests;

use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use http::header::HOST;
use http::{Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use millrace_model::limits::MAX_IDLE_HTTP_CONNECTIONS;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::tls::Tls;
use crate::{Host, Mutex};

/// A connection is not used again after this long: a firewall may have dropped it without a word.
const MAX_IDLE: Duration = Duration::from_secs(30);

type Failure = Box<dyn Error + Send + Sync>;

/// Why there is no answer, in one sentence. It leaves out the URL's query, which may be secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct HttpError(pub String);

/// Sends requests to one URL, and keeps its connections. The caller bounds how many run at once.
pub struct HttpClient {
    host: Host,
    url: Uri,
    /// `None` for `http:`.
    tls: Option<Tls>,
    timeout: Duration,
    max_body_bytes: usize,
    /// Each with the end of its last request.
    idle: Mutex<Vec<(Connection, Instant)>>,
}

struct Connection {
    sender: http1::SendRequest<Full<Bytes>>,
    driver: JoinHandle<hyper::Result<()>>,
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
            HttpError("the URL must be http(s)://HOST[:PORT][/PATH], without a user".to_owned())
        })?;
        let tls = (url.scheme_str() == Some("https"))
            .then(|| tls.map_or_else(|| Tls::load(&|_| None, &*host.disk), Ok))
            .transpose()
            .map_err(|error| HttpError(error.0))?;
        let idle = Mutex::default();
        Ok(HttpClient { host: host.clone(), url, tls, timeout, max_body_bytes, idle })
    }

    /// The body of the answer to a GET.
    ///
    /// # Errors
    /// If the answer is late, too large, or has a status other than 2xx.
    pub async fn get(&self) -> Result<Bytes, HttpError> {
        self.get_with(&[]).await
    }

    /// As [`HttpClient::get`], with these headers.
    pub async fn get_with(&self, headers: &[(&str, &str)]) -> Result<Bytes, HttpError> {
        self.request("GET", headers, Bytes::new()).await
    }

    /// The body of the answer to a POST, with the errors of [`HttpClient::get`]. The request must be
    /// safe to repeat: it is sent again if the server has closed a kept connection.
    pub async fn post_json(&self, body: Bytes) -> Result<Bytes, HttpError> {
        self.post(&[("content-type", "application/json")], body).await
    }

    /// As [`HttpClient::post_json`], with these headers.
    pub async fn post(&self, headers: &[(&str, &str)], body: Bytes) -> Result<Bytes, HttpError> {
        self.request("POST", headers, body).await
    }

    async fn request(
        &self,
        method: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> Result<Bytes, HttpError> {
        let target = self.url.path_and_query().map(ToString::to_string).unwrap_or_default();
        let (status, body) = self.call(method, &target, headers, body).await?;
        let status = StatusCode::from_u16(status).expect("the answer had this status");
        if !status.is_success() {
            return Err(self.failed(&target, &format!("the answer has the status {status}")));
        }
        Ok(body)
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
        let authority = self.authority();
        let mut request = Request::builder().method(method).uri(target).header(HOST, authority);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let exchange = Box::pin(async { self.exchange(request.body(Full::new(body))?).await });
        let why = match tokio::time::timeout(self.timeout, exchange).await {
            Ok(Ok(answer)) => return Ok(answer),
            Ok(Err(error)) if error.is::<LengthLimitError>() => {
                format!("the answer has more than {} bytes", self.max_body_bytes)
            }
            Ok(Err(error)) => error.source().unwrap_or(&*error).to_string(),
            Err(_) => format!("no answer within {} ms", self.timeout.as_millis()),
        };
        Err(self.failed(target, &why))
    }

    fn authority(&self) -> &str {
        self.url.authority().map_or("", |authority| authority.as_str())
    }

    fn failed(&self, target: &str, why: &str) -> HttpError {
        let path = target.split_once('?').map_or(target, |(path, _)| path);
        HttpError(format!("the request to {}{path} failed: {why}", self.authority()))
    }

    async fn exchange(&self, request: Request<Full<Bytes>>) -> Result<(u16, Bytes), Failure> {
        let (connection, response) = self.send(request).await?;
        let status = response.status();
        let body = match Limited::new(response.into_body(), self.max_body_bytes).collect().await {
            // The status says more than the fault of an error page.
            Err(_) if !status.is_success() => return Ok((status.as_u16(), Bytes::new())),
            body => body?,
        };
        let mut idle = self.idle.lock();
        if idle.len() < MAX_IDLE_HTTP_CONNECTIONS {
            idle.push((connection, self.host.clock.now()));
        }
        Ok((status.as_u16(), body.to_bytes()))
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
        let name = self.url.host().unwrap_or_default().trim_matches(['[', ']']);
        let default_port = if self.tls.is_some() { 443 } else { 80 };
        let port = self.url.port_u16().unwrap_or(default_port);
        let mut stream = self.host.network.connect(name, port).await?;
        if let Some(tls) = &self.tls {
            stream = tls.connect(stream, name).await?;
        }
        let (sender, driver) = http1::handshake(TokioIo::new(stream)).await?;
        Ok(Connection { sender, driver: self.host.tasks.spawn(driver) })
    }
}

fn is_plain(url: &Uri) -> bool {
    let (Some("http" | "https"), Some(authority)) = (url.scheme_str(), url.authority()) else {
        return false;
    };
    let port = authority.port().map(|port| format!(":{port}")).unwrap_or_default();
    !authority.host().is_empty() && authority.as_str() == format!("{}{port}", authority.host())
}
