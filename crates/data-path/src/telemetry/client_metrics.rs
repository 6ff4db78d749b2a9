//! Metrics that clients push to their broker (KIP-714, Kafka class `ClientMetricsManager`).
//!
//! A [`Subscription`] is a config resource that says which clients push which metrics. Clients are
//! asked for totals, not differences, so each push replaces the one before, and `/metrics` shows the
//! latest. No ACL guards a push. A broker therefore unpacks only the pushes that a subscription asks
//! for, one at a time and up to a limit (CVE-2026-111073).

mod latest;
mod otlp;
mod series;
mod subscription;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use millrace_host::{Host, Mutex, log_limited};
use millrace_metadata::{Image, ResourceKind};
use millrace_model::ErrorCode;
use millrace_model::limits::MAX_UNPACKED_TELEMETRY_BYTES;
use millrace_protocol::api::ApiKey;
use millrace_protocol::compression::{Compression, CompressionError, decompress_bounded};
use millrace_protocol::messages::push_telemetry_request::PushTelemetryRequest;
use tokio::sync::Semaphore;

use latest::LatestPushes;
use millrace_config::subscription::Subscription;
use series::Series;
pub use subscription::{Client, Requested, Software};

/// The subscriptions of the cluster, and what clients have pushed to this broker.
pub struct ClientMetrics {
    host: Host,
    /// Whether `/metrics` may show pushed values. If not, no client is asked for any.
    is_shown: bool,
    /// `telemetry.max.bytes`.
    pub max_bytes: i32,
    subscriptions: Mutex<Arc<[Subscription]>>,
    latest: Mutex<LatestPushes>,
    unpacking: Arc<Semaphore>,
}

impl ClientMetrics {
    /// The state before the first push.
    pub fn new(host: Host, is_shown: bool, max_bytes: i32) -> ClientMetrics {
        ClientMetrics {
            host,
            is_shown,
            max_bytes,
            subscriptions: Default::default(),
            latest: Default::default(),
            unpacking: Arc::new(Semaphore::new(1)),
        }
    }

    /// Whether ApiVersions lists an API. Without a subscription, clients send no request of KIP-714.
    pub fn advertises(&self, key: ApiKey, image: &Image) -> bool {
        !matches!(key, ApiKey::GetTelemetrySubscriptions | ApiKey::PushTelemetry)
            || !self.subscriptions(image).is_empty()
    }

    /// What the subscriptions ask of a client.
    pub fn requested(&self, image: &Image, client: &Client) -> Requested {
        Requested::by(&self.subscriptions(image), client)
    }

    /// Keeps the requested values of a push.
    ///
    /// # Errors
    /// The error codes of PushTelemetry.
    pub async fn push(
        &self,
        client: Client,
        requested: Requested,
        push: PushTelemetryRequest,
    ) -> Result<(), ErrorCode> {
        if push.subscription_id != requested.id {
            return Err(ErrorCode::UnknownSubscriptionId);
        }
        let codec = Compression::from_id(push.compression_type.cast_unsigned())
            .map_err(|_| ErrorCode::UnsupportedCompressionType)?;
        let max_bytes = usize::try_from(self.max_bytes).unwrap_or_default();
        if push.metrics.len() > max_bytes {
            return Err(ErrorCode::TelemetryTooLarge);
        }
        if requested.prefixes.is_empty() || push.metrics.is_empty() {
            return Ok(());
        }
        let sender = series::sender(&client);
        self.latest.lock().admit(&sender, &requested, push.terminating, self.host.clock.now())?;
        let turn = self.unpacking.clone().acquire_owned().await;
        let read = self.host.tasks.blocking(move || {
            let _turn = turn;
            let limit = max_bytes.max(MAX_UNPACKED_TELEMETRY_BYTES);
            match decompress_bounded(codec, &push.metrics, limit) {
                Ok(bytes) => {
                    Series::read(&bytes, &client, &requested).ok_or(ErrorCode::InvalidRecord)
                }
                Err(CompressionError::TooLarge(_)) => Err(ErrorCode::TelemetryTooLarge),
                Err(_) => Err(ErrorCode::InvalidRecord),
            }
        });
        let series = read.await?;
        self.latest.lock().replace(&sender, series);
        Ok(())
    }

    /// Adds the latest values of all clients to a page in Prometheus' text format.
    pub async fn add_to(&self, page: String) -> String {
        let all = self.latest.lock().all(self.host.clock.now());
        if all.is_empty() {
            return page;
        }
        self.host.tasks.blocking(move || series::add_to(page, &all)).await
    }

    /// The subscriptions that this broker serves. They are parsed again when one has changed.
    fn subscriptions(&self, image: &Image) -> Arc<[Subscription]> {
        let stored = || image.configs_of_kind(ResourceKind::ClientMetrics).map(Arc::as_ref);
        if !self.is_shown && stored().next().is_some() {
            log_limited!(
                warn,
                "",
                "this broker cannot show client metrics, so it asks for none; \
                set millrace.http.listener, and on a secured broker millrace.http.token"
            );
            return Arc::default();
        }
        let mut parsed = self.subscriptions.lock();
        if !stored().eq(parsed.iter().map(|subscription| &subscription.settings)) {
            *parsed = stored().filter_map(|settings| Subscription::parse(settings).ok()).collect();
        }
        parsed.clone()
    }
}
