//! Tokens for OAUTHBEARER, from an identity provider or from a file (KIP-768).

use std::path::PathBuf;
use std::time::Duration;

use millrace_host::http::HttpClient;
use millrace_host::tls::{Lookup, Tls};
use millrace_host::{Host, disk};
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
    machine: Host,
    origin: Origin,
    extensions: Vec<(String, String)>,
}

enum Origin {
    /// Read at each login, since another program replaces it.
    File(PathBuf),
    Provider(Box<Provider>),
}

struct Provider {
    client: HttpClient,
    grant: ClientGrant,
    /// The last token, and when to replace it. Locked during a request, which all logins share.
    last: tokio::sync::Mutex<Option<(Secret, Timestamp)>>,
}

impl TokenSource {
    pub(super) fn new(
        machine: &Host,
        url: &str,
        lookup: Lookup<'_>,
        entry: &JaasEntry,
    ) -> Result<TokenSource, SettingError> {
        let origin = match url.strip_prefix("file://").or_else(|| url.strip_prefix("file:")) {
            Some(path) => Origin::File(path.into()),
            None => Origin::Provider(Box::new(
                Provider::new(machine, url, lookup, entry).map_err(unusable)?,
            )),
        };
        let extensions = bearer_extensions(entry, "extension_")?;
        Ok(TokenSource { machine: machine.clone(), origin, extensions })
    }

    /// The token for a login now.
    ///
    /// # Errors
    /// If the file cannot be read, or the provider gives no token.
    pub async fn token(&self) -> Result<Secret, SettingError> {
        let token = match &self.origin {
            Origin::Provider(provider) => provider.token(self.machine.clock.wall()).await,
            Origin::File(path) => {
                let (disk, path) = (self.machine.disk.clone(), path.clone());
                let read = move || -> Result<Secret, Problem> {
                    let bytes = disk::read_file(&*disk, &path, MAX_ANSWER_BYTES as u64)?;
                    Ok(str::from_utf8(&bytes)?.trim_start_matches('\u{feff}').trim().into())
                };
                self.machine.tasks.blocking(read).await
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
        machine: &Host,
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
        let tls = has_stores.then(|| Tls::load(&|name| entry.option(name), &*machine.disk));
        let client =
            HttpClient::new(machine, url, tls.transpose()?, ANSWER_LIMIT, MAX_ANSWER_BYTES)?;
        Ok(Provider { client, grant, last: None.into() })
    }

    async fn token(&self, now: Timestamp) -> Result<Secret, Problem> {
        let mut last = self.last.lock().await;
        if let Some((token, _)) = last.as_ref().filter(|(_, replace_at)| now < *replace_at) {
            return Ok(token.clone());
        }
        let authorization = self.grant.authorization();
        let headers = [
            ("authorization", authorization.expose()),
            ("content-type", "application/x-www-form-urlencoded"),
        ];
        let token =
            ClientGrant::token_of(&self.client.post(&headers, self.grant.form().into()).await?)?;
        // After four fifths of its life, which is before a session with it is renewed.
        let end = unverified_identity(token.expose(), "sub").ok().and_then(|claims| claims.expires);
        *last =
            end.map(|end| (token.clone(), Timestamp(now.get() + (end.get() - now.get()) / 5 * 4)));
        Ok(token)
    }
}

fn unusable(problem: Problem) -> SettingError {
    SettingError(format!("cannot get a token from {URL}: {problem}"))
}
