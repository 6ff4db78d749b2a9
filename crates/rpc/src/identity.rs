//! The identity of a caller, in the headers of every call.

use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;

use http::{HeaderMap, HeaderName, HeaderValue};
use millrace_model::{BrokerId, DirectoryId, Incarnation};
use tonic::Status;

const CLUSTER: HeaderName = HeaderName::from_static("millrace-cluster");
const NODE: HeaderName = HeaderName::from_static("millrace-node");
const DIRECTORY: HeaderName = HeaderName::from_static("millrace-directory");
const INCARNATION: HeaderName = HeaderName::from_static("millrace-incarnation");
const TARGET_NODE: HeaderName = HeaderName::from_static("millrace-called");

/// The identity that this node sends to its peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeIdentity {
    /// This node's cluster. Calls from other clusters are refused.
    pub cluster_id: Arc<str>,
    /// This node's id.
    pub node: BrokerId,
    /// This node's metadata directory. After the loss of a disk, the id is another one.
    pub directory: DirectoryId,
    /// The run of this node's process.
    pub incarnation: Incarnation,
}

/// The identity of a caller. Services find it in the extensions of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerIdentity {
    /// The caller's node id.
    pub node: BrokerId,
    /// The caller's metadata directory.
    pub directory: DirectoryId,
    /// The run of the caller's process.
    pub incarnation: Incarnation,
}

impl PeerIdentity {
    /// The caller of this request.
    ///
    /// # Errors
    /// If the call did not come through a [`crate::PeerServer`].
    pub fn of<T>(request: &tonic::Request<T>) -> Result<PeerIdentity, Status> {
        let peer = request.extensions().get::<PeerIdentity>().copied();
        peer.ok_or_else(|| Status::unauthenticated("the call carries no identity"))
    }
}

/// The headers that a channel adds to each call.
pub(crate) fn headers(identity: &NodeIdentity, target: Option<BrokerId>) -> HeaderMap {
    let mut headers = HeaderMap::new();
    let mut put = |name: HeaderName, value: &dyn Display| {
        if let Ok(value) = HeaderValue::from_str(&value.to_string()) {
            headers.insert(name, value);
        }
    };
    put(CLUSTER, &identity.cluster_id);
    put(NODE, &identity.node);
    put(DIRECTORY, &identity.directory);
    put(INCARNATION, &identity.incarnation);
    if let Some(target) = target {
        put(TARGET_NODE, &target);
    }
    headers
}

/// The caller, if the call is for this node of this cluster. `proven` is the node id that the
/// connection has logged in with.
pub(crate) fn verify(
    identity: &NodeIdentity,
    proven: Option<BrokerId>,
    headers: &HeaderMap,
) -> Result<PeerIdentity, Status> {
    let cluster = text(headers, &CLUSTER)?;
    if cluster != &*identity.cluster_id {
        return Err(Status::failed_precondition(format!(
            "this is node {} of cluster {}, the call comes from node {} of cluster {cluster}",
            identity.node,
            identity.cluster_id,
            text(headers, &NODE)?
        )));
    }
    if headers.contains_key(TARGET_NODE) {
        let target: i32 = parse(headers, &TARGET_NODE)?;
        if target != identity.node.get() {
            return Err(Status::failed_precondition(format!(
                "this is node {}, the call of node {} is for node {target}",
                identity.node,
                text(headers, &NODE)?
            )));
        }
    }
    let node = BrokerId(parse(headers, &NODE)?);
    if let Some(proven) = proven.filter(|proven| *proven != node) {
        let why = format!("the caller has logged in as node {proven} and calls as node {node}");
        return Err(Status::permission_denied(why));
    }
    Ok(PeerIdentity {
        node,
        directory: parse(headers, &DIRECTORY)?,
        incarnation: parse(headers, &INCARNATION)?,
    })
}

fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Result<&'a str, Status> {
    let value = headers.get(name).and_then(|value| value.to_str().ok());
    value.ok_or_else(|| Status::unauthenticated(format!("the call has no header {name}")))
}

fn parse<T: FromStr>(headers: &HeaderMap, name: &HeaderName) -> Result<T, Status> {
    let value = text(headers, name)?;
    value.parse().map_err(|_| Status::unauthenticated(format!("header {name} says '{value}'")))
}
