//! Sends the requests of `object_store` through `host`, on connections that are kept.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::header::{CONTENT_LENGTH, CONTENT_RANGE, ETAG, HOST, RANGE, USER_AGENT};
use http::request::Parts;
use http::{Method, Response, StatusCode};
use http_body_util::BodyExt;
use millrace_host::http::HttpClient;
use millrace_host::tls::Tls;
use millrace_host::{Host, Mutex};
use object_store::ClientOptions;
use object_store::client::{
    self, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use url::Url;

use super::fault::{Fault, Purpose};
use crate::limits::{MAX_OBJECT_BYTES, REQUEST_TIMEOUT};
use crate::{Credentials, ObjectError};

/// Makes the HTTP clients of one store.
#[derive(Clone)]
pub struct Connector(Arc<Shared>);

struct Shared {
    host: Host,
    /// `None` stands for the system's authorities.
    tls: Option<Tls>,
    stall_timeout: Duration,
    credentials: Credentials,
    /// A builder makes the clients for credentials first, and the store's own last.
    clients_made: AtomicUsize,
    /// By origin: the store, and the sources of credentials.
    servers: Mutex<BTreeMap<String, Arc<HttpClient>>>,
}

#[derive(Debug)]
struct Service {
    connector: Connector,
    /// Counts from 1, in the order in which the clients were made.
    number: usize,
}

impl Connector {
    pub fn new(
        host: &Host,
        tls: Option<Tls>,
        stall_timeout: Duration,
        credentials: Credentials,
    ) -> Connector {
        Connector(Arc::new(Shared {
            host: host.clone(),
            tls,
            stall_timeout,
            credentials,
            clients_made: AtomicUsize::new(0),
            servers: Mutex::default(),
        }))
    }

    fn server(&self, url: &Url) -> Result<Arc<HttpClient>, ObjectError> {
        let Shared { host, tls, stall_timeout, credentials, servers, .. } = &*self.0;
        // `build` lets no store come so far. This holds even if the library gains another fallback.
        if *credentials != Credentials::Machine && url.host().is_some_and(is_metadata_address) {
            let why = "a metadata address is only asked if the machine's credentials are chosen";
            return Err(ObjectError::Denied(why.to_owned()));
        }
        let origin = url.origin().ascii_serialization();
        if let Some(known) = servers.lock().get(&origin) {
            return Ok(known.clone());
        }
        let new = HttpClient::new(host, &origin, tls.clone(), REQUEST_TIMEOUT, MAX_OBJECT_BYTES);
        let new = new.map_err(|error| ObjectError::Invalid(error.0))?;
        let new = new.with_proxy_of_environment().with_stall_limit(*stall_timeout);
        Ok(servers.lock().entry(origin).or_insert_with(|| Arc::new(new)).clone())
    }

    async fn send(&self, head: &Parts, body: Bytes) -> Result<Response<Bytes>, ObjectError> {
        let url = Url::parse(&head.uri.to_string());
        let server =
            self.server(&url.map_err(|_| ObjectError::invalid("an endpoint is no URL"))?)?;
        let own = head.headers.iter().filter(|(name, _)| ![HOST, USER_AGENT].contains(name));
        let headers = own.filter_map(|(name, value)| Some((name.as_str(), value.to_str().ok()?)));
        let headers = Vec::from_iter(headers);
        let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
        server.request(head.method.as_str(), target, &headers, body).await.map_err(|error| {
            if error.0.contains("was silent") {
                ObjectError::Unavailable(format!(
                    "{error}; a slow object store needs a larger stall_timeout_ms"
                ))
            } else if error.is_retriable() {
                ObjectError::Unavailable(error.0)
            } else {
                ObjectError::Invalid(error.0)
            }
        })
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Connector")
    }
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<client::HttpClient> {
        let number = self.0.clients_made.fetch_add(1, Ordering::Relaxed) + 1;
        Ok(client::HttpClient::new(Service { connector: self.clone(), number }))
    }
}

impl Service {
    async fn exchange(&self, head: &Parts, body: Bytes) -> Result<Response<Bytes>, Fault> {
        let mut query = head.uri.query().unwrap_or_default().split('&');
        let is_listing = query.any(|pair| matches!(pair, "list-type=2" | "comp=list"));
        let purpose = if self.number < self.connector.0.clients_made.load(Ordering::Relaxed) {
            Purpose::Login
        } else if !is_listing && matches!(head.method, Method::GET | Method::DELETE) {
            Purpose::Object
        } else {
            Purpose::Bucket
        };
        let mut answer = self.connector.send(head, body).await.map_err(Fault::Error)?;
        if !answer.status().is_success() {
            return Err(Fault::of_refusal(purpose, &answer));
        }
        cut_to_range(head, &mut answer);
        // Azurite answers so to a range that begins right at the end.
        if answer.status() == StatusCode::PARTIAL_CONTENT && answer.body().is_empty() {
            return Err(Fault::BehindEnd);
        }
        // The library would take any web page for an empty listing.
        if is_listing && !begins_a_listing(answer.body()) {
            let why = "the response is not an object listing; check the endpoint";
            return Err(Fault::Error(ObjectError::invalid(why)));
        }
        complete(&mut answer, is_listing);
        Ok(answer)
    }
}

#[async_trait]
impl HttpService for Service {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        match self.exchange(&head, body).await {
            Ok(answer) => Ok(answer.map(Into::into)),
            Err(fault) => Err(HttpError::new(HttpErrorKind::Unknown, fault)),
        }
    }
}

/// HTTP lets a store answer a request for a range with the whole object, but the library refuses that.
fn cut_to_range(request: &Parts, answer: &mut Response<Bytes>) {
    let asked = request.headers.get(RANGE).and_then(|range| range.to_str().ok());
    let asked = asked.and_then(|range| range.strip_prefix("bytes=")?.split_once('-'));
    let Some((first, last)) = asked.filter(|_| answer.status() == StatusCode::OK) else { return };
    let size = answer.body().len();
    let end = last.parse().map_or(size, |last: usize| last.saturating_add(1).min(size));
    let start = first.parse().map_or(end, |first: usize| first.min(end));
    let range = format!("bytes {start}-{}/{size}", end.saturating_sub(1));
    *answer.status_mut() = StatusCode::PARTIAL_CONTENT;
    *answer.body_mut() = answer.body().slice(start..end);
    answer.headers_mut().insert(CONTENT_LENGTH, (end - start).into());
    answer.headers_mut().insert(CONTENT_RANGE, range.parse().expect("it is plain text"));
}

/// Adds what the library demands of an answer, and this crate never uses. An answer in chunks has no
/// length, and a simple store may send neither ETags nor times.
fn complete(answer: &mut Response<Bytes>, is_listing: bool) {
    if is_listing
        && let Ok(page) = std::str::from_utf8(answer.body())
        && !page.contains("<LastModified>")
    {
        let end = "<LastModified>1970-01-01T00:00:00Z</LastModified></Contents>";
        *answer.body_mut() = page.replace("</Contents>", end).into();
    }
    let length = answer.body().len();
    answer.headers_mut().insert(CONTENT_LENGTH, length.into());
    answer.headers_mut().entry(ETAG).or_insert_with(|| 0.into());
}

fn begins_a_listing(body: &[u8]) -> bool {
    let start = String::from_utf8_lossy(&body[..body.len().min(256)]);
    ["<ListBucket", "<ListObjects", "<EnumerationResults"].iter().any(|root| start.contains(root))
}

/// Whether the clouds give a machine's credentials at this address.
fn is_metadata_address(host: url::Host<&str>) -> bool {
    match host {
        url::Host::Domain(name) => name.trim_end_matches('.') == "metadata.google.internal",
        url::Host::Ipv4(address) => address.is_link_local(),
        url::Host::Ipv6(address) => address.segments().starts_with(&[0xfd00, 0xec2]),
    }
}
