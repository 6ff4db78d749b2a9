//! Which connection has a client id. Each principal has ids of its own, so a user cannot end
//! another user's connections.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_host::Mutex;
use millrace_model::Principal;
use tokio::sync::oneshot;

type Key = (Principal, Arc<str>);

/// The client ids in use at one gateway.
#[derive(Default)]
pub struct ClientIds(Mutex<BTreeMap<Key, oneshot::Sender<Successor>>>);

/// A newer connection with the same id. It writes nothing until this is dropped, so that an old
/// message or will cannot follow a new message.
pub struct Successor {
    /// Whether it has asked for a new session, which ends the delay of the old will.
    pub clean_start: bool,
    _finished: oneshot::Sender<()>,
}

/// A connection's hold on its id, until it is dropped.
pub struct Claim {
    /// Yields once, when another connection takes the id.
    pub successor: oneshot::Receiver<Successor>,
    ids: Arc<ClientIds>,
    key: Key,
}

impl ClientIds {
    /// Takes an id. The receiver ends when the id's previous connection has written all it had.
    pub fn claim(self: &Arc<Self>, key: Key, clean_start: bool) -> (Claim, oneshot::Receiver<()>) {
        let (sender, successor) = oneshot::channel();
        let (finished, predecessor) = oneshot::channel();
        let previous = self.0.lock().insert(key.clone(), sender);
        if let Some(previous) = previous {
            drop(previous.send(Successor { clean_start, _finished: finished }));
        }
        (Claim { successor, ids: self.clone(), key }, predecessor)
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.successor.close();
        let mut ids = self.ids.0.lock();
        // A successor's entry is open.
        if ids.get(&self.key).is_some_and(oneshot::Sender::is_closed) {
            ids.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    #[test]
    fn only_the_same_user_takes_an_id_over_and_waits_for_the_old_connection() {
        let ids = Arc::new(ClientIds::default());
        let claim = |user| ids.claim((Principal::user(user), "meter".into()), true);
        let (mut old, _) = claim("ann");
        let (other, mut no_predecessor) = claim("bob");
        assert_eq!(no_predecessor.try_recv(), Err(TryRecvError::Closed));
        assert!(old.successor.try_recv().is_err());

        let (new, mut predecessor) = claim("ann");
        let successor = old.successor.try_recv().unwrap();
        assert_eq!(predecessor.try_recv(), Err(TryRecvError::Empty));
        drop((old, successor));
        assert_eq!(predecessor.try_recv(), Err(TryRecvError::Closed));
        assert_eq!(ids.0.lock().len(), 2);
        drop((new, other));
        assert!(ids.0.lock().is_empty());
    }
}
