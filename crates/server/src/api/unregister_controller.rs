//! UnregisterController (key 94), version 0 (KIP-1312); the active controller answers.
//!
//! For a controller that is gone for good. A controller that still runs registers again.

use millrace_metadata::Refusal;
use millrace_metadata::decide::unregister_controller;
use millrace_model::{BrokerId, Operation};
use millrace_protocol::messages::unregister_controller_request::UnregisterControllerRequest;
use millrace_protocol::messages::unregister_controller_response::UnregisterControllerResponse;

use super::{Context, decide};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 0);

/// How long the decision may take. The request has no timeout of its own.
const TIMEOUT_MS: i32 = 30_000;

/// Removes a controller's registration. Refuses with CONTROLLER_ID_NOT_REGISTERED if there is none.
pub async fn handle(
    context: &Context,
    request: &UnregisterControllerRequest,
) -> Result<UnregisterControllerResponse, Refusal> {
    let id = BrokerId(request.controller_id);
    let local = context.node.id;
    let unregister = move |image: &_| unregister_controller(image, local, id);
    decide(context, TIMEOUT_MS, unregister).await??;
    context.audit_cluster_change(Operation::Alter, format_args!("unregistered controller {id}"));
    Ok(UnregisterControllerResponse::default())
}

/// The response to a request that failed.
pub fn refuse(
    _request: &UnregisterControllerRequest,
    why: Refusal,
) -> UnregisterControllerResponse {
    let error_code = why.code.code();
    let error_message = why.message;
    UnregisterControllerResponse { error_code, error_message, ..Default::default() }
}
