//! Strimzi's providers: `${name:namespace/object:key}` reads a Secret or a ConfigMap from the API
//! server of the pod, as the pod's service account.
//!
//! A key is a glob. The values of all matching entries are joined in the order of their keys.
//! Variables name other files than those of the service account, as for Strimzi's client, fabric8.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use millrace_model::limits::{
    KUBERNETES_TIMEOUT, MAX_KUBERNETES_OBJECT_BYTES, MAX_PROPERTIES_FILE_BYTES,
};
use millrace_model::map_of;
use regex::Regex;
use serde_json::Value;

use crate::disk::RealDisk;
use crate::http::HttpClient;
use crate::properties::Properties;
use crate::tls::Tls;
use crate::{Host, Tasks, text};

const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

#[derive(Clone, Copy)]
pub(super) enum Kind {
    Secret,
    ConfigMap,
}

/// The objects of one kind. Each is fetched once, so a key fits its certificate during a renewal.
pub(super) struct Objects<'a> {
    kind: Kind,
    separator: String,
    variables: &'a Properties,
    fetched: BTreeMap<String, Value>,
}

impl<'a> Objects<'a> {
    pub fn new(kind: Kind, separator: Option<&str>, variables: &'a Properties) -> Objects<'a> {
        let separator = separator.unwrap_or("\n").to_owned();
        Objects { kind, separator, variables, fetched: BTreeMap::new() }
    }

    pub fn value(&mut self, path: &str, key: &str) -> Result<String, String> {
        let wanted = glob(key).ok_or("the key is not a valid glob")?;
        if !self.fetched.contains_key(path) {
            self.fetched.insert(path.to_owned(), self.fetch(path)?);
        }
        let entries = self.fetched[path]["data"].as_object().into_iter().flatten();
        let entries = map_of(entries.filter(|(name, _)| wanted.is_match(name)));
        if entries.is_empty() {
            return Err(format!("{path} has no entry {key}"));
        }
        let texts = entries.into_iter().map(|(name, value)| {
            self.text(value).ok_or_else(|| format!("the entry {name} of {path} is not UTF-8"))
        });
        Ok(texts.collect::<Result<Vec<_>, _>>()?.join(&self.separator))
    }

    fn text(&self, value: &Value) -> Option<String> {
        match self.kind {
            Kind::Secret => String::from_utf8(STANDARD.decode(value.as_str()?).ok()?).ok(),
            Kind::ConfigMap => value.as_str().map(str::to_owned),
        }
    }

    fn fetch(&self, path: &str) -> Result<Value, String> {
        let url = self.url(path)?;
        let token = read_line(&self.file("KUBERNETES_AUTH_SERVICEACCOUNT_TOKEN", "token"))?;
        let authority = self.file("KUBERNETES_CERTS_CA_FILE", "ca.crt");
        let lookup = |name: &str| match name {
            "ssl.truststore.type" => Some("PEM"),
            "ssl.truststore.location" => authority.to_str(),
            _ => None,
        };
        let tls = Tls::load(&lookup, &RealDisk).map_err(|error| error.0)?;
        // The caller may be inside a runtime, where no second one can run.
        let body = std::thread::scope(|scope| scope.spawn(|| get(&url, tls, &token)).join());
        let body = body.expect("a request does not panic").map_err(|why| {
            format!("{why}; check that {path} exists and that the pod's service account may get it")
        })?;
        serde_json::from_slice(&body).map_err(|_| format!("the response of {url} is not JSON"))
    }

    fn url(&self, path: &str) -> Result<String, String> {
        let required = |name| {
            self.variable(name)
                .ok_or_else(|| format!("{name} is not set; use this provider in a pod"))
        };
        let host = required("KUBERNETES_SERVICE_HOST")?;
        let port = required("KUBERNETES_SERVICE_PORT")?;
        let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
        let (namespace, name) = match (path.split_once('/'), self.variable("KUBERNETES_NAMESPACE"))
        {
            (Some((namespace, name)), _) => (namespace.to_owned(), name),
            (None, Some(namespace)) => (namespace.to_owned(), path),
            (None, None) => (read_line(&Path::new(SERVICE_ACCOUNT).join("namespace"))?, path),
        };
        if !is_name(&namespace) || !is_name(name) {
            return Err("the path must be NAMESPACE/NAME or NAME".to_owned());
        }
        let kind = match self.kind {
            Kind::Secret => "secrets",
            Kind::ConfigMap => "configmaps",
        };
        Ok(format!("https://{host}:{port}/api/v1/namespaces/{namespace}/{kind}/{name}"))
    }

    fn variable(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// The file that `variable` names, else the service account's file `name`.
    fn file(&self, variable: &str, name: &str) -> PathBuf {
        self.variable(variable).map_or_else(|| Path::new(SERVICE_ACCOUNT).join(name), PathBuf::from)
    }
}

fn get(url: &str, tls: Tls, token: &str) -> Result<Bytes, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| error.to_string())?;
    let tasks = Tasks::on(runtime.handle().clone());
    let body = runtime.block_on(async {
        let host = Host::real(tasks.clone(), tasks);
        let client = HttpClient::new(
            &host,
            url,
            Some(tls),
            KUBERNETES_TIMEOUT,
            MAX_KUBERNETES_OBJECT_BYTES,
        )?;
        client.get_with(&[("authorization", &format!("Bearer {token}"))]).await
    });
    body.map_err(|error| error.0)
}

fn read_line(path: &Path) -> Result<String, String> {
    let line = text::read(path, MAX_PROPERTIES_FILE_BYTES)
        .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    Ok(line.trim().to_owned())
}

/// Whether `text` has only the characters of an object's name, none of which changes a URL's path.
fn is_name(text: &str) -> bool {
    let is_plain = |character: char| matches!(character, 'a'..='z' | '0'..='9');
    text.starts_with(is_plain) && text.chars().all(|c| is_plain(c) || matches!(c, '-' | '.'))
}

/// Java's globs `*`, `?` and `[a-z]`. A reference ends at a brace, so it cannot hold `{a,b}`.
fn glob(key: &str) -> Option<Regex> {
    let mut pattern = String::new();
    for character in key.chars() {
        match character {
            '*' => pattern.push_str(".*"),
            '?' => pattern.push('.'),
            '!' if pattern.ends_with('[') => pattern.push('^'),
            '[' | ']' | '-' => pattern.push(character),
            _ => pattern.push_str(&regex::escape(&character.to_string())),
        }
    }
    Regex::new(&format!(r"\A{pattern}\z")).ok()
}
