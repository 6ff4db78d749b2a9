//! Fetches and caches the schemas of the brokers' own registry, or of the one that the settings name.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use millrace_client::schemas::SchemaFailure;
use millrace_client::{ClientError, ClusterClient, path_segment};
use millrace_decode::limits::MAX_ANSWER_BYTES;
use millrace_decode::{Schema, SchemaId, Sources};
use millrace_edge::Stores;
use millrace_host::http::{HttpClient, HttpError};
use millrace_host::{Host, Mutex};
use millrace_model::{BoundedCache, Principal, Secret};
use tokio::time::Instant;

use crate::limits::{MAX_SCHEMA_BYTES, MAX_SCHEMAS, REGISTRY_TIMEOUT, SCHEMA_RETRY};
use crate::settings::Settings;

/// A schema, or why the registry did not give it. `None` if the brokers' own registry lacks it or
/// is not in use: the bytes may only look as if they named a schema.
pub type Fetched = Result<Option<Arc<Schema>>, String>;

/// A schema as a record names it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lookup {
    pub id: SchemaId,
    /// `TOPIC-key` or `TOPIC-value`. The registry finds the context of a number by it.
    pub subject: String,
    /// The person by whose rights the brokers' own registry answers.
    pub viewer: Option<Principal>,
}

/// The registry of the settings. No request can name another one.
pub struct Registry {
    host: Host,
    /// Servers of the same registry; none for the brokers' own.
    urls: Vec<String>,
    /// The place in `urls` of the server that is asked first.
    preferred: AtomicUsize,
    authorization: Option<Secret>,
    trust: Option<Arc<Stores>>,
    /// The cached schemas with the times of their fetches.
    cache: Mutex<BoundedCache<Lookup, (Instant, Fetched)>>,
}

impl Registry {
    /// Blocks. The error is a sentence for the operator.
    pub fn open(host: &Host, settings: &Settings) -> Result<Registry, String> {
        let urls = settings.registry_url.iter().flat_map(|list| list.split_terminator(','));
        let urls = Vec::from_iter(urls.map(|url| url.trim().trim_end_matches('/').to_owned()));
        for url in &urls {
            HttpClient::new(host, url, None, REGISTRY_TIMEOUT, MAX_ANSWER_BYTES)
                .map_err(|why| format!("Check millrace.console.schema.registry.url: {why}."))?;
        }
        let basic = |login: &Secret| format!("Basic {}", BASE64_STANDARD.encode(login.expose()));
        let has_tls = urls.iter().any(|url| url.starts_with("https:"));
        let trust = has_tls.then(|| Stores::open(host, settings.trust.clone()));
        Ok(Registry {
            host: host.clone(),
            urls,
            preferred: AtomicUsize::new(0),
            authorization: settings.registry_login.as_ref().map(basic).map(Secret::new),
            trust: trust.transpose()?,
            cache: Mutex::new(BoundedCache::new(MAX_SCHEMAS, MAX_SCHEMA_BYTES)),
        })
    }

    /// Whether the settings name a registry.
    pub fn is_external(&self) -> bool {
        !self.urls.is_empty()
    }

    /// The outcome of [`Registry::load`] for a schema, while it is kept.
    pub fn cached(&self, lookup: &Lookup) -> Option<Fetched> {
        let cache = self.cache.lock();
        let (at, fetched) = cache.get(lookup)?;
        let is_lasting = fetched.is_ok() && self.is_external();
        (is_lasting || self.host.clock.now() - *at < SCHEMA_RETRY).then(|| fetched.clone())
    }

    /// Fetches a schema into the cache. `client` has the login of the viewer.
    pub async fn load(&self, client: &ClusterClient, lookup: Lookup) {
        let fetched =
            match tokio::time::timeout(REGISTRY_TIMEOUT, self.fetch(client, &lookup)).await {
                Ok(fetched) => fetched.map_err(|why| why.to_string()),
                Err(_) => Err("the schema registry did not answer in time".to_owned()),
            };
        let bytes = if let Ok(Some(schema)) = &fetched { schema.source_bytes() } else { 0 };
        self.cache.lock().insert(lookup, (self.host.clock.now(), fetched), bytes);
    }

    async fn fetch(
        &self,
        client: &ClusterClient,
        lookup: &Lookup,
    ) -> Result<Option<Arc<Schema>>, Box<dyn Error + Send + Sync>> {
        let sources = if self.is_external() {
            self.fetch_external(lookup).await?
        } else {
            match client.schema_sources(&lookup.subject, lookup.id).await {
                Err(SchemaFailure::Refused { status: 404 | 503, .. }) => return Ok(None),
                Err(SchemaFailure::Client(error))
                    if matches!(*error, ClientError::NeedsMillrace { .. }) =>
                {
                    return Ok(None);
                }
                sources => sources?,
            }
        };
        Ok(Some(Arc::new(self.host.tasks.blocking(move || sources.compile()).await?)))
    }

    async fn fetch_external(
        &self,
        lookup: &Lookup,
    ) -> Result<Sources, Box<dyn Error + Send + Sync>> {
        let mut sources = Sources::new(&self.get_schema(lookup).await?)?;
        while let Some(reference) = sources.missing() {
            let subject = path_segment(&reference.subject);
            // Old records still need a version that was deleted since.
            let path = format!("subjects/{subject}/versions/{}?deleted=true", reference.version);
            sources.add(reference, &self.get(&path).await?)?;
        }
        Ok(sources)
    }

    async fn get_schema(&self, Lookup { id, subject, .. }: &Lookup) -> Result<Bytes, HttpError> {
        if let SchemaId::Guid(_) = id {
            return self.get(&format!("schemas/guids/{id}")).await;
        }
        match self.get(&format!("schemas/ids/{id}?subject={}", path_segment(subject))).await {
            // The subject is a guess: a producer may name subjects after its types.
            Err(error) if matches!(error.status(), Some(403 | 404)) => {
                self.get(&format!("schemas/ids/{id}")).await
            }
            answer => answer,
        }
    }

    /// Asks one server after the other until one answers.
    async fn get(&self, path: &str) -> Result<Bytes, HttpError> {
        let first = self.preferred.load(Ordering::Relaxed);
        let mut place = first;
        loop {
            let error = match self.get_from(&self.urls[place], path).await {
                Err(error) if error.is_retriable() || error.status().is_none() => error,
                answer => return answer,
            };
            place = (place + 1) % self.urls.len();
            self.preferred.store(place, Ordering::Relaxed);
            if place == first {
                return Err(error);
            }
        }
    }

    async fn get_from(&self, server: &str, path: &str) -> Result<Bytes, HttpError> {
        let tls = match &self.trust {
            Some(trust) => Some(trust.current().await),
            None => None,
        };
        // A silent server leaves time for the others.
        let timeout = REGISTRY_TIMEOUT.div_f64(self.urls.len() as f64);
        let url = format!("{server}/{path}");
        let client = HttpClient::new(&self.host, &url, tls, timeout, MAX_ANSWER_BYTES)?;
        let login = self.authorization.as_ref().map(|value| ("authorization", value.expose()));
        client.get_with(login.as_slice()).await
    }
}
