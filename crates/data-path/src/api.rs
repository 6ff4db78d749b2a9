//! The way of a request to its handler, and the handlers of the APIs that carry records.
//!
//! A [`Context`] holds the table of all APIs, which the crate `server` fills. Each row is an [`Api`].

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use millrace_coordinator_runtime::queues::ConnectionSessions;
use millrace_metadata::{Image, Refusal};
use millrace_model::Operation;
use millrace_protocol::api::ApiKey;
use millrace_protocol::header::start_response;
use millrace_protocol::{Decode, Message, Reader, Segment, Writer};

use crate::access::authorize::RequestScope;
use crate::access::quota::Meter;
pub use crate::access::session::{Caller, ListenerKind, Session};
pub use crate::net::connection::RequestError;
use crate::net::connection::pieces::ResponsePieces;
use crate::net::connection::records::ResponseRecords;
use crate::net::connection::{Reply, RequestName, ResponseSegment};
use crate::net::refusal::ClientRefusal;
use crate::node::Node;
use crate::node::budgets::Account;
use crate::node::image_cache::ImageCache;
use crate::telemetry::metrics::UserTraffic;
pub use millrace_config::SecurityProtocol;

pub mod common;

pub mod api_versions;
pub mod fetch;
pub mod metadata;
pub mod produce;
pub mod share_fetch;

pub use common::dispatch::{ClientService, answer_forwarded};
pub use common::fields::{
    broker_ids, broker_numbers, code_and_message, duplicates, known_epoch, timeout_from_ms,
};

/// Everything a handler may know besides the request itself.
#[derive(Clone)]
pub struct Context {
    /// What all requests of this broker share.
    pub node: Arc<Node>,
    /// The version of the request, within the API's range.
    pub api_version: i16,
    /// The client.
    pub caller: Caller,
    /// For a forwarded request: set if this node turns out not to be the active controller. Nothing
    /// was changed then, and the sender forwards the request again.
    pub moved: Option<Arc<AtomicBool>>,
    /// The batches that idempotent producers have sent on this connection.
    pub sent_batches: Arc<produce::SentBatches>,
    /// Counts what the client uses of its quotas.
    pub meter: Meter,
    /// What the connection holds of the node's budgets.
    pub account: Arc<Account>,
    /// The share sessions that end with this connection.
    pub share_sessions: Arc<ConnectionSessions>,
    /// Every API that the node serves, in the order of the keys.
    apis: &'static [Api],
    images: Arc<ImageCache>,
    /// The API of the request.
    pub api_key: ApiKey,
    /// What the checks of the request share. The data path has none.
    scope: Option<Arc<RequestScope>>,
}

/// The rights that the requests of an API need.
#[derive(Clone, Copy)]
pub enum Access {
    /// No right is needed.
    Open,
    /// An operation on the cluster. The dispatcher checks it, and answers a denial by the responder.
    Cluster(Operation, ErrorResponder),
    /// Rights that depend on the request. The handler checks them through its [`Context`].
    ByResource,
}

/// Which listeners serve an API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listeners {
    /// Listeners of brokers only.
    Broker,
    /// Listeners of controllers only.
    Controller,
    /// Listeners of both kinds.
    Both,
}

/// One line of the table.
pub struct Api {
    /// The API's key.
    pub key: ApiKey,
    /// The versions that are served and advertised.
    pub versions: (i16, i16),
    /// The listeners that serve the API.
    pub listeners: Listeners,
    /// The rights that a request needs.
    pub access: Access,
    /// Where and how a request runs.
    pub handler: Handler,
}

impl Api {
    /// Whether a kind of listener serves this API.
    pub fn is_served_on(&self, kind: ListenerKind) -> bool {
        match self.listeners {
            Listeners::Broker => kind == ListenerKind::Broker,
            Listeners::Controller => kind == ListenerKind::Controller,
            Listeners::Both => true,
        }
    }
}

/// Where and how the requests of an API run.
pub enum Handler {
    /// Starts at once and waits concurrently with other requests of its connection; gets the whole
    /// frame.
    Pipelined(fn(Context, RequestFrame) -> Result<PipelinedRequest, RequestError>),
    /// Runs alone on its connection, on the node that got the request.
    Serial(fn(Context, Bytes) -> ResponseBodyFuture),
    /// Begins in order on the node that got the request, and then says whether others may overlap it.
    Overlapping(fn(Context, Bytes) -> BeginFuture),
    /// Runs as a serial request does, and may answer with more than fits into memory.
    InPieces(fn(Context, Bytes) -> BoxFuture<'static, Result<LongBody, RequestError>>),
    /// Runs alone on its connection, on the active controller.
    Controller {
        /// Answers the request on the active controller.
        handle: fn(Context, Bytes) -> ResponseBodyFuture,
        /// Makes the response if forwarding fails.
        refuse: ErrorResponder,
        /// What the receiving node does first, in this order. Most APIs have no such step.
        before_forwarding: &'static [ForwardingStep],
    },
}

/// The body of a response that may be very long.
pub struct LongBody {
    /// The beginning, which has the throttle time.
    pub head: Bytes,
    /// What follows, unless the head is the whole body.
    pub rest: Option<ResponsePieces>,
}

/// Work of the receiving node on a request for the controller. It gets the request's body, the
/// API's responder, and the remaining steps with the forwarding, which run only if it awaits them.
pub type ForwardingStep =
    fn(Context, Bytes, ErrorResponder, ResponseBodyFuture) -> ResponseBodyFuture;

/// Makes the answer for a request that was denied, or that no controller answered.
pub type ErrorResponder = fn(&Context, &Bytes, Refusal) -> Result<Bytes, RequestError>;

/// Resolves to the body of a response.
pub type ResponseBodyFuture = BoxFuture<'static, Result<Bytes, RequestError>>;

/// Resolves to a response with its length and header.
pub type ResponseFuture = BoxFuture<'static, Result<Reply, RequestError>>;

/// A request of the data path after decoding.
pub enum PipelinedRequest {
    /// The steps that depend on request order are done; the next request may start.
    Started(ResponseFuture),
    /// The request cannot start yet, and blocks the later requests of its connection.
    Blocked(BoxFuture<'static, Result<ResponseFuture, RequestError>>),
    /// The request is blocked until replicas have woken.
    Waking(BoxFuture<'static, Result<ResponseFuture, RequestError>>),
}

/// The rest of a request that later requests may overlap.
pub enum Remainder {
    /// The request has its place in the order, and only waits. The next one may start.
    Waits(ResponseBodyFuture),
    /// The request has had no effect yet, and must run alone.
    RunsAlone(ResponseBodyFuture),
}

/// Resolves when a request has begun.
pub type BeginFuture = BoxFuture<'static, Result<Remainder, RequestError>>;

/// A request of the data path, which owns its bytes.
pub struct RequestFrame {
    /// Header and body.
    pub frame: BytesMut,
    /// The position of the body in `frame`.
    pub body_at: usize,
    /// The number by which the client matches the response to its request.
    pub correlation_id: i32,
}

impl Context {
    /// The counters of what the caller has written and read.
    pub fn traffic(&self) -> &UserTraffic {
        self.caller.traffic.get_or_init(|| self.node.metrics.users.of(&self.caller.principal))
    }

    /// The context of a client before its first request.
    pub fn new(node: Arc<Node>, apis: &'static [Api], caller: Caller) -> Context {
        let account = node.budgets.account(&caller.principal, caller.address.ip());
        Context {
            images: Arc::new(ImageCache::new(node.quorum.images())),
            node,
            apis,
            api_version: 0,
            caller,
            moved: None,
            sent_batches: Arc::new(produce::SentBatches::new(
                &account.sessions,
                account.own_bytes,
                account.evicted.clone(),
            )),
            account,
            meter: Meter::default(),
            share_sessions: Arc::default(),
            api_key: ApiKey::ApiVersions,
            scope: None,
        }
    }

    /// The API with this key, if the node serves this version of it.
    fn find_api(&self, key: i16, version: i16) -> Option<&'static Api> {
        let api = &self.apis[self.apis.binary_search_by_key(&key, |api| api.key.code()).ok()?];
        (api.versions.0..=api.versions.1).contains(&version).then_some(api)
    }

    /// The APIs that the client's listener serves.
    fn served_apis(&self) -> impl Iterator<Item = &'static Api> {
        self.apis.iter().filter(|api| api.is_served_on(self.caller.listener_kind))
    }

    /// The same image as [`Node::image`], without a lock that connections share. For the data path.
    pub fn image(&self) -> Arc<Image> {
        self.images.newest()
    }

    /// The name of the listener that received the request.
    pub fn listener(&self) -> &str {
        &self.caller.listener
    }

    /// Lets all checks of the request share one scope, with the ACLs of this moment.
    fn begin_checks(&mut self) {
        if self.node.authorizer.is_enabled() {
            let acls = self.node.image().acls().clone();
            self.scope = Some(Arc::new(RequestScope::new(acls, self.node.host.clock.now())));
        }
    }

    /// Names the request in the log.
    fn request_name(&self) -> RequestName {
        let api = Some((self.api_key, self.api_version));
        RequestName { client_id: self.caller.client_id.clone(), api }
    }

    /// Reports a refusal of which the answer tells the client.
    pub fn report_refusal(&self, refusal: &ClientRefusal) {
        let metrics = &self.node.metrics;
        let address = self.caller.address;
        refusal.report(metrics, self.listener(), address, &self.request_name());
    }

    /// Writes the body of the answer, and counts its errors.
    pub fn encode<T: Message>(&self, body: &T) -> Result<Bytes, RequestError> {
        let mut writer = Writer::with_capacity(256);
        body.encode(&mut writer, self.api_version)?;
        self.node.metrics.requests(self.api_key).failed(writer.errors());
        Ok(writer.into_bytes())
    }

    /// Writes a whole response (length, header and body), and counts its errors. The body has a
    /// hole for each of `records`, in their order.
    fn reply<T: Message>(
        &self,
        correlation_id: i32,
        body: &T,
        records: Vec<ResponseRecords>,
    ) -> Result<Reply, RequestError> {
        let mut writer = start_response(self.api_key, self.api_version, correlation_id);
        body.encode(&mut writer, self.api_version)?;
        self.node.metrics.requests(self.api_key).failed(writer.errors());
        Ok(Reply::Segments(response_segments(writer, records)))
    }
}

/// Reads the body of a request.
///
/// # Errors
/// If the bytes are not a valid request.
pub fn decode<'a, T: Decode<'a>>(body: &'a [u8], version: i16) -> Result<T, RequestError> {
    Ok(T::decode(&mut Reader::new(body), version)?)
}

/// Writes the body of a message.
///
/// # Errors
/// If the message cannot be written in this version: a bug.
pub fn encode<T: Message>(body: &T, version: i16) -> Result<Bytes, RequestError> {
    let mut writer = Writer::with_capacity(256);
    body.encode(&mut writer, version)?;
    Ok(writer.into_bytes())
}

fn response_segments(writer: Writer, records: Vec<ResponseRecords>) -> Vec<ResponseSegment> {
    let mut records = records.into_iter();
    let segments = writer.into_segments().into_iter().map(|segment| match segment {
        Segment::Bytes(bytes) => ResponseSegment::Bytes(bytes),
        Segment::Hole(length) => {
            let records = records.next().filter(|records| records.len() == length);
            ResponseSegment::Records(records.expect("each hole has its records"))
        }
    });
    segments.collect()
}
