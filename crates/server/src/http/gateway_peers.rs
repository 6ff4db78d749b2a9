//! Carries claims of MQTT client ids between the gateways of brokers. They travel on the nodes' own
//! channels, so a device needs no right for them, and no client can forge one.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use millrace_model::BrokerId;
use millrace_rpc::proto::gateways::GatewayMessage;
use millrace_rpc::proto::gateways::gateways_server::SERVICE_NAME;
use millrace_rpc::tonic::{Code, Status};
use millrace_rpc::{ChannelPurpose, Routes, UnaryService};
use tokio::time::timeout;

use millrace_data_path::node::Node;

/// How long a broker may take for its answer, and a caller for its request.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone)]
struct Service(Weak<Node>);

/// The answers of the other live brokers. That of a broker which cannot be reached is empty, and a broker
/// without the call is left out.
pub fn ask_all(node: Arc<Node>, claim: Vec<u8>) -> BoxFuture<'static, Vec<Vec<u8>>> {
    Box::pin(async move {
        let request = GatewayMessage { body: claim.into() };
        let image = node.image();
        let others = image.brokers().filter(|broker| broker.id != node.id && !broker.fenced);
        let others = Vec::from_iter(others.map(|broker| broker.id));
        let answers = join_all(others.into_iter().map(|id| ask(&node, id, &request))).await;
        answers.into_iter().flatten().collect()
    })
}

async fn ask(node: &Node, id: BrokerId, request: &GatewayMessage) -> Option<Vec<u8>> {
    let channel = node.broker.get()?.channels.channel(id, ChannelPurpose::Queues);
    match timeout(CALL_TIMEOUT, Box::pin(channel.ask::<Service>(request))).await {
        Ok(Ok(answer)) => Some(answer.body.into()),
        Ok(Err(status)) if status.code() == Code::Unimplemented => None,
        _ => Some(Vec::new()),
    }
}

/// The gRPC service that the brokers with an MQTT gateway call.
pub(crate) fn routes(node: &Arc<Node>) -> Routes {
    millrace_rpc::unary_routes(Service(Arc::downgrade(node)))
}

impl UnaryService for Service {
    const SERVICE: &'static str = SERVICE_NAME;
    const METHOD: &'static str = "ClaimClientId";
    const REQUEST_TIMEOUT: Duration = CALL_TIMEOUT;
    type Request = GatewayMessage;
    type Answer = GatewayMessage;

    async fn answer(self, request: GatewayMessage) -> Result<GatewayMessage, Status> {
        let node = self.0.upgrade().ok_or_else(|| Status::unavailable("the broker has stopped"))?;
        let answer = node.mqtt_claims.get();
        let answer = answer.ok_or_else(|| Status::unimplemented("there is no MQTT gateway"))?;
        Ok(GatewayMessage { body: answer(&request.body).into() })
    }
}
