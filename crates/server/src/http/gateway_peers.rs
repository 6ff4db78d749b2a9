//! Carries claims of MQTT client ids between the gateways of brokers. They travel on the nodes' own
//! channels, so a device needs no right for them, and no client can forge one.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use millrace_model::BrokerId;
use millrace_model::limits::MAX_PEER_MESSAGE_BYTES;
use millrace_rpc::proto::gateways::GatewayMessage;
use millrace_rpc::proto::gateways::gateways_server::SERVICE_NAME;
use millrace_rpc::tonic::{Code, Status};
use millrace_rpc::{
    ChannelPurpose, IncomingCall, OutgoingMessages, Routes, StreamingService, only_message,
};
use tokio::time::timeout;

use crate::node::Node;

/// The method's name in `proto/`.
const METHOD: &str = "ClaimClientId";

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
    let asking = async {
        let opening =
            channel.open(SERVICE_NAME, METHOD, only_message(request), MAX_PEER_MESSAGE_BYTES);
        opening.await?.next::<GatewayMessage>().await
    };
    match timeout(CALL_TIMEOUT, Box::pin(asking)).await {
        Ok(Ok(Some(answer))) => Some(answer.body.into()),
        Ok(Err(status)) if status.code() == Code::Unimplemented => None,
        _ => Some(Vec::new()),
    }
}

/// The gRPC service that the brokers with an MQTT gateway call.
pub(crate) fn routes(node: &Arc<Node>) -> Routes {
    millrace_rpc::streaming_routes(Service(Arc::downgrade(node)))
}

impl StreamingService for Service {
    const SERVICE: &'static str = SERVICE_NAME;
    const MAX_MESSAGE_BYTES: usize = MAX_PEER_MESSAGE_BYTES;

    async fn answer(self, mut call: IncomingCall) -> Result<OutgoingMessages, Status> {
        if call.method != METHOD {
            return Err(Status::unimplemented(format!("there is no call {}", call.method)));
        }
        let request = timeout(CALL_TIMEOUT, call.messages.next::<GatewayMessage>()).await;
        let request = request.map_err(|_| Status::deadline_exceeded("no request in time"))??;
        let node = self.0.upgrade().ok_or_else(|| Status::unavailable("the broker has stopped"))?;
        let answer = node.mqtt_claims.get();
        let answer = answer.ok_or_else(|| Status::unimplemented("there is no MQTT gateway"))?;
        Ok(only_message(&GatewayMessage { body: answer(&request.unwrap_or_default().body).into() }))
    }
}
