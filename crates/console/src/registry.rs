//! Fetches and caches the schemas of a registry with Confluent's REST API.

use std::collections::VecDeque;
use std::error::Error;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use millrace_decode::limits::MAX_ANSWER_BYTES;
use millrace_decode::{Schema, Sources};
use millrace_host::http::{HttpClient, HttpError};
use millrace_host::{Host, Mutex};
use millrace_model::Secret;
use tokio::time::Instant;

use crate::limits::{MAX_SCHEMA_BYTES, MAX_SCHEMAS, REGISTRY_TIMEOUT, SCHEMA_RETRY};
use crate::settings::Settings;
use crate::stores::Stores;

/// A schema, or why the registry did not give it.
pub type Fetched = Result<Arc<Schema>, String>;

/// The registry of the settings. No request can name another one.
pub struct Registry {
    host: Host,
    url: String,
    authorization: Option<Secret>,
    trust: Option<Arc<Stores>>,
    /// With their ids and the times of their fetches, the oldest first.
    cache: Mutex<VecDeque<(u32, Instant, Fetched)>>,
}

impl Registry {
    /// The registry, if the settings name one. Blocks. The error is a sentence for the operator.
    pub fn open(host: &Host, settings: &Settings) -> Result<Option<Registry>, String> {
        let Some(url) = &settings.registry_url else { return Ok(None) };
        HttpClient::new(host, url, None, REGISTRY_TIMEOUT, MAX_ANSWER_BYTES)
            .map_err(|why| format!("Check millrace.console.schema.registry.url: {why}."))?;
        let basic = |login: &Secret| format!("Basic {}", BASE64_STANDARD.encode(login.expose()));
        let trust = url.starts_with("https:").then(|| Stores::open(host, settings.trust.clone()));
        Ok(Some(Registry {
            host: host.clone(),
            url: url.trim_end_matches('/').to_owned(),
            authorization: settings.registry_login.as_ref().map(basic).map(Secret::new),
            trust: trust.transpose()?,
            cache: Mutex::default(),
        }))
    }

    /// The outcome of [`Registry::load`] for an id, while it is kept.
    pub fn cached(&self, id: u32) -> Option<Fetched> {
        let cache = self.cache.lock();
        let (_, at, fetched) = cache.iter().rfind(|(known, ..)| *known == id)?;
        (fetched.is_ok() || self.host.clock.now() - *at < SCHEMA_RETRY).then(|| fetched.clone())
    }

    /// Fetches a schema into the cache.
    pub async fn load(&self, id: u32) {
        let fetched = match tokio::time::timeout(REGISTRY_TIMEOUT, self.fetch(id)).await {
            Ok(fetched) => fetched.map(Arc::new).map_err(|why| why.to_string()),
            Err(_) => Err("the schema registry did not answer in time".to_owned()),
        };
        let size = |fetched: &Fetched| fetched.as_ref().map_or(0, |schema| schema.source_bytes());
        let mut cache = self.cache.lock();
        cache.retain(|(known, ..)| *known != id);
        while cache.len() >= MAX_SCHEMAS
            || cache.iter().map(|(.., kept)| size(kept)).sum::<usize>() > MAX_SCHEMA_BYTES
        {
            cache.pop_front();
        }
        cache.push_back((id, self.host.clock.now(), fetched));
    }

    async fn fetch(&self, id: u32) -> Result<Schema, Box<dyn Error + Send + Sync>> {
        let mut sources = Sources::new(&self.get(&format!("schemas/ids/{id}")).await?)?;
        while let Some(reference) = sources.missing() {
            let subject = percent_encode(&reference.subject);
            let answer =
                self.get(&format!("subjects/{subject}/versions/{}", reference.version)).await?;
            sources.add(reference, &answer)?;
        }
        Ok(self.host.tasks.blocking(move || sources.compile()).await?)
    }

    async fn get(&self, path: &str) -> Result<Bytes, HttpError> {
        let tls = match &self.trust {
            Some(trust) => Some(trust.current().await),
            None => None,
        };
        let url = format!("{}/{path}", self.url);
        let client = HttpClient::new(&self.host, &url, tls, REGISTRY_TIMEOUT, MAX_ANSWER_BYTES)?;
        let login = self.authorization.as_ref().map(|value| ("authorization", value.expose()));
        client.get_with(login.as_slice()).await
    }
}

fn percent_encode(segment: &str) -> String {
    let encode = |byte: u8| match byte {
        _ if byte.is_ascii_alphanumeric() || b"-_.".contains(&byte) => char::from(byte).into(),
        _ => format!("%{byte:02X}"),
    };
    segment.bytes().map(encode).collect()
}
