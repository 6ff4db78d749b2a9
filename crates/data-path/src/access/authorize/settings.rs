//! Reads the settings of the authorizer.

use std::collections::BTreeSet;
use std::time::Duration;

use millrace_config::{
    ConfigError, Key, OPA_AUTHORIZER as OPA, STANDARD_AUTHORIZER as STANDARD, Settings, broker,
    key, refuse,
};
use millrace_host::Host;
use millrace_host::http::HttpClient;
use millrace_host::tls::Tls;
use millrace_model::Principal;
use millrace_model::limits::MAX_POLICY_ANSWER_BYTES;

use super::Decider;
use super::remote::PolicyService;

const ALLOW_IF_NO_ACL: Key<key::Boolean> = broker::ALLOW_EVERYONE_IF_NO_ACL_FOUND;

pub(super) async fn decider(
    settings: &Settings,
    host: &Host,
) -> Result<Option<Decider>, ConfigError> {
    let class = settings.text(broker::AUTHORIZER_CLASS_NAME);
    let decider = match class {
        "" => None,
        STANDARD => Some(Decider::Acls { allow_if_no_acl: settings.get(ALLOW_IF_NO_ACL) }),
        OPA => {
            let life = settings.get(broker::OPA_AUTHORIZER_CACHE_EXPIRE_AFTER_SECONDS);
            let size = settings.get(broker::OPA_AUTHORIZER_CACHE_MAXIMUM_SIZE);
            let client = policy_client(settings, host).await?;
            Some(Decider::Remote(PolicyService::new(host, client, Duration::from_secs(life), size)))
        }
        _ => {
            return refuse(format!(
                "Millrace loads no Java classes, so it cannot obey authorizer.class.name={class}. \
                 Use {STANDARD} or {OPA}."
            ));
        }
    };
    Ok(decider)
}

/// Reads `super.users`. Semicolons separate the principals, since distinguished names have commas.
pub(super) fn super_users(settings: &Settings) -> Result<BTreeSet<Principal>, ConfigError> {
    if settings.text(broker::AUTHORIZER_CLASS_NAME).is_empty() {
        return Ok(BTreeSet::new());
    }
    let names = settings.text(broker::SUPER_USERS).split(';').map(str::trim);
    let parse = |name| {
        Principal::parse(name).ok_or_else(|| {
            ConfigError(format!("In super.users, {name} has no type. Write User:{name}."))
        })
    };
    names.filter(|name| !name.is_empty()).map(parse).collect()
}

async fn policy_client(settings: &Settings, host: &Host) -> Result<HttpClient, ConfigError> {
    let url = settings.text(broker::OPA_AUTHORIZER_URL);
    if url.is_empty() {
        return refuse(format!(
            "{OPA} needs opa.authorizer.url, such as http://opa:8181/v1/data/kafka/authz/allow."
        ));
    }
    let timeout = settings.get(broker::MILLRACE_OPA_TIMEOUT_MS);
    let tls = trust_store(settings, host).await?;
    HttpClient::new(host, url, tls, timeout, MAX_POLICY_ANSWER_BYTES)
        .map_err(|error| ConfigError(format!("Cannot use opa.authorizer.url: {}", error.0)))
}

async fn trust_store(settings: &Settings, host: &Host) -> Result<Option<Tls>, ConfigError> {
    const PATH: Key<Option<key::Text>> = broker::OPA_AUTHORIZER_TRUSTSTORE_PATH;
    if settings.text(PATH).is_empty() {
        return Ok(None);
    }
    let settings = settings.clone();
    let disk = host.disk.clone();
    let loaded = host.control.blocking(move || {
        let kind = settings.text(broker::OPA_AUTHORIZER_TRUSTSTORE_TYPE);
        let password = settings.given(broker::OPA_AUTHORIZER_TRUSTSTORE_PASSWORD);
        let lookup = |name: &str| match name {
            "ssl.truststore.location" => settings.given(PATH),
            "ssl.truststore.type" => Some(kind),
            // "changeit" is the default of Open Policy Agent's plug-in for Kafka.
            "ssl.truststore.password" if kind != "PEM" => password.or(Some("changeit")),
            _ => None,
        };
        Tls::load(&lookup, &*disk)
    });
    loaded.await.map(Some).map_err(|error| ConfigError(format!("Cannot use {PATH}: {error}")))
}
