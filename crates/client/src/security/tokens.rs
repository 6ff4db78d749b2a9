//! Tokens for OAUTHBEARER, from an identity provider or from a file (KIP-768).

use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use millrace_host::http::{HttpClient, HttpError};
use millrace_host::tls::{Lookup, Tls};
use millrace_host::{Backoff, Clock, Host, disk, text};
use millrace_model::{Secret, Timestamp};
use millrace_security::{
    ClientCredential, ClientGrant, JaasEntry, SettingError, bearer_extensions, unverified_identity,
};

pub(super) const URL: &str = "sasl.oauthbearer.token.endpoint.url";

const ANSWER_LIMIT: Duration = Duration::from_secs(10);
const MAX_ANSWER_BYTES: usize = 1024 * 1024;

type Problem = Box<dyn std::error::Error + Send + Sync>;

/// What `sasl.oauthbearer.token.endpoint.url` names.
pub struct TokenSource {
    host: Host,
    origin: Origin,
    extensions: Vec<(String, String)>,
}

enum Origin {
    /// A file with the token. It is read at each login, since another program replaces it.
    File(PathBuf),
    Provider(Box<Provider>),
}

struct Provider {
    client: HttpClient,
    grant: ClientGrant,
    /// The pause after the first failed request; it doubles.
    first_backoff: Duration,
    /// No request begins later than this after the first.
    retry_limit: Duration,
    /// The last token, and when to replace it. Locked during a request, which all logins share.
    last: tokio::sync::Mutex<Option<(Secret, Timestamp)>>,
}

impl TokenSource {
    pub(super) fn new(
        host: &Host,
        url: &str,
        lookup: Lookup<'_>,
        entry: &JaasEntry,
    ) -> Result<TokenSource, SettingError> {
        let origin = match url.strip_prefix("file://").or_else(|| url.strip_prefix("file:")) {
            Some(path) => Origin::File(path.into()),
            None => Origin::Provider(Box::new(
                Provider::new(host, url, lookup, entry).map_err(unusable)?,
            )),
        };
        let extensions = bearer_extensions(entry, "extension_")?;
        Ok(TokenSource { host: host.clone(), origin, extensions })
    }

    /// The token for a login now.
    ///
    /// # Errors
    /// If the file cannot be read, or the provider gives no token.
    pub async fn token(&self) -> Result<Secret, SettingError> {
        let token = match &self.origin {
            Origin::Provider(provider) => provider.token(&self.host.clock).await,
            Origin::File(path) => {
                let disk = self.host.disk.clone();
                let path = path.clone();
                let read = move || -> Result<Secret, Problem> {
                    let bytes = disk::read_file(&*disk, &path, MAX_ANSWER_BYTES as u64)?;
                    Ok(text::decode(&bytes)?.trim().into())
                };
                self.host.tasks.blocking(read).await
            }
        };
        token.map_err(unusable)
    }

    pub(crate) async fn credential(&self) -> Result<ClientCredential, SettingError> {
        Ok(ClientCredential::Bearer {
            token: self.token().await?,
            extensions: self.extensions.clone(),
        })
    }
}

impl Provider {
    fn new(
        host: &Host,
        url: &str,
        lookup: Lookup<'_>,
        entry: &JaasEntry,
    ) -> Result<Provider, Problem> {
        // The properties of KIP-1139 win over the older JAAS options.
        let given = |property: &str, option: &str| {
            let property = format!("sasl.oauthbearer.{property}");
            let value = lookup(&property).or_else(|| entry.option(option));
            value.map(str::to_owned).ok_or_else(|| format!("set {property}"))
        };
        let encode = lookup("sasl.oauthbearer.header.urlencode");
        let grant = ClientGrant {
            client_id: given("client.credentials.client.id", "clientId")?,
            client_secret: given("client.credentials.client.secret", "clientSecret")?.into(),
            scope: given("scope", "scope").ok(),
            encode_header: encode.is_some_and(|value| value.eq_ignore_ascii_case("true")),
        };
        // As in Kafka, `ssl.*` options of the JAAS entry say how to trust the provider.
        let has_stores = entry.options().any(|(name, _)| name.starts_with("ssl."));
        let tls = has_stores.then(|| Tls::load(&|name| entry.option(name), &*host.disk));
        let client = HttpClient::new(host, url, tls.transpose()?, ANSWER_LIMIT, MAX_ANSWER_BYTES)?;
        let millis = |property: &str, default| {
            let value = lookup(property).map_or(Ok(default), |value| value.trim().parse::<u32>());
            let value = value.map_err(|_| format!("{property} must be a number of milliseconds"));
            value.map(|value| Duration::from_millis(value.max(1).into()))
        };
        Ok(Provider {
            client: client.with_proxy_of_environment(),
            grant,
            first_backoff: millis("sasl.login.retry.backoff.ms", 100)?,
            retry_limit: millis("sasl.login.retry.backoff.max.ms", 10_000)?,
            last: None.into(),
        })
    }

    async fn token(&self, clock: &Clock) -> Result<Secret, Problem> {
        let mut last = self.last.lock().await;
        let now = clock.wall();
        if let Some((token, _)) = last.as_ref().filter(|(_, replace_at)| now < *replace_at) {
            return Ok(token.clone());
        }
        let token = ClientGrant::token_of(&self.ask(clock).await?)?;
        // A token is replaced after four fifths of its life, before a session that uses it is
        // renewed.
        let end = unverified_identity(token.expose(), "sub").ok().and_then(|claims| claims.expires);
        *last =
            end.map(|end| (token.clone(), Timestamp(now.get() + (end.get() - now.get()) / 5 * 4)));
        Ok(token)
    }

    /// Asks again while the provider is away or overloaded (Kafka class `Retry`).
    async fn ask(&self, clock: &Clock) -> Result<Bytes, HttpError> {
        let authorization = self.grant.authorization();
        let headers = [
            ("authorization", authorization.expose()),
            ("accept", "application/json"),
            ("content-type", "application/x-www-form-urlencoded"),
        ];
        let deadline = clock.now() + self.retry_limit;
        let mut backoff = Backoff::doubling(self.first_backoff, Duration::MAX);
        loop {
            match self.client.post(&headers, self.grant.form().into()).await {
                Err(error) if error.is_retriable() && clock.now() + backoff.peek() < deadline => {}
                answer => return answer,
            }
            backoff.pause().await;
        }
    }
}

fn unusable(problem: Problem) -> SettingError {
    SettingError(format!("cannot get a token from {URL}: {problem}"))
}
