//! A GET that follows redirects (RFC 9110, 15.4).

use bytes::Bytes;
use http::Response;
use http::header::LOCATION;
use url::Url;

use super::{Cause, HttpClient, HttpError};

/// Ends a circle of redirects. Real services need one or two.
const MAX_REDIRECTS: usize = 5;

/// The body at the end of the redirects.
pub(super) async fn get(
    first: &HttpClient,
    mut headers: &[(&str, &str)],
) -> Result<Bytes, HttpError> {
    let mut moved = None;
    for _ in 0..=MAX_REDIRECTS {
        let client = moved.as_ref().unwrap_or(first);
        let answer = client.request("GET", client.target(), headers, Bytes::new()).await?;
        let Some(location) = location_of(&answer) else { return client.body_of(answer) };
        let (url, is_same_origin) = resolve(client, location)
            .map_err(|why| client.failed(client.target(), why, Cause::Unusable))?;
        if !is_same_origin {
            headers = &[];
        }
        moved = Some(client_at(first, url).await?);
    }
    let why = format!("it leads to more than {MAX_REDIRECTS} redirects");
    Err(first.failed(first.target(), &why, Cause::Unusable))
}

fn location_of(answer: &Response<Bytes>) -> Option<&str> {
    let is_redirect = matches!(answer.status().as_u16(), 301..=303 | 307 | 308);
    answer.headers().get(LOCATION).filter(|_| is_redirect)?.to_str().ok()
}

/// Where a redirect leads, and whether scheme, host and port stay the same.
fn resolve(client: &HttpClient, location: &str) -> Result<(Url, bool), &'static str> {
    const UNUSABLE: &str = "it is redirected to something else than a plain http(s) URL";
    let from = Url::parse(&client.url.to_string()).map_err(|_| UNUSABLE)?;
    let to = from.join(location).map_err(|_| UNUSABLE)?;
    let is_same_origin = from.origin() == to.origin();
    if !to.as_str().parse().is_ok_and(|url| super::is_plain(&url)) {
        Err(UNUSABLE)
    } else if from.scheme() == "https" && to.scheme() != "https" {
        Err("it is redirected from https to http, where the response could be replaced")
    } else if !is_same_origin && client.tls.as_ref().is_some_and(|tls| !tls.chain().is_empty()) {
        Err("it is redirected to another server, which must not get the client's certificate; \
             set the URL of that server")
    } else {
        Ok((to, is_same_origin))
    }
}

async fn client_at(first: &HttpClient, url: Url) -> Result<HttpClient, HttpError> {
    let host = first.host.clone();
    let tls = first.tls.clone();
    let timeout = first.timeout;
    let max_body_bytes = first.max_body_bytes;
    // This may read the system's authorities.
    let open = move || HttpClient::new(&host, url.as_str(), tls, timeout, max_body_bytes);
    let client = first.host.tasks.blocking(open).await?;
    Ok(HttpClient { proxies: first.proxies.clone(), ..client })
}
