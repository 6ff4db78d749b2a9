//! Decisions of handlers that run on the active controller.

use std::sync::atomic::Ordering;

use millrace_host::log_limited;
use millrace_metadata::{Decision, Image, Refusal};
use millrace_model::ErrorCode;
use millrace_quorum::DecideError;

use crate::api::{Context, timeout_from_ms};

/// Takes a decision on this node, the active controller; returns its reply once its records are
/// committed and applied here.
///
/// # Errors
/// NOT_CONTROLLER when another node is the active controller: nothing was done, and the request is
/// forwarded there. REQUEST_TIMED_OUT if `timeout_ms` passes first.
pub async fn decide<T, F>(context: &Context, timeout_ms: i32, mut decide: F) -> Result<T, Refusal>
where
    T: Send + 'static,
    F: FnMut(&Image) -> Decision<T> + Send + 'static,
{
    let node = &context.node;
    let deadline = node.host.clock.now() + timeout_from_ms(timeout_ms);
    let decided = node.quorum.decide(deadline, move |image, _, _| decide(image));
    match decided.await {
        Ok((reply, _)) => Ok(reply),
        Err(DecideError::NotController { .. }) => {
            if let Some(moved) = &context.moved {
                moved.store(true, Ordering::Relaxed);
            }
            Err(ErrorCode::NotController.into())
        }
        Err(error @ (DecideError::Unconfirmed | DecideError::TimedOut)) => {
            Err(Refusal::new(ErrorCode::RequestTimedOut, error.to_string()))
        }
        Err(DecideError::TooLarge(_)) => Err(Refusal::new(
            ErrorCode::PolicyViolation,
            "Unable to perform excessively large batch operation.",
        )),
        Err(error @ DecideError::Invalid(_)) => {
            log_limited!(error, node.id, %error,
                "the controller discarded an invalid metadata change; please report this bug");
            Err(Refusal::new(ErrorCode::UnknownServerError, error.to_string()))
        }
    }
}
