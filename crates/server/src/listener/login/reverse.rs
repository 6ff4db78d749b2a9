//! Connections that a broker opens for a controller to call it on.
//!
//! The quorum's leader sends the metadata log to each broker. In Kafka only brokers connect, so the
//! properties of a controller have no credentials for a broker's listener. A new broker also has no
//! users and ACLs yet by which it could judge the controller. So on a secured cluster a broker
//! without the controller role keeps one spare connection to each voter. It authenticates as for
//! any call, sends [`PREFACE`] and its own address with a length of one byte, and then serves
//! HTTP/2. As soon as the controller uses the connection, the broker opens the next.
//!
//! The controller still connects to the broker's port first, since a refusal there is the quickest
//! sign of a crash.

mod lent_stream;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_host::{BoxStream, Mutex};
use millrace_model::limits::MAX_REVERSE_CONNECTIONS;
use millrace_model::{BrokerId, NodeAddress};
use millrace_rpc::{Callee, Dial, PeerListener, PeerServer, PrefixedStream};
use tokio::io::AsyncReadExt;
use tokio::sync::{Notify, oneshot};
use tokio::time::{sleep, timeout};

use super::first_login::{read_exactly, send};
use super::node_secret;
use lent_stream::LentStream;
use millrace_data_path::node::Node;

/// The first bytes of a reverse connection after its login. As the length of a Kafka frame they
/// would be negative.
pub const PREFACE: [u8; 4] = *b"\xffREV";

/// A spare connection is replaced after this time, since its other end may be gone without a sign.
const SPARE_LIFETIME: Duration = Duration::from_secs(10);

/// How long opening a spare connection may take, and how long a controller waits for one.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause after a spare connection has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Asks the task that holds a spare connection for it.
type Spare = oneshot::Sender<oneshot::Sender<BoxStream>>;

/// The spare connections that brokers have opened to this controller.
#[derive(Default)]
pub struct ReverseConnections {
    /// The spare connections by the broker's address; `None` while its next connection is awaited.
    spares: Mutex<BTreeMap<Bytes, Option<Spare>>>,
    arrived: Notify,
}

impl ReverseConnections {
    /// Keeps a connection that has sent [`PREFACE`] until it ends. Cancelling ends it, also while a
    /// channel uses it.
    pub async fn keep(&self, mut stream: BoxStream) -> io::Result<()> {
        let length = timeout(OPEN_TIMEOUT, stream.read_u8()).await??;
        let address = timeout(OPEN_TIMEOUT, read_exactly(&mut stream, length.into())).await??;
        let (spare, wanted) = oneshot::channel();
        self.insert(address, spare)?;
        let wanted = tokio::select! {
            biased;
            // The broker sends nothing before the controller does, so a read returns only when the
            // connection ends.
            _ = stream.read_u8() => return Ok(()),
            wanted = timeout(2 * SPARE_LIFETIME, wanted) => wanted?,
        };
        if let Ok(channel) = wanted {
            let (stream, mut loan) = LentStream::new(stream);
            drop(channel.send(Box::new(stream)));
            loan.closed().await;
        }
        Ok(())
    }

    fn insert(&self, address: Bytes, spare: Spare) -> io::Result<()> {
        let mut spares = self.spares.lock();
        if spares.len() >= MAX_REVERSE_CONNECTIONS {
            spares.retain(|_, spare| spare.as_ref().is_some_and(|spare| !spare.is_closed()));
        }
        if spares.len() >= MAX_REVERSE_CONNECTIONS {
            return Err(io::Error::other("too many reverse connections"));
        }
        spares.insert(address, Some(spare));
        self.arrived.notify_waiters();
        Ok(())
    }

    /// A connection of the node at `address`; `None` if that node offers none. Fails if `direct`,
    /// the connection to its port, ends meanwhile.
    pub(super) async fn take(
        &self,
        address: &str,
        direct: &mut BoxStream,
    ) -> io::Result<Option<BoxStream>> {
        let next = tokio::select! {
            biased;
            next = timeout(OPEN_TIMEOUT, self.next(address)) => next,
            _ = direct.read_u8() => return Err(io::ErrorKind::ConnectionReset.into()),
        };
        if next.is_err() {
            self.spares.lock().remove(address.as_bytes());
        }
        Ok(next?)
    }

    async fn next(&self, address: &str) -> Option<BoxStream> {
        loop {
            let arrived = self.arrived.notified();
            let spare = self.spares.lock().get_mut(address.as_bytes())?.take();
            let (channel, stream) = oneshot::channel();
            if spare.is_some_and(|spare| spare.send(channel).is_ok())
                && let Ok(stream) = stream.await
            {
                return Some(stream);
            }
            arrived.await;
        }
    }
}

/// Whether controllers may be unable to authenticate at this node's listener.
pub(super) fn are_needed(node: &Node) -> bool {
    let config = node.config();
    let is_secured = config.is_secured(config.controller_listener())
        || config.is_secured(&config.inter_broker_listener)
        || node_secret::is_set(&config.settings)
        || node.authorizer.is_enabled();
    is_secured && !config.is_controller
}

/// The broker's side: keeps a spare connection to each voter. `server` serves those in use.
pub(super) async fn offer(node: Arc<Node>, dial: Arc<dyn Dial>, server: PeerServer) {
    let mut voters = node.quorum.voters();
    let mut served = BTreeSet::new();
    voters.mark_changed();
    while voters.changed().await.is_ok() {
        for &voter in voters.borrow_and_update().keys().filter(|voter| served.insert(**voter)) {
            let offering = offer_to(voter, node.clone(), dial.clone(), server.clone());
            node.spawn_on(&node.host.control, "reverse connection", offering);
        }
    }
}

async fn offer_to(voter: BrokerId, node: Arc<Node>, dial: Arc<dyn Dial>, server: PeerServer) {
    while !node.lifecycle.closing.is_cancelled() {
        // A removed voter may be added again.
        let mut voters = node.quorum.voters();
        let known = voters.wait_for(|voters| voters.contains_key(&voter));
        let Ok(place) = known.await.map(|voters| voters[&voter].clone()) else { return };
        let used = async {
            let mut stream = timeout(OPEN_TIMEOUT, open(&node, &*dial, &place)).await??;
            let first = timeout(SPARE_LIFETIME, read_exactly(&mut stream, 1)).await??;
            io::Result::Ok(PrefixedStream::new(first, stream))
        };
        match used.await {
            Ok(stream) => {
                let server = server.clone();
                let tasks = node.host.control.clone();
                node.host
                    .control
                    .spawn(async move { server.serve(Box::new(stream), &tasks).await });
            }
            Err(error) if error.kind() == io::ErrorKind::TimedOut => {}
            Err(error) => {
                tracing::debug!(%voter, %error, "a reverse connection ended unused");
                sleep(RETRY_PAUSE).await;
            }
        }
    }
}

async fn open(node: &Node, dial: &dyn Dial, voter: &NodeAddress) -> io::Result<BoxStream> {
    let host = voter.host.as_str();
    let port = voter.port;
    let stream = node.host.network.connect(host, port).await?;
    let callee = Callee { node: None, listener: PeerListener::Controller, host, port };
    let mut stream = dial.authenticate(stream, callee).await?;
    let own = node.quorum.address().to_string();
    let length = u8::try_from(own.len()).map_err(io::Error::other)?;
    send(&mut stream, &[&PREFACE[..], &length.to_be_bytes(), own.as_bytes()].concat()).await?;
    Ok(stream)
}
