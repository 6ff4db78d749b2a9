//! Who an idempotent producer is.

use std::sync::Arc;
use std::time::Duration;

use millrace_host::Mutex;
use millrace_model::{ProducerEpoch, ProducerId};
use millrace_protocol::messages::init_producer_id_request::InitProducerIdRequest;

use crate::{ClientError, ClusterClient, RetryLimit, RetryPolicy};

/// The id of idempotent producers that follow each other. Each takes the next epoch, so the logs remember
/// one producer for all of them (KIP-360). Clones share it.
#[derive(Clone, Default)]
pub struct ProducerIdentity(Arc<Mutex<Option<(ProducerId, ProducerEpoch)>>>);

impl ProducerIdentity {
    /// Begins the next epoch; `None` if there is no id yet, or its epochs are used up.
    pub(super) fn next_epoch(&self) -> Option<(ProducerId, ProducerEpoch)> {
        let mut known = self.0.lock();
        *known =
            known.and_then(|(id, epoch)| Some((id, ProducerEpoch(epoch.get().checked_add(1)?))));
        *known
    }

    pub(super) fn set(&self, id: ProducerId, epoch: ProducerEpoch) {
        *self.0.lock() = Some((id, epoch));
    }
}

/// Asks for the identity of an idempotent producer.
pub(super) async fn init_producer_id(
    cluster: ClusterClient,
    limit: Duration,
) -> Result<(ProducerId, ProducerEpoch), ClientError> {
    let request = InitProducerIdRequest {
        transactional_id: None,
        transaction_timeout_ms: i32::MAX,
        producer_id: -1,
        producer_epoch: -1,
        ..InitProducerIdRequest::default()
    };
    let attempt = || async {
        let response = cluster.call(&request).await?;
        ClientError::check(response.error_code, None)?;
        Ok((ProducerId(response.producer_id), ProducerEpoch(response.producer_epoch)))
    };
    let limit = RetryLimit::FromStart(limit);
    let policy = RetryPolicy { limit, ..cluster.retry_policy("getting a producer id") };
    cluster.retry_with(&policy, attempt).await
}
