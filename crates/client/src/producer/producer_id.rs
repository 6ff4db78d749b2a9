//! Who an idempotent producer is.

use std::time::Duration;

use millrace_model::{ProducerEpoch, ProducerId};
use millrace_protocol::messages::init_producer_id_request::InitProducerIdRequest;

use crate::{ClientError, ClusterClient, RetryLimit, RetryPolicy};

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
