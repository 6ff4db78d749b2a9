//! The names of options, and the environment variables that stand for them.

use std::collections::BTreeMap;

use object_store::aws::AmazonS3ConfigKey;
use object_store::azure::AzureConfigKey;
use object_store::gcp::GoogleConfigKey;

use crate::{Credentials, ObjectError, StoreSettings};

/// The protocol of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Provider {
    S3,
    Google,
    Azure,
}

/// Values by the one name of each option: `object_store`'s long one, or one of [`OWN`].
pub type Options = BTreeMap<String, String>;

/// The options that this crate reads itself.
pub const OWN: [&str; 3] = ["allow_http", "ca_bundle", "stall_timeout_ms"];

/// The options that the URL replaces, or whose effect this crate does not have.
const REFUSED: [&str; 6] = [
    "aws_bucket",
    "aws_imdsv1_fallback",
    "azure_container_name",
    "azure_storage_use_emulator",
    "azure_credential_type",
    "google_bucket",
];

/// Variables and their options. Of two variables for one option, the later one wins.
type Variables = &'static [(&'static str, &'static str)];

impl Provider {
    /// The provider whose URLs begin with `scheme`.
    pub fn of(scheme: &str) -> Option<Provider> {
        let all = [Provider::S3, Provider::Google, Provider::Azure];
        all.into_iter().find(|provider| provider.scheme() == scheme)
    }

    pub fn scheme(self) -> &'static str {
        match self {
            Provider::S3 => "s3",
            Provider::Google => "gs",
            Provider::Azure => "az",
        }
    }

    /// The variables with which users give tools an address and keys.
    fn variables_of_user(self) -> Variables {
        match self {
            Provider::S3 => &[
                ("AWS_ACCESS_KEY_ID", "access_key_id"),
                ("AWS_SECRET_ACCESS_KEY", "secret_access_key"),
                ("AWS_SESSION_TOKEN", "session_token"),
                ("AWS_DEFAULT_REGION", "region"),
                ("AWS_REGION", "region"),
                ("AWS_ENDPOINT_URL", "endpoint"),
                ("AWS_ENDPOINT_URL_S3", "endpoint"),
                ("AWS_CA_BUNDLE", "ca_bundle"),
            ],
            Provider::Google => &[("GOOGLE_APPLICATION_CREDENTIALS", "application_credentials")],
            Provider::Azure => &[
                ("AZURE_STORAGE_ACCOUNT_NAME", "account_name"),
                ("AZURE_STORAGE_ACCOUNT_KEY", "account_key"),
                ("AZURE_STORAGE_SAS_TOKEN", "sas_token"),
                ("AZURE_STORAGE_ENDPOINT", "endpoint"),
            ],
        }
    }

    /// The variables with which a cloud gives a pod or a container its identity.
    fn variables_of_machine(self) -> Variables {
        match self {
            Provider::S3 => &[
                ("AWS_DEFAULT_REGION", "region"),
                ("AWS_REGION", "region"),
                ("AWS_ROLE_ARN", "role_arn"),
                ("AWS_ROLE_SESSION_NAME", "role_session_name"),
                ("AWS_WEB_IDENTITY_TOKEN_FILE", "web_identity_token_file"),
                ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "container_credentials_relative_uri"),
                ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "container_credentials_full_uri"),
                ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "container_authorization_token_file"),
            ],
            Provider::Google => &[("GOOGLE_APPLICATION_CREDENTIALS", "application_credentials")],
            Provider::Azure => &[
                ("AZURE_CLIENT_ID", "client_id"),
                ("AZURE_TENANT_ID", "tenant_id"),
                ("AZURE_AUTHORITY_HOST", "authority_host"),
                ("AZURE_FEDERATED_TOKEN_FILE", "federated_token_file"),
                ("IDENTITY_ENDPOINT", "identity_endpoint"),
            ],
        }
    }

    /// The one name of an option, if it has an effect. The library's options for its own HTTP client
    /// have none.
    fn one_name(self, name: &str) -> Option<String> {
        let name = name.to_lowercase().replace(['.', '-'], "_");
        let short = ["aws_", "azure_", "google_"].iter().find_map(|cloud| name.strip_prefix(cloud));
        if let Some(own) = OWN.iter().find(|own| **own == short.unwrap_or(&name)) {
            return Some((*own).to_owned());
        }
        let long = match self {
            Provider::S3 => match name.parse().ok()? {
                AmazonS3ConfigKey::Client(_) => return None,
                AmazonS3ConfigKey::S3Endpoint => AmazonS3ConfigKey::Endpoint.as_ref().to_owned(),
                AmazonS3ConfigKey::DefaultRegion => AmazonS3ConfigKey::Region.as_ref().to_owned(),
                key => key.as_ref().to_owned(),
            },
            Provider::Google => match name.parse().ok()? {
                GoogleConfigKey::Client(_) => return None,
                key => key.as_ref().to_owned(),
            },
            Provider::Azure => match name.parse().ok()? {
                AzureConfigKey::Client(_) => return None,
                key => key.as_ref().to_owned(),
            },
        };
        (!REFUSED.contains(&long.as_str())).then_some(long)
    }
}

/// The options that the usual variables of a cloud's tools give.
pub fn of_environment(
    provider: Provider,
    variable: &dyn Fn(&str) -> Option<String>,
) -> Vec<(String, String)> {
    look_up(provider.variables_of_user(), variable)
}

fn look_up(names: Variables, variable: &dyn Fn(&str) -> Option<String>) -> Vec<(String, String)> {
    let value = |name: &str| variable(name).filter(|value| !value.is_empty());
    names.iter().filter_map(|(name, option)| Some(((*option).to_owned(), value(name)?))).collect()
}

/// The options of a store. A later value replaces an earlier one, and an empty one removes it.
pub fn read(provider: Provider, settings: &StoreSettings) -> Result<Options, ObjectError> {
    let of_machine = match settings.credentials {
        Credentials::Keys => Vec::new(),
        Credentials::Machine => {
            look_up(provider.variables_of_machine(), &|name| std::env::var(name).ok())
        }
    };
    let mut options = Options::new();
    for (name, value) in of_machine.iter().chain(&settings.options) {
        let scheme = provider.scheme();
        let unknown =
            || ObjectError::Invalid(format!("{} is no option for {scheme}://", shown(name, value)));
        let one_name = provider.one_name(name).ok_or_else(unknown)?;
        // A secret from a file often ends with a line break.
        let value = value.trim();
        // The library panics at a value that it cannot put into a header.
        if one_name != "google_service_account_key" && value.contains(char::is_control) {
            return Err(ObjectError::Invalid(format!("the option {name} has a control character")));
        }
        options.insert(one_name, value.to_owned());
    }
    options.retain(|_, value| !value.is_empty());
    Ok(options)
}

/// What a message may repeat of an unknown option's name. After a typing error the name holds the
/// value, up to the `=` that pads a key.
fn shown<'a>(name: &'a str, value: &str) -> &'a str {
    let mut words = name.split(|char: char| !char.is_ascii_alphanumeric() && !"_.-".contains(char));
    let first = words.next().unwrap_or_default();
    if first.len() < 3 || value.trim_matches('=').is_empty() { "a given name" } else { first }
}

/// Whether the name of a bucket, a region or an account can be a part of a URL as it is.
pub fn is_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '$')
        && name.chars().all(|char| char.is_ascii_alphanumeric() || "-_.$:".contains(char))
}
