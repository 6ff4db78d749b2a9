//! Finds the handler for each request, checks the right that its API needs on the cluster, and
//! frames its response.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use millrace_host::log_limited;
use millrace_metadata::Refusal;
use millrace_model::ErrorCode;
use millrace_model::limits::RECONCILER_WAIT_OF_A_CHANGE;
use millrace_protocol::api::ApiKey;
use millrace_protocol::header::{RequestHeader, decode_request_header, start_response};
use millrace_protocol::{EncodeError, Reader, Segment};
use millrace_quorum::ForwardError;
use tokio::time::Instant;

use crate::access::quota::Meter;
use crate::api::{
    Access, Api, BeginFuture, Caller, Context, ErrorResponder, Handler, LongBody, PipelinedRequest,
    Remainder, RequestError, RequestFrame, ResponseBodyFuture, ResponseFuture, api_versions,
    produce, response_segments,
};
use crate::net::connection::{
    DispatchedRequest, Reply, RequestName, RequestService, ResponseSegment,
};
use crate::node::Node;
use crate::node::budgets::Account;

/// Answers the requests of one client's connection.
pub struct ClientService {
    /// The context of the latest request.
    context: Context,
}

impl ClientService {
    /// A service for a connection of `caller`. `apis` is sorted by key.
    pub fn new(node: Arc<Node>, apis: &'static [Api], caller: Caller) -> ClientService {
        ClientService { context: Context::new(node, apis, caller) }
    }

    /// What the connection holds of the node's budgets.
    pub fn account(&self) -> &Arc<Account> {
        &self.context.account
    }

    fn dispatch(
        &mut self,
        mut frame: BytesMut,
        began: Instant,
    ) -> Result<DispatchedRequest, RequestError> {
        let node = self.context.node.clone();
        node.metrics.request_received(frame.len());
        let mut reader = Reader::new(&frame);
        let RequestHeader { api_key: key, api_version: version, correlation_id, client_id, .. } =
            decode_request_header(&mut reader)?;
        let body_at = frame.len() - reader.remaining();
        self.context.api_key = key;
        self.context.api_version = version;
        if self.context.caller.client_id.as_deref() != client_id.as_deref() {
            self.context.caller.client_id = client_id.map(Arc::from);
        }
        node.quotas.refresh(&mut self.context.meter, &self.context.caller);
        if key == ApiKey::ApiVersions && version > api_versions::VERSIONS.1 {
            self.context.api_version = 0;
            let answer =
                self.context.reply(correlation_id, &api_versions::unsupported(), Vec::new());
            return Ok(DispatchedRequest::Barrier(Box::pin(async move { answer })));
        }
        let context = self.context.clone();
        let is_served = |api: &&Api| api.is_served_on(context.caller.listener_kind);
        let Some(api) = context.find_api(key.code(), version).filter(is_served) else {
            return Err(RequestError::NotServed { key: key.code(), version });
        };
        node.metrics.requests(key).begun(version, frame.len());
        let waiting = WaitingRequest { node, key, began, is_answered: false };
        let body: ResponseBodyFuture = match api.handler {
            Handler::Pipelined(begin) => {
                let request = RequestFrame { frame, body_at, correlation_id };
                return Ok(pipeline(begin(context, request)?, waiting));
            }
            Handler::Overlapping(begin) => {
                let body = frame.split_off(body_at).freeze();
                let begun = overlap(begin, context, body, correlation_id, waiting);
                return Ok(DispatchedRequest::Blocked(Box::pin(begun)));
            }
            Handler::Serial(handle) => {
                Box::pin(answer(api, handle, context, frame.split_off(body_at).freeze()))
            }
            Handler::InPieces(handle) => {
                let body = frame.split_off(body_at).freeze();
                let answer = answer_in_pieces(handle, context, body, correlation_id);
                return Ok(DispatchedRequest::Barrier(waiting.until(Box::pin(answer))));
            }
            Handler::Controller { refuse, before_forwarding, .. } => {
                let body = frame.split_off(body_at).freeze();
                let forwarded = forward_or_refuse(context.clone(), key, body.clone(), refuse);
                let mut rest: ResponseBodyFuture = Box::pin(forwarded);
                for step in before_forwarding.iter().rev() {
                    rest = step(context.clone(), body.clone(), refuse, rest);
                }
                rest
            }
        };
        let meter = self.context.meter.clone();
        let answer = framed(body, meter, key, version, correlation_id);
        Ok(DispatchedRequest::Barrier(waiting.until(answer)))
    }
}

impl RequestService for ClientService {
    fn begin(&mut self, frame: BytesMut) -> Result<DispatchedRequest, RequestError> {
        let began = self.context.node.host.clock.now();
        let dispatched = self.dispatch(frame, began);
        let request = dispatched.inspect_err(|_| self.context.node.metrics.request_malformed())?;
        Ok(self.context.meter.timed(began, request))
    }

    fn preview(&self, frame: &[u8]) {
        let mut reader = Reader::new(frame);
        if let Ok(header) = decode_request_header(&mut reader)
            && header.api_key == ApiKey::Produce
            && self.context.find_api(header.api_key.code(), header.api_version).is_some()
        {
            let body = &frame[frame.len() - reader.remaining()..];
            produce::wake_ahead(&self.context, header.api_version, body);
        }
    }

    fn is_latest_a_fetch(&self) -> bool {
        matches!(self.context.api_key, ApiKey::Fetch | ApiKey::ShareFetch)
    }

    fn latest_request(&self) -> RequestName {
        self.context.request_name()
    }
}

/// Hands a request of the data path to its connection.
fn pipeline(request: PipelinedRequest, waiting: WaitingRequest) -> DispatchedRequest {
    let pipelined = move |answer| DispatchedRequest::Pipelined(waiting.until(answer));
    match request {
        PipelinedRequest::Started(answer) => pipelined(answer),
        PipelinedRequest::Blocked(unblocked) => {
            DispatchedRequest::Blocked(Box::pin(async { unblocked.await.map(pipelined) }))
        }
        PipelinedRequest::Waking(woken) => {
            DispatchedRequest::Waking(Box::pin(async { woken.await.map(pipelined) }))
        }
    }
}

/// Begins a request that later ones may overlap. Its handler checks rights itself.
async fn overlap(
    begin: fn(Context, Bytes) -> BeginFuture,
    mut context: Context,
    body: Bytes,
    correlation_id: i32,
    waiting: WaitingRequest,
) -> Result<DispatchedRequest, RequestError> {
    context.begin_checks();
    let key = context.api_key;
    let version = context.api_version;
    let meter = context.meter.clone();
    let remainder = begin(context, body).await?;
    let now = waiting.node.host.clock.now();
    let answer = |body| waiting.until(framed(body, meter.clone(), key, version, correlation_id));
    let request = match remainder {
        Remainder::Waits(body) => DispatchedRequest::Pipelined(answer(body)),
        Remainder::RunsAlone(body) => DispatchedRequest::Barrier(answer(body)),
    };
    Ok(meter.timed(now, request))
}

/// Gives the body of a response its length, its header and its throttle time.
fn framed(
    body: ResponseBodyFuture,
    meter: Meter,
    key: ApiKey,
    version: i16,
    correlation_id: i32,
) -> ResponseFuture {
    Box::pin(async move {
        let mut writer = start_response(key, version, correlation_id);
        writer.share(&meter.throttle_response(key, version, body.await?));
        Ok(Reply::Segments(response_segments(writer, Vec::new())))
    })
}

/// Runs the handler of a request on this node, unless the client lacks the API's right on the cluster.
async fn answer(
    api: &Api,
    handle: fn(Context, Bytes) -> ResponseBodyFuture,
    mut context: Context,
    body: Bytes,
) -> Result<Bytes, RequestError> {
    context.begin_checks();
    if let Access::Cluster(operation, refuse) = api.access
        && let Err(error) = context.authorize_cluster(operation).await
    {
        let why = format!("Request {} needs {} permission.", api.key.name(), operation.constant());
        return refuse(&context, &body, Refusal::new(error, why));
    }
    handle(context, body).await
}

/// Runs a handler that checks rights itself, and frames its response.
async fn answer_in_pieces(
    handle: fn(Context, Bytes) -> BoxFuture<'static, Result<LongBody, RequestError>>,
    mut context: Context,
    body: Bytes,
    correlation_id: i32,
) -> Result<Reply, RequestError> {
    context.begin_checks();
    let key = context.api_key;
    let version = context.api_version;
    let meter = context.meter.clone();
    let LongBody { head, rest } = handle(context, body).await?;
    let mut rest = rest.map(ResponseSegment::Pieces);
    let mut writer = start_response(key, version, correlation_id);
    writer.share(&meter.throttle_response(key, version, head));
    writer.hole(rest.as_ref().map_or(0, ResponseSegment::len));
    i32::try_from(writer.len()).map_err(|_| EncodeError::TooLong(writer.len()))?;
    let segments = writer.into_segments().into_iter().filter_map(|segment| match segment {
        Segment::Bytes(bytes) => Some(bytes.into()),
        Segment::Hole(_) => rest.take(),
    });
    Ok(Reply::Segments(segments.collect()))
}

/// A request that the metrics count as waiting, until it is answered or dropped.
struct WaitingRequest {
    node: Arc<Node>,
    key: ApiKey,
    began: Instant,
    is_answered: bool,
}

impl WaitingRequest {
    fn until(self, answer: ResponseFuture) -> ResponseFuture {
        Box::pin(async move { answer.await.inspect(|reply| self.answered(reply)) })
    }

    fn answered(mut self, reply: &Reply) {
        let bytes = match reply {
            Reply::Segments(segments) => segments.iter().map(ResponseSegment::len).sum(),
            Reply::Nothing | Reply::Close => 0,
        };
        let duration = self.node.host.clock.now() - self.began;
        self.node.metrics.request_answered(self.key, duration, bytes);
        self.is_answered = true;
    }
}

impl Drop for WaitingRequest {
    fn drop(&mut self) {
        if !self.is_answered {
            self.node.metrics.requests(self.key).abandoned();
        }
    }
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
        let code = match error {
            ForwardError::TooLarge(_) => ErrorCode::PolicyViolation,
            ForwardError::Unsupported(_) => ErrorCode::UnsupportedVersion,
            _ => ErrorCode::RequestTimedOut,
        };
        // If the request cannot be decoded, the fault is the client's, and the listener reports it.
        let refused = refuse(&context, &body, Refusal::new(code, error.to_string()))?;
        log_limited!(warn, key.name(), api = key.name(), %error,
            "cannot forward a request to the controller; check that a majority of voters is up");
        Ok(refused)
    })
}

/// Sends a request body to the active controller on the caller's behalf. Returns the response body.
pub async fn forward(
    context: &Context,
    key: ApiKey,
    version: i16,
    body: Bytes,
    limit: Duration,
) -> Result<Bytes, ForwardError> {
    let node = &context.node;
    let request = context.caller.forwarded_request(key, version, body, limit);
    let answer = node.quorum.forward(request).await?;
    // The client's next request should find the change in force on this broker.
    node.wait_until_in_force(&node.image(), RECONCILER_WAIT_OF_A_CHANGE).await;
    Ok(answer)
}

/// Answers a request that another node forwarded here. Takes and returns a body without header.
/// The rights are those of the client that sent the request to the other node.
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
    let Some(api @ Api { handler: Handler::Controller { handle, .. }, .. }) =
        context.find_api(key, version)
    else {
        return Err(RequestError::NotServed { key, version });
    };
    if context.node.authorizer.is_enabled() {
        // Only the active controller is sure to have the newest ACLs.
        if !context.node.quorum.is_active() {
            return Err(RequestError::ControllerMoved);
        }
        context.node.authorizer.acls_loaded();
    }
    let moved = Arc::new(AtomicBool::new(false));
    let context = Context { api_key: api.key, moved: Some(moved.clone()), ..context };
    let answer = answer(api, *handle, context, body).await;
    if moved.load(Ordering::Relaxed) { Err(RequestError::ControllerMoved) } else { answer }
}
