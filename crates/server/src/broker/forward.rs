//! Requests that other nodes forward to this one, the active controller.

use std::sync::{OnceLock, Weak};

use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_model::ImageVersion;
use millrace_quorum::{ForwardError, ForwardHandler, Forwarded};

use crate::api::{API_TABLE, Caller, Context, RequestError, answer_forwarded};
use millrace_data_path::node::Node;

/// Answers through the same table of APIs as any client's request.
#[derive(Default)]
pub struct ForwardedRequestHandler {
    /// The node that answers, set once it is complete.
    pub node: OnceLock<Weak<Node>>,
}

impl ForwardHandler for ForwardedRequestHandler {
    fn handle(
        &self,
        request: Forwarded,
    ) -> BoxFuture<'_, Result<(Bytes, ImageVersion), ForwardError>> {
        Box::pin(async move {
            let node = self.node.get().and_then(Weak::upgrade);
            let node = node.ok_or(ForwardError::NoController)?;
            let nameless = || ForwardError::Unsupported("the request names no caller".to_owned());
            let caller = Caller::of_forwarded(&request).ok_or_else(nameless)?;
            let mut context = Context::new(node.clone(), API_TABLE, caller);
            context.api_version = request.api_version;
            let answer = answer_forwarded(context, request.api_key, request.body).await;
            let answer = answer.map_err(|error| match error {
                RequestError::ControllerMoved => ForwardError::NoController,
                error => ForwardError::Unsupported(error.to_string()),
            })?;
            Ok((answer, node.image().version()))
        })
    }
}
