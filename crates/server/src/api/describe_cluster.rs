//! DescribeCluster (key 60), versions 0 to 2 (KIP-700).
//!
//! - 1: which kind of node is meant (KIP-919); 2: fenced brokers too (KIP-1073).
//!
//! A broker listener lists brokers, and a controller listener lists controllers. A request for the
//! other kind is an error. The controller that brokers name is a live broker, as in Metadata;
//! controllers name the active one. Only a controller listener requires a right, Alter on Cluster.
//!
//! A client with Describe on Cluster gets a [`report`] of the answering node, if it asks for one.

mod node_report;

use millrace_metadata::{Image, Listener};
use millrace_model::{BrokerId, ErrorCode, Operation};
use millrace_protocol::messages::describe_cluster_request::DescribeClusterRequest;
use millrace_protocol::messages::describe_cluster_response::{
    DescribeClusterBroker, DescribeClusterResponse,
};
use millrace_protocol::report;

use super::metadata::named_controller;
use super::{Context, ListenerKind};
use millrace_data_path::api::common::authorized;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 2);

const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

/// Lists the nodes of the cluster.
pub async fn handle(context: &Context, request: DescribeClusterRequest) -> DescribeClusterResponse {
    let kind = context.caller.listener_kind;
    if kind == ListenerKind::Controller
        && let Err(error) = context.authorize_cluster(Operation::Alter).await
    {
        return DescribeClusterResponse { error_code: error.code(), ..Default::default() };
    }
    if let Some(refusal) = check(kind, context.api_version, request.endpoint_type) {
        return refusal;
    }
    let image = context.node.image();
    let (nodes, controller) = match kind {
        ListenerKind::Broker => (
            brokers(&image, context.listener(), request.include_fenced_brokers),
            named_controller(context, &image),
        ),
        ListenerKind::Controller => (
            controllers(&image, context.listener()),
            context.node.quorum.leader().map_or(-1, BrokerId::get),
        ),
    };
    let is_listed = nodes.iter().any(|node| node.broker_id == controller);
    let mut response = DescribeClusterResponse {
        endpoint_type: endpoint_type(kind),
        cluster_id: context.node.cluster_id.to_string(),
        controller_id: if is_listed { controller } else { -1 },
        brokers: nodes,
        ..Default::default()
    };
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = authorized::on_cluster(context).await;
    }
    if report::is_asked(&request.unknown_tagged_fields)
        && context.authorize_cluster(Operation::Describe).await.is_ok()
    {
        response.unknown_tagged_fields = node_report::fields(&context.node);
    }
    response
}

fn endpoint_type(kind: ListenerKind) -> i8 {
    match kind {
        ListenerKind::Broker => BROKERS,
        ListenerKind::Controller => CONTROLLERS,
    }
}

fn check(kind: ListenerKind, api_version: i16, asked: i8) -> Option<DescribeClusterResponse> {
    let name = |number| if number == CONTROLLERS { "CONTROLLER" } else { "BROKER" };
    let here = endpoint_type(kind);
    let (error, message) = match asked {
        _ if asked == here => return None,
        BROKERS | CONTROLLERS => (
            ErrorCode::MismatchedEndpointType,
            format!(
                "The request was sent to an endpoint of type {}, but we wanted an endpoint of \
                 type {}",
                name(here),
                name(asked)
            ),
        ),
        _ => (ErrorCode::UnsupportedEndpointType, format!("Unsupported endpoint type {asked}")),
    };
    let error_code = if api_version == 0 { ErrorCode::InvalidRequest } else { error }.code();
    Some(DescribeClusterResponse { error_code, error_message: Some(message), ..Default::default() })
}

fn brokers(image: &Image, listener: &str, fenced_too: bool) -> Vec<DescribeClusterBroker> {
    let listed = image.brokers().filter(|broker| fenced_too || !broker.fenced);
    let listed = listed.filter_map(|broker| {
        let node = node(broker.id, broker.listener(listener)?);
        Some(DescribeClusterBroker { rack: broker.rack.clone(), is_fenced: broker.fenced, ..node })
    });
    listed.collect()
}

fn controllers(image: &Image, listener: &str) -> Vec<DescribeClusterBroker> {
    let listed = image.controllers().filter_map(|controller| {
        let found = controller.listeners.iter().find(|known| known.name == listener)?;
        Some(node(controller.id, found))
    });
    listed.collect()
}

fn node(id: BrokerId, listener: &Listener) -> DescribeClusterBroker {
    DescribeClusterBroker {
        broker_id: id.get(),
        host: listener.host.clone(),
        port: i32::from(listener.port),
        ..Default::default()
    }
}
