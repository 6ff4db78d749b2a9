//! Both ends of the call by which a leader probes a follower (REPL-35).
//!
//! The follower opens the call from its control thread, and responds there. Clients can occupy the other threads of a
//! healthy broker for longer than a leader waits.
//!
//! The call outlasts the follower's stream. A slow broker leads nothing, but must still measure its links.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::channel::mpsc;
use millrace_host::{Backoff, Mutex, log_limited};
use millrace_model::BrokerId;
use millrace_rpc::proto::replication as proto;
use millrace_rpc::proto::replication::replication_server::SERVICE_NAME;
use millrace_rpc::tonic::Status;
use millrace_rpc::{
    ChannelPurpose, IncomingMessages, OutgoingMessages, PeerChannels, encode_message,
};
use tokio_util::sync::CancellationToken;

/// The method's name in `proto/`.
pub(crate) const METHOD: &str = "Probe";

/// The pauses before a call is opened again.
const REOPENING: Backoff = Backoff::doubling(Duration::from_millis(50), Duration::from_secs(2));

/// The messages are empty today.
const MAX_MESSAGE_BYTES: usize = 1024;

/// One end of a call.
struct CallEnd {
    outgoing: mpsc::Sender<proto::Signal>,
    incoming: IncomingMessages,
}

impl CallEnd {
    /// `None` if the call has ended.
    fn send(&mut self) -> Option<()> {
        self.outgoing.try_send(proto::Signal {}).ok()
    }

    /// `None` if the call has ended. The keep-alives of the connection limit the wait.
    async fn receive(&mut self) -> Option<()> {
        self.incoming.next::<proto::Signal>().await.ok().flatten().map(drop)
    }
}

fn outgoing_half() -> (mpsc::Sender<proto::Signal>, OutgoingMessages) {
    let (sender, signals) = mpsc::channel(1);
    (sender, signals.map(|signal| encode_message(&signal)).boxed())
}

/// The leader's end of the newest call of each follower broker.
#[derive(Default)]
pub(crate) struct ProbeCalls(Mutex<BTreeMap<BrokerId, Arc<tokio::sync::Mutex<CallEnd>>>>);

impl ProbeCalls {
    /// Takes a new call of a follower, and serves the call until this broker is `stopping`.
    pub(crate) fn accept(
        &self,
        follower: BrokerId,
        incoming: IncomingMessages,
        stopping: CancellationToken,
    ) -> OutgoingMessages {
        let (outgoing, messages) = outgoing_half();
        self.0.lock().insert(follower, Arc::new(CallEnd { outgoing, incoming }.into()));
        messages.take_until(stopping.cancelled_owned()).boxed()
    }

    /// Waits for a response of the follower. Returns false at once if the follower has no open call.
    pub(crate) async fn probe(&self, follower: BrokerId) -> bool {
        let Some(call) = self.0.lock().get(&follower).cloned() else { return false };
        let mut end = call.lock().await;
        let has_responded = end.send().is_some() && end.receive().await.is_some();
        if !has_responded {
            self.0.lock().retain(|_, open| !Arc::ptr_eq(open, &call));
        }
        has_responded
    }
}

/// Responds to the probes of a leader. A call that ends is opened again if it `is_needed`.
pub(crate) async fn respond(
    channels: &PeerChannels,
    leader: BrokerId,
    is_needed: impl Fn() -> bool,
) {
    let mut backoff = REOPENING;
    while is_needed() {
        match open(channels, leader).await {
            Ok(mut end) => {
                backoff.reset();
                while end.receive().await.is_some() && end.send().is_some() {}
            }
            Err(status) if backoff.is_at_longest() => log_limited!(
                warn,
                leader,
                why = status.message(),
                "cannot open a further connection to broker {leader}, which will therefore be slow \
                 to notice if this broker hangs; check its limits of connections"
            ),
            Err(status) => tracing::debug!(%leader, %status, "cannot open the call for probes"),
        }
        backoff.pause().await;
    }
}

async fn open(channels: &PeerChannels, leader: BrokerId) -> Result<CallEnd, Status> {
    let (outgoing, messages) = outgoing_half();
    let channel = channels.channel(leader, ChannelPurpose::Probe);
    let incoming = channel.open(SERVICE_NAME, METHOD, messages, MAX_MESSAGE_BYTES).await?;
    Ok(CallEnd { outgoing, incoming })
}
