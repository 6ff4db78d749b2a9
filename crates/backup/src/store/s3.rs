//! Objects in an S3 bucket. Credentials come from environment variables only.
//!
//! The query of each request holds its signature, and an error page may repeat it. So messages show
//! only the path, the status and the error's code.

use std::time::Duration;

use bytes::Bytes;
use millrace_host::Host;
use millrace_host::http::HttpClient;
use millrace_host::tls::Tls;
use millrace_tools::failure::Failure;
use rusty_s3::actions::ListObjectsV2;
use rusty_s3::{Bucket, Credentials, S3Action, UrlStyle};

use super::{Listed, Listing};
use crate::limits::{MAX_OBJECT_BYTES, MAX_OBJECTS, RETRY_BACKOFF, S3_RETRIES, S3_TIMEOUT};
use crate::retry::cannot;

/// How long a signature is valid. It allows for clocks that differ.
const SIGNATURE_LIFE: Duration = Duration::from_secs(15 * 60);

/// Looks up an environment variable.
type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The objects below one prefix of a bucket.
pub struct S3 {
    http: HttpClient,
    bucket: Bucket,
    credentials: Credentials,
    /// Empty, or ends with `/`.
    prefix: String,
}

impl S3 {
    /// The store at `path`, which is `BUCKET` or `BUCKET/PREFIX`.
    pub fn new(host: &Host, path: &str, variable: Variables<'_>) -> Result<S3, Failure> {
        let (name, prefix) = path.split_once('/').unwrap_or((path, ""));
        if name.is_empty() || path.split('/').any(|part| part == "." || part == "..") {
            return Err(Failure::new("write s3://BUCKET/PREFIX, without . or .. as a part"));
        }
        let parts = prefix.split('/').filter(|part| !part.is_empty());
        let prefix = parts.flat_map(|part| [part, "/"]).collect();
        let required = |name| {
            variable(name).ok_or_else(|| Failure::new(format!("S3 needs the variable {name}")))
        };
        let id = required("AWS_ACCESS_KEY_ID")?;
        let secret = required("AWS_SECRET_ACCESS_KEY")?;
        let credentials = match variable("AWS_SESSION_TOKEN") {
            Some(token) => Credentials::new_with_token(id, secret, token),
            None => Credentials::new(id, secret),
        };
        let bucket = bucket(name, variable)?;
        let tls = variable("AWS_CA_BUNDLE").map(|file| trusting(host, &file)).transpose()?;
        let url = bucket.base_url().as_str();
        let http = HttpClient::new(host, url, tls, S3_TIMEOUT, MAX_OBJECT_BYTES);
        Ok(S3 { http: http.map_err(cannot("use the S3 endpoint"))?, bucket, credentials, prefix })
    }

    /// An object, if it exists.
    pub async fn read(&self, key: &str) -> Result<Option<Bytes>, Failure> {
        let object = format!("{}{key}", self.prefix);
        let action = self.bucket.get_object(Some(&self.credentials), &object);
        match self.send(action, &[], Bytes::new()).await? {
            (404, _) => Ok(None),
            answer => accepted(answer).map(Some),
        }
    }

    /// Writes an object. False if another object has the key.
    pub async fn create(&self, key: &str, content: Bytes) -> Result<bool, Failure> {
        let object = format!("{}{key}", self.prefix);
        let action = self.bucket.put_object(Some(&self.credentials), &object);
        match self.send(action, &[("if-none-match", "*")], content.clone()).await? {
            // An earlier try may have succeeded without an answer.
            (412, _) => Ok(self.read(key).await? == Some(content)),
            answer => accepted(answer).map(|_| true),
        }
    }

    /// The objects whose keys begin with `prefix`.
    pub async fn list(&self, prefix: &str) -> Result<Listing, Failure> {
        let mut action = self.bucket.list_objects_v2(Some(&self.credentials));
        action.with_prefix(format!("{}{prefix}", self.prefix));
        let mut listing = Listing::new();
        let mut next = action.clone();
        let mut count = 0;
        while count < MAX_OBJECTS {
            let page = accepted(self.send(next, &[], Bytes::new()).await?)?;
            let page = ListObjectsV2::parse_response(&String::from_utf8_lossy(&page))
                .map_err(|_| Failure::new("the answer is no listing; check AWS_ENDPOINT_URL"))?;
            count += page.contents.len().max(1);
            listing.extend(page.contents.into_iter().filter_map(|object| {
                let key = object.key.strip_prefix(&self.prefix)?.to_owned();
                Some((key, Listed { bytes: object.size, stamp: object.etag }))
            }));
            let Some(token) = page.next_continuation_token else { return Ok(listing) };
            next = action.clone();
            next.with_continuation_token(token);
        }
        Err(Failure::new(format!("it has more than {MAX_OBJECTS} objects")))
    }

    /// Deletes an object, if it exists.
    pub async fn delete(&self, key: &str) -> Result<(), Failure> {
        let object = format!("{}{key}", self.prefix);
        let action = self.bucket.delete_object(Some(&self.credentials), &object);
        match self.send(action, &[], Bytes::new()).await? {
            (404, _) => Ok(()),
            answer => accepted(answer).map(drop),
        }
    }

    /// Signs and sends a request, and again while the store is busy or out of reach.
    async fn send<'a, A: S3Action<'a>>(
        &self,
        mut action: A,
        headers: &[(&'a str, &'a str)],
        body: Bytes,
    ) -> Result<(u16, Bytes), Failure> {
        for (name, value) in headers {
            action.headers_mut().insert(*name, *value);
        }
        let mut retries = 0;
        loop {
            let url = action.sign(SIGNATURE_LIFE);
            let target = format!("{}?{}", url.path(), url.query().unwrap_or_default());
            match self.http.call(A::METHOD.to_str(), &target, headers, body.clone()).await {
                Ok((408 | 409 | 429 | 500 | 502..=504, _)) | Err(_) if retries < S3_RETRIES => {}
                answer => return answer.map_err(|error| Failure::new(error.0)),
            }
            tokio::time::sleep(RETRY_BACKOFF * (1 << retries)).await;
            retries += 1;
        }
    }
}

fn bucket(name: &str, variable: Variables<'_>) -> Result<Bucket, Failure> {
    let region = variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION"));
    let endpoint = variable("AWS_ENDPOINT_URL_S3").or_else(|| variable("AWS_ENDPOINT_URL"));
    // Amazon's certificates do not cover a bucket with a dot as part of the host.
    let in_path = endpoint.is_some() || name.contains('.');
    let style = if in_path { UrlStyle::Path } else { UrlStyle::VirtualHost };
    let amazon = region.as_ref().map(|region| format!("https://s3.{region}.amazonaws.com"));
    let endpoint = endpoint.or(amazon).ok_or_else(|| {
        Failure::new("S3 needs AWS_REGION for Amazon's store, or AWS_ENDPOINT_URL for another")
    })?;
    let region = region.unwrap_or_else(|| "us-east-1".to_owned());
    let url = endpoint.parse().ok();
    url.and_then(|url| Bucket::new(url, style, name.to_owned(), region).ok()).ok_or_else(|| {
        Failure::new(
            "the bucket's name is invalid, or AWS_ENDPOINT_URL is not http(s)://HOST[:PORT]",
        )
    })
}

fn trusting(host: &Host, file: &str) -> Result<Tls, Failure> {
    let setting = |name: &str| match name {
        "ssl.truststore.type" => Some("PEM"),
        "ssl.truststore.location" => Some(file),
        _ => None,
    };
    Tls::load(&setting, &*host.disk).map_err(cannot("use AWS_CA_BUNDLE"))
}

/// The body of a successful answer.
fn accepted((status, body): (u16, Bytes)) -> Result<Bytes, Failure> {
    let advice = match status {
        200..=299 => return Ok(body),
        301 | 307 | 400 => "check AWS_REGION, AWS_ENDPOINT_URL and AWS_SESSION_TOKEN",
        401 | 403 => "check AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, their rights and the clock",
        404 => "create the bucket first",
        501 => "the store must support If-None-Match",
        _ => "check the store",
    };
    let page = String::from_utf8_lossy(&body);
    let code = page.split_once("<Code>").map_or("", |(_, rest)| rest);
    let code: String = code.chars().take_while(char::is_ascii_alphanumeric).take(64).collect();
    let answer = format!("{status} {code}");
    Err(Failure::new(format!("the store answers {}; {advice}", answer.trim_end())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_follows_from_the_variables() {
        let url = |name, variable: &str, value: &str| {
            let found = bucket(name, &|asked| (asked == variable).then(|| value.to_owned()));
            found.map_or_else(|error| error.message, |bucket| bucket.base_url().to_string())
        };
        assert_eq!(url("b", "AWS_REGION", "r"), "https://b.s3.r.amazonaws.com/");
        assert_eq!(url("b.c", "AWS_DEFAULT_REGION", "r"), "https://s3.r.amazonaws.com/b.c/");
        assert_eq!(url("b", "AWS_ENDPOINT_URL", "http://store:9000"), "http://store:9000/b/");
        assert!(url("b", "AWS_ENDPOINT_URL", "store:9000").contains("is not http"));
        assert!(url("b", "", "").contains("needs AWS_REGION"));
    }
}
