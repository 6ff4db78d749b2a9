//! From options to a client of `object_store`.
//!
//! Without keys, each builder of that library falls back to its cloud's metadata address. So each
//! function here first looks for the options that stop its builder before that fallback.

use std::sync::Arc;
use std::time::Duration;

use millrace_host::Host;
use millrace_host::tls::Tls;
use object_store::RetryConfig;
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use url::Url;

use super::options::{self, OWN, Options, Provider, is_name};
use super::transport::Connector;
use super::{Client, fault};
use crate::limits::DEFAULT_STALL_TIMEOUT;
use crate::{Credentials, ObjectError, StoreSettings};

/// The options that name the store's address.
const ENDPOINTS: [&str; 3] = ["aws_endpoint", "azure_storage_endpoint", "google_base_url"];

/// A client that has sent nothing yet.
pub fn client(
    host: &Host,
    provider: Provider,
    bucket: &str,
    settings: &StoreSettings,
) -> Result<Arc<dyn Client>, ObjectError> {
    let mut options = options::read(provider, settings)?;
    if settings.credentials == Credentials::Keys {
        require_keys(provider, &options)?;
    }
    check_addresses(&options)?;
    if provider == Provider::S3 {
        complete_s3(bucket, &mut options)?;
    }
    let tls = options.get("ca_bundle").map(|file| trusting(host, file)).transpose()?;
    let connector = Connector::new(host, tls, stall_timeout(&options)?, settings.credentials);
    options.retain(|name, _| !OWN.contains(&name.as_str()));
    build(provider, bucket, options, connector).map_err(|error| {
        ObjectError::Invalid(format!("an option cannot be used: {}", fault::reason(&error)))
    })
}

fn build(
    provider: Provider,
    bucket: &str,
    options: Options,
    connector: Connector,
) -> object_store::Result<Arc<dyn Client>> {
    let once = RetryConfig { max_retries: 0, ..RetryConfig::default() };
    match provider {
        Provider::S3 => {
            let mut builder = AmazonS3Builder::new().with_bucket_name(bucket);
            for (name, value) in options {
                builder = builder.with_config(name.parse()?, value);
            }
            Ok(Arc::new(builder.with_retry(once).with_http_connector(connector).build()?))
        }
        Provider::Google => {
            let mut builder = GoogleCloudStorageBuilder::new().with_bucket_name(bucket);
            for (name, value) in options {
                builder = builder.with_config(name.parse()?, value);
            }
            Ok(Arc::new(builder.with_retry(once).with_http_connector(connector).build()?))
        }
        Provider::Azure => {
            let mut builder = MicrosoftAzureBuilder::new().with_container_name(bucket);
            for (name, value) in options {
                builder = builder.with_config(name.parse()?, value);
            }
            Ok(Arc::new(builder.with_retry(once).with_http_connector(connector).build()?))
        }
    }
}

fn require_keys(provider: Provider, options: &Options) -> Result<(), ObjectError> {
    let (choices, wanted): (&[&[&str]], &str) = match provider {
        Provider::S3 => (
            &[&["aws_access_key_id", "aws_secret_access_key"]],
            "access_key_id and secret_access_key",
        ),
        Provider::Google => (
            &[
                &["google_service_account"],
                &["google_service_account_key"],
                &["google_application_credentials"],
                &["google_bearer_token"],
            ],
            "service_account, service_account_key or application_credentials",
        ),
        Provider::Azure => (
            &[
                &["azure_storage_account_key"],
                &["azure_storage_sas_key"],
                &["azure_storage_token"],
                &[
                    "azure_storage_client_id",
                    "azure_storage_client_secret",
                    "azure_storage_tenant_id",
                ],
            ],
            "account_key or sas_token, or client_id, client_secret and tenant_id",
        ),
    };
    if choices.iter().any(|names| names.iter().all(|name| options.contains_key(*name))) {
        return Ok(());
    }
    Err(ObjectError::Denied(format!(
        "the object store has no keys; give the options {wanted}, or choose the machine's \
         credentials"
    )))
}

/// Refuses what would make no URL. The library would panic, or repeat a password in its error.
fn check_addresses(options: &Options) -> Result<(), ObjectError> {
    for endpoint in ENDPOINTS.iter().filter_map(|name| options.get(*name)) {
        let url = plain_url(endpoint)?;
        if url.scheme() == "http" && options.get("allow_http").is_some_and(|value| value != "true")
        {
            return Err(ObjectError::invalid("the endpoint has no TLS, which allow_http forbids"));
        }
    }
    let names = ["aws_region", "azure_storage_account_name"];
    match names.iter().find(|name| options.get(**name).is_some_and(|value| !is_name(value))) {
        Some(name) => Err(ObjectError::Invalid(format!("the option {name} is no name"))),
        None => Ok(()),
    }
}

fn plain_url(endpoint: &str) -> Result<Url, ObjectError> {
    let is_plain = |url: &Url| {
        matches!(url.scheme(), "http" | "https")
            && !endpoint.contains(['@', '?', '#'])
            && endpoint.parse::<http::Uri>().is_ok()
    };
    Url::parse(endpoint).ok().filter(is_plain).ok_or_else(|| {
        ObjectError::invalid("the endpoint is not http(s)://HOST[:PORT][/PATH], without a user")
    })
}

/// Gives S3's options the defaults of Amazon's own tools, where the library has others.
fn complete_s3(bucket: &str, options: &mut Options) -> Result<(), ObjectError> {
    let mut default = |name: &str, value: &str| {
        options.entry(name.to_owned()).or_insert_with(|| value.to_owned()).clone()
    };
    // Not every store has the request that deletes many objects.
    default("aws_disable_bulk_delete", "true");
    // A bucket with Object Lock demands a checksum. The signature needs this one anyway.
    if default("aws_checksum_algorithm", "sha256") == "none" {
        options.remove("aws_checksum_algorithm");
    }
    let given = options.get("aws_endpoint").cloned();
    if given.is_none() && options.get("aws_s3_express").is_some_and(|value| value == "true") {
        return Ok(());
    }
    // Amazon's certificates do not cover a bucket with a dot as part of the host.
    let in_host = match options.get("aws_virtual_hosted_style_request").map(String::as_str) {
        None => given.is_none() && !bucket.contains('.'),
        Some(chosen) => chosen.parse().map_err(|_| {
            ObjectError::invalid("the option virtual_hosted_style_request is true or false")
        })?,
    };
    let mut endpoint = match (given, options.get("aws_region").cloned()) {
        (Some(given), _) => given,
        (None, Some(region)) => {
            let domain =
                if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
            let sts = format!("https://sts.{region}.{domain}");
            options.entry("aws_endpoint_url_sts".to_owned()).or_insert(sts);
            format!("https://s3.{region}.{domain}")
        }
        (None, None) => {
            let why = "S3 needs a region for Amazon S3, or an endpoint for another provider";
            return Err(ObjectError::invalid(why));
        }
    };
    if in_host && !endpoint.contains(&format!("://{bucket}.")) {
        endpoint = endpoint.replacen("://", &format!("://{bucket}."), 1);
    }
    plain_url(&endpoint)?;
    options.insert("aws_endpoint".to_owned(), endpoint.trim_end_matches('/').to_owned());
    options.insert("aws_virtual_hosted_style_request".to_owned(), in_host.to_string());
    Ok(())
}

fn stall_timeout(options: &Options) -> Result<Duration, ObjectError> {
    match options.get("stall_timeout_ms").map(|value| value.parse::<u32>()) {
        None => Ok(DEFAULT_STALL_TIMEOUT),
        Some(Ok(ms @ 1..)) => Ok(Duration::from_millis(ms.into())),
        Some(_) => Err(ObjectError::invalid("the option stall_timeout_ms is no positive number")),
    }
}

fn trusting(host: &Host, file: &str) -> Result<Tls, ObjectError> {
    let setting = |name: &str| match name {
        "ssl.truststore.type" => Some("PEM"),
        "ssl.truststore.location" => Some(file),
        _ => None,
    };
    Tls::load(&setting, &*host.disk)
        .map_err(|error| ObjectError::Invalid(format!("the CA bundle cannot be used: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_of_s3_follows_from_the_variables() {
        let address = |bucket, variable: &str, value: &str, style: &str| {
            let found = |asked: &str| (asked == variable).then(|| value.to_owned());
            let mut settings = StoreSettings::new("s3://b").with_environment(&found);
            settings.options.push(("virtual_hosted_style_request".to_owned(), style.to_owned()));
            let mut options = options::read(Provider::S3, &settings).unwrap();
            match complete_s3(bucket, &mut options) {
                Ok(()) => options["aws_endpoint"].clone(),
                Err(error) => error.to_string(),
            }
        };
        assert_eq!(address("b", "AWS_REGION", "r", ""), "https://b.s3.r.amazonaws.com");
        assert_eq!(address("b.c", "AWS_DEFAULT_REGION", "r", ""), "https://s3.r.amazonaws.com");
        assert_eq!(address("b", "AWS_REGION", "cn-1", ""), "https://b.s3.cn-1.amazonaws.com.cn");
        assert_eq!(address("b", "AWS_ENDPOINT_URL", "http://store:9000", ""), "http://store:9000");
        assert_eq!(address("b", "AWS_ENDPOINT_URL_S3", "http://store/", "true"), "http://b.store");
        assert_eq!(address("b", "AWS_ENDPOINT_URL", "http://b.store", "true"), "http://b.store");
        assert!(address("b", "AWS_ENDPOINT_URL", "store:9000", "").contains("is not http"));
        assert!(address("b", "", "", "").contains("needs a region"));
    }
}
