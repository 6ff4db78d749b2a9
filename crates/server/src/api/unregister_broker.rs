//! UnregisterBroker (key 64), version 0 (KIP-500); the active controller answers.
//!
//! For a broker that is gone for good. As in Kafka, its replicas stay assigned to it.

use millrace_metadata::Refusal;
use millrace_metadata::decide::unregister_broker;
use millrace_model::{BrokerId, Operation};
use millrace_protocol::messages::unregister_broker_request::UnregisterBrokerRequest;
use millrace_protocol::messages::unregister_broker_response::UnregisterBrokerResponse;

use super::{Context, decide};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 0);

/// How long the decision may take. The request has no timeout of its own.
const TIMEOUT_MS: i32 = 30_000;

/// Removes a broker's registration. Refuses with BROKER_ID_NOT_REGISTERED if there is none.
pub async fn handle(
    context: &Context,
    request: &UnregisterBrokerRequest,
) -> Result<UnregisterBrokerResponse, Refusal> {
    let id = BrokerId(request.broker_id);
    decide(context, TIMEOUT_MS, move |image: &_| unregister_broker(image, id)).await??;
    context.audit_cluster_change(Operation::Alter, format_args!("unregistered broker {id}"));
    Ok(UnregisterBrokerResponse::default())
}

/// The response to a request that failed.
pub fn refuse(_request: &UnregisterBrokerRequest, why: Refusal) -> UnregisterBrokerResponse {
    let error_code = why.code.code();
    let error_message = why.message;
    UnregisterBrokerResponse { error_code, error_message, ..Default::default() }
}
