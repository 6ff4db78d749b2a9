//! Which connection of the cluster has a client id. Each principal has ids of its own, so a user cannot
//! end another user's connections.
//!
//! A new connection tells the other gateways its stamp, and the later stamp wins. The winner writes
//! nothing until the loser has written its messages and its will. A gateway may miss that question, so
//! it asks again before it writes a will.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_host::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{sleep, timeout};

use super::limits::{
    CLAIM_PAUSE, CLAIM_TIMEOUT, MAX_CLAIM_PAUSE, MAX_CLAIMS, TURN_LIMIT, WILL_PATIENCE,
};
use crate::brokers::Brokers;

/// The client ids in use at one gateway.
pub struct ClientIds {
    holders: Mutex<BTreeMap<Key, Holder>>,
    brokers: Arc<dyn Brokers>,
    questions: Semaphore,
}

/// A principal and a client id.
type Key = (String, String);

/// The start of a connection in milliseconds of the wall clock, and a random number that breaks a tie.
type Stamp = (i64, u64);

/// A connection as the gateways name it to each other, in JSON. Other releases read it too.
#[derive(Clone, Serialize, Deserialize)]
pub struct Claimant {
    pub key: Key,
    pub stamp: Stamp,
    /// Whether it has asked for a new session, which ends the delay of the old will.
    pub clean_start: bool,
}

/// What a gateway has with the id of a [`Claimant`], in JSON. Other releases read it too.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Rival {
    None,
    /// An older connection, which was told to end and has not finished.
    Older,
    /// A newer connection that has written nothing yet.
    NewerWaiting,
    NewerWriting,
    /// The gateway has not answered.
    Unknown,
}

/// How the wait for earlier connections has ended.
#[derive(Debug, PartialEq, Eq)]
pub enum Turn {
    Own,
    /// Another gateway has a newer connection.
    Superseded,
}

struct Holder {
    stamp: Stamp,
    is_writing: bool,
    successor: Option<oneshot::Sender<bool>>,
    finished: oneshot::Receiver<()>,
}

/// A connection's hold on its id, until it is dropped.
pub struct Claim {
    /// Yields once when another connection takes the id: whether that one has a clean start.
    pub successor: oneshot::Receiver<bool>,
    ids: Arc<ClientIds>,
    claimant: Claimant,
    _finished: oneshot::Sender<()>,
}

impl ClientIds {
    /// No id is in use.
    pub fn new(brokers: Arc<dyn Brokers>) -> Arc<ClientIds> {
        let questions = Semaphore::new(MAX_CLAIMS);
        Arc::new(ClientIds { holders: Mutex::default(), brokers, questions })
    }

    /// Takes an id. The future ends when the id's previous connections have written all they had.
    pub fn claim(
        self: &Arc<Self>,
        mut claimant: Claimant,
    ) -> (Claim, impl Future<Output = Turn> + use<>) {
        let (sender, successor) = oneshot::channel();
        let (_finished, finished) = oneshot::channel();
        let mut holders = self.holders.lock();
        let predecessor = holders.remove(&claimant.key).map(|mut previous| {
            claimant.stamp.0 = claimant.stamp.0.max(previous.stamp.0 + 1);
            previous.end(&claimant);
            previous.finished
        });
        let holder =
            Holder { stamp: claimant.stamp, is_writing: false, successor: Some(sender), finished };
        holders.insert(claimant.key.clone(), holder);
        let turn = self.clone().wait_for_turn(claimant.clone(), predecessor);
        (Claim { successor, ids: self.clone(), claimant, _finished }, turn)
    }

    /// Answers the question of another gateway.
    pub fn answer(&self, question: &[u8]) -> Vec<u8> {
        let rival =
            serde_json::from_slice(question).map_or(Rival::None, |asking| self.meet(&asking));
        serde_json::to_vec(&rival).expect("it is a name")
    }

    fn meet(&self, claimant: &Claimant) -> Rival {
        match self.holders.lock().get_mut(&claimant.key) {
            Some(holder) if holder.stamp < claimant.stamp => {
                holder.end(claimant);
                Rival::Older
            }
            Some(holder) if holder.stamp == claimant.stamp => Rival::None,
            Some(holder) if holder.is_writing => Rival::NewerWriting,
            Some(_) => Rival::NewerWaiting,
            None => Rival::None,
        }
    }

    async fn wait_for_turn(
        self: Arc<Self>,
        claimant: Claimant,
        predecessor: Option<oneshot::Receiver<()>>,
    ) -> Turn {
        let waiting = async {
            if let Some(predecessor) = predecessor {
                predecessor.await.ok();
            }
            let mut pause = CLAIM_PAUSE;
            loop {
                let rivals = self.ask_others(&claimant).await;
                if !rivals.contains(&Rival::Older) {
                    let is_alone =
                        rivals.iter().all(|rival| matches!(rival, Rival::None | Rival::Unknown));
                    return if is_alone { Turn::Own } else { Turn::Superseded };
                }
                sleep(pause).await;
                pause = MAX_CLAIM_PAUSE.min(pause * 2);
            }
        };
        let turn = timeout(TURN_LIMIT, waiting).await.unwrap_or(Turn::Own);
        if let Some(holder) = self.holders.lock().get_mut(&claimant.key) {
            holder.is_writing |= holder.stamp == claimant.stamp;
        }
        turn
    }

    async fn ask_others(&self, claimant: &Claimant) -> Vec<Rival> {
        let Ok(_turn) = timeout(CLAIM_TIMEOUT, self.questions.acquire()).await else {
            return vec![Rival::Unknown];
        };
        let question = serde_json::to_vec(claimant).expect("it has texts and numbers");
        let answers = self.brokers.ask_gateways(question).await;
        answers
            .iter()
            .map(|answer| serde_json::from_slice(answer).unwrap_or(Rival::Unknown))
            .collect()
    }
}

impl Holder {
    fn end(&mut self, newer: &Claimant) {
        if let Some(successor) = self.successor.take() {
            successor.send(newer.clean_start).ok();
        }
    }
}

impl Claim {
    /// Whether a newer connection with this id may have written already. No will must follow that.
    pub async fn is_overtaken(&self) -> bool {
        // This broker may be the one that is cut off, so a silent gateway is asked again.
        let asking = async {
            loop {
                let rivals = self.ids.ask_others(&self.claimant).await;
                let is_overtaken = rivals.contains(&Rival::NewerWriting);
                if is_overtaken || !rivals.contains(&Rival::Unknown) {
                    return is_overtaken;
                }
                sleep(MAX_CLAIM_PAUSE).await;
            }
        };
        timeout(WILL_PATIENCE, asking).await == Ok(true)
            || self.ids.meet(&self.claimant) == Rival::NewerWriting
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let Claimant { key, stamp, .. } = &self.claimant;
        let mut holders = self.ids.holders.lock();
        if holders.get(key).is_some_and(|holder| holder.stamp == *stamp) {
            holders.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Display;
    use std::net::IpAddr;

    use futures::FutureExt;
    use millrace_model::Principal;

    use super::*;
    use crate::brokers::AuditVerdict;

    struct Alone;

    impl Brokers for Alone {
        fn bootstrap(&self) -> Option<String> {
            None
        }

        fn audit(&self, _: AuditVerdict, _: &[(&'static str, &dyn Display)]) {}

        fn bypassed_acl(&self, _: &Principal, _: Option<IpAddr>) -> Option<String> {
            None
        }
    }

    fn claimant(user: &str) -> Claimant {
        Claimant { key: (user.into(), "meter".into()), stamp: (5, 0), clean_start: true }
    }

    #[tokio::test]
    async fn only_the_same_user_takes_an_id_over_and_waits_for_the_old_connection() {
        let ids = ClientIds::new(Arc::new(Alone));
        let (mut old, _) = ids.claim(claimant("ann"));
        let (other, turn) = ids.claim(claimant("bob"));
        assert_eq!(turn.now_or_never(), Some(Turn::Own));
        assert!(old.successor.try_recv().is_err());

        let (new, turn) = ids.claim(claimant("ann"));
        let mut turn = Box::pin(turn);
        assert_eq!(old.successor.try_recv(), Ok(true));
        assert_eq!(turn.as_mut().now_or_never(), None);
        drop(old);
        assert_eq!(turn.now_or_never(), Some(Turn::Own));
        assert_eq!(ids.holders.lock().len(), 2);
        drop((new, other));
        assert!(ids.holders.lock().is_empty());
    }

    #[tokio::test]
    async fn only_a_later_stamp_of_another_gateway_ends_a_connection() {
        let ids = ClientIds::new(Arc::new(Alone));
        let ask = |time: i64| {
            let question =
                format!(r#"{{"key":["ann","meter"],"stamp":[{time},0],"clean_start":false}}"#);
            ids.answer(question.as_bytes())
        };
        let (mut own, turn) = ids.claim(claimant("ann"));
        assert_eq!(ask(4), br#""NewerWaiting""#);
        turn.await;
        assert_eq!(ask(4), br#""NewerWriting""#);
        assert!(own.successor.try_recv().is_err());
        assert_eq!(ask(6), br#""Older""#);
        assert_eq!(own.successor.try_recv(), Ok(false));
        drop(own);
        assert_eq!(ask(6), br#""None""#);
    }
}
