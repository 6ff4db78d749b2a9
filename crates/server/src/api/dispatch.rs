//! Finds the handler for each request, and frames its response.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use millrace_host::log_limited;
use millrace_metadata::Refusal;
use millrace_model::ErrorCode;
use millrace_protocol::Reader;
use millrace_protocol::api::ApiKey;
use millrace_protocol::header::{RequestHeader, decode_request_header, start_response};
use millrace_quorum::{ForwardError, Forwarded};
use tokio::time::Instant;

use super::{
    API_TABLE, Api, Caller, Context, ErrorResponder, Handler, PipelinedRequest, RequestError,
    RequestFrame, ResponseFuture, api_versions, reply, response_segments,
};
use crate::connection::{DispatchedRequest, Reply, RequestService, ResponseSegment};
use crate::node::Node;

/// Answers the requests of one client's connection.
pub struct ClientService {
    /// The context of the latest request.
    context: Context,
}

impl ClientService {
    /// A service for a connection of `caller`.
    pub fn new(node: Arc<Node>, caller: Caller) -> ClientService {
        let sent_batches = Arc::default();
        let context = Context { node, api_version: 0, caller, moved: None, sent_batches };
        ClientService { context }
    }

    fn dispatch(&mut self, mut frame: BytesMut) -> Result<DispatchedRequest, RequestError> {
        let node = self.context.node.clone();
        let began = node.host.clock.now();
        node.metrics.request_received(frame.len());
        let mut reader = Reader::new(&frame);
        let RequestHeader { api_key: key, api_version: version, correlation_id, client_id, .. } =
            decode_request_header(&mut reader)?;
        let body_at = frame.len() - reader.remaining();
        self.context.api_version = version;
        if self.context.caller.client_id.as_deref() != client_id {
            self.context.caller.client_id = client_id.map(Arc::from);
        }
        if key == ApiKey::ApiVersions && version > api_versions::VERSIONS.1 {
            let answer = reply(key, 0, correlation_id, &api_versions::unsupported(), Vec::new());
            return Ok(DispatchedRequest::Barrier(Box::pin(async move { answer })));
        }
        let context = self.context.clone();
        let is_served = |api: &&Api| api.is_served_on(context.caller.listener_kind);
        let Some(api) = find_api(key.code(), version).filter(is_served) else {
            return Err(RequestError::NotServed { key: key.code(), version });
        };
        let measured = move |answer| with_metrics(node, key, began, answer);
        let body = match api.handler {
            Handler::Pipelined(begin) => {
                let pipelined = move |answer| DispatchedRequest::Pipelined(measured(answer));
                let request = RequestFrame { frame, body_at, correlation_id };
                return Ok(match begin(context, request)? {
                    PipelinedRequest::Started(answer) => pipelined(answer),
                    PipelinedRequest::Blocked(unblocked) => {
                        DispatchedRequest::Blocked(Box::pin(async {
                            unblocked.await.map(pipelined)
                        }))
                    }
                });
            }
            Handler::Serial(handle) => handle(context, frame.split_off(body_at).freeze()),
            Handler::Controller { refuse, .. } => {
                Box::pin(forward_or_refuse(context, key, frame.split_off(body_at).freeze(), refuse))
            }
        };
        Ok(DispatchedRequest::Barrier(measured(Box::pin(async move {
            let mut writer = start_response(key, version, correlation_id);
            writer.share(&body.await?);
            Ok(Reply::Segments(response_segments(writer, Vec::new())))
        }))))
    }
}

impl RequestService for ClientService {
    fn begin(&mut self, frame: BytesMut) -> Result<DispatchedRequest, RequestError> {
        self.dispatch(frame).inspect_err(|_| self.context.node.metrics.request_malformed())
    }
}

fn find_api(key: i16, version: i16) -> Option<&'static Api> {
    let api = &API_TABLE[API_TABLE.binary_search_by_key(&key, |api| api.key.code()).ok()?];
    (api.versions.0..=api.versions.1).contains(&version).then_some(api)
}

/// Counts the answer in the metrics.
fn with_metrics(
    node: Arc<Node>,
    key: ApiKey,
    began: Instant,
    answer: ResponseFuture,
) -> ResponseFuture {
    Box::pin(async move {
        let reply = answer.await?;
        let bytes = match &reply {
            Reply::Segments(segments) => segments.iter().map(ResponseSegment::len).sum(),
            Reply::Nothing | Reply::Close => 0,
        };
        let duration = node.host.clock.now() - began;
        node.metrics.request_answered(key, duration, bytes);
        Ok(reply)
    })
}

/// Time limit for forwarded requests without a timeout of their own.
const FORWARD_LIMIT: Duration = Duration::from_secs(30);

/// Forwards a client's request to the active controller. If that fails, `refuse` makes the
/// response.
async fn forward_or_refuse(
    context: Context,
    key: ApiKey,
    body: Bytes,
    refuse: ErrorResponder,
) -> Result<Bytes, RequestError> {
    let forwarded = forward(&context, key, context.api_version, body.clone(), FORWARD_LIMIT).await;
    forwarded.or_else(|error| {
        log_limited!(warn, key.name(), api = key.name(), %error,
            "cannot forward a request to the controller; check that a majority of voters is up");
        let code = match error {
            ForwardError::TooLarge(_) => ErrorCode::PolicyViolation,
            _ => ErrorCode::RequestTimedOut,
        };
        refuse(&context, &body, Refusal::new(code, error.to_string()))
    })
}

/// Sends a request body to the active controller on the caller's behalf. Returns the response body.
pub(super) async fn forward(
    context: &Context,
    key: ApiKey,
    version: i16,
    body: Bytes,
    limit: Duration,
) -> Result<Bytes, ForwardError> {
    let caller = &context.caller;
    let forwarded = Forwarded {
        api_key: key.code(),
        api_version: version,
        principal: caller.principal.to_string(),
        client_id: caller.client_id.as_deref().unwrap_or_default().to_owned(),
        client_address: caller.address.to_string(),
        body,
        deadline_ms: u64::try_from(limit.as_millis()).unwrap_or(u64::MAX),
    };
    context.node.quorum.forward(forwarded).await
}

/// Answers a request that another node forwarded here. Takes and returns a body without header.
///
/// # Errors
/// If the request is malformed or not for the controller. `ControllerMoved` if this node is no
/// longer the active controller.
pub async fn answer_forwarded(
    context: Context,
    key: i16,
    body: Bytes,
) -> Result<Bytes, RequestError> {
    let version = context.api_version;
    let handler = find_api(key, version).map(|api| &api.handler);
    let Some(Handler::Controller { handle, .. }) = handler else {
        return Err(RequestError::NotServed { key, version });
    };
    let moved = Arc::new(AtomicBool::new(false));
    let answer = handle(Context { moved: Some(moved.clone()), ..context }, body).await;
    if moved.load(Ordering::Relaxed) { Err(RequestError::ControllerMoved) } else { answer }
}
