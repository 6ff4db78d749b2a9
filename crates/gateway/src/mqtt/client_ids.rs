//! Which connection of the cluster has a client id. Each principal has ids of its own, so a user cannot
//! end another user's connections.
//!
//! A new connection tells the other gateways its stamp, and the later stamp wins. The winner writes
//! nothing until the loser has written its messages and its will. A gateway may miss that question, so
//! it asks again before it writes a will. It may even be frozen between that question and the write. So it
//! asks once more afterwards, and ends a winner that has not waited, whose device then repeats its birth.
//!
//! If the loser stalls, it names the topics that it still writes to. The winner then writes to the others.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_host::{Backoff, Mutex};
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, oneshot, watch};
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

/// The topics that connections which have ended still write to; `None` if that may be any topic.
pub type Unfinished = Option<Vec<String>>;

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
    /// An older connection that has ended, and writes only to these topics.
    Stalled(Vec<String>),
    /// A newer connection that has written nothing yet.
    NewerWaiting,
    /// A newer connection that writes, but not to the topics of a stalled one.
    NewerBarred,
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

/// What a connection may write.
#[derive(Clone, Copy)]
enum Stage {
    Waiting,
    Barred,
    Writing,
}

struct Holder {
    stamp: Stamp,
    stage: Stage,
    successor: Option<oneshot::Sender<bool>>,
    /// Closed when the connection has finished.
    unfinished: watch::Receiver<Unfinished>,
}

/// A connection's hold on its id, until it is dropped.
pub struct Claim {
    /// Yields once when another connection takes the id: whether that one has a clean start.
    pub successor: oneshot::Receiver<bool>,
    /// The topics that this connection must not write to before its turn.
    pub barred: watch::Receiver<Unfinished>,
    ids: Arc<ClientIds>,
    claimant: Claimant,
    unfinished: watch::Sender<Unfinished>,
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
        let unfinished = watch::Sender::new(None);
        let (barring, barred) = watch::channel(None);
        let mut holders = self.holders.lock();
        let predecessor = holders.remove(&claimant.key).map(|mut previous| {
            claimant.stamp.0 = claimant.stamp.0.max(previous.stamp.0 + 1);
            previous.end(&claimant);
            previous.unfinished
        });
        let holder = Holder {
            stamp: claimant.stamp,
            stage: Stage::Waiting,
            successor: Some(sender),
            unfinished: unfinished.subscribe(),
        };
        holders.insert(claimant.key.clone(), holder);
        let turn = self.clone().wait_for_turn(claimant.clone(), predecessor, barring);
        (Claim { successor, barred, ids: self.clone(), claimant, unfinished }, turn)
    }

    /// Answers the question of another gateway.
    pub fn answer(&self, question: &[u8]) -> Vec<u8> {
        let rival =
            serde_json::from_slice(question).map_or(Rival::None, |asking| self.meet(&asking));
        serde_json::to_vec(&rival).expect("it has only names")
    }

    fn meet(&self, claimant: &Claimant) -> Rival {
        match self.holders.lock().get_mut(&claimant.key) {
            Some(holder) if holder.stamp < claimant.stamp => {
                holder.end(claimant);
                holder.unfinished.borrow().clone().map_or(Rival::Older, Rival::Stalled)
            }
            Some(holder) if holder.stamp == claimant.stamp => Rival::None,
            Some(holder) => match holder.stage {
                Stage::Waiting => Rival::NewerWaiting,
                Stage::Barred => Rival::NewerBarred,
                Stage::Writing => Rival::NewerWriting,
            },
            None => Rival::None,
        }
    }

    async fn wait_for_turn(
        self: Arc<Self>,
        claimant: Claimant,
        mut predecessor: Option<watch::Receiver<Unfinished>>,
        barring: watch::Sender<Unfinished>,
    ) -> Turn {
        let waiting = async {
            if let Some(predecessor) = &mut predecessor {
                drop(predecessor.wait_for(Option::is_some).await);
            }
            let mut backoff = Backoff::doubling(CLAIM_PAUSE, MAX_CLAIM_PAUSE);
            loop {
                let mut rivals = self.ask_others(&claimant).await;
                let running = predecessor.as_ref().filter(|topics| topics.has_changed().is_ok());
                rivals
                    .extend(running.and_then(|topics| topics.borrow().clone()).map(Rival::Stalled));
                if !rivals.contains(&Rival::Older) {
                    let has_newer = rivals.contains(&Rival::NewerWaiting)
                        || rivals.iter().any(Rival::may_have_written);
                    let barred = Vec::from_iter(rivals.into_iter().flat_map(Rival::stalled_topics));
                    if barred.is_empty() {
                        return if has_newer { Turn::Superseded } else { Turn::Own };
                    }
                    if !has_newer {
                        self.note_stage(&claimant, Stage::Barred);
                        barring.send_replace(Some(barred));
                    }
                }
                backoff.pause().await;
            }
        };
        let turn = timeout(TURN_LIMIT, waiting).await.unwrap_or(Turn::Own);
        self.note_stage(&claimant, Stage::Writing);
        turn
    }

    fn note_stage(&self, claimant: &Claimant, stage: Stage) {
        if let Some(holder) = self.holders.lock().get_mut(&claimant.key)
            && holder.stamp == claimant.stamp
        {
            holder.stage = stage;
        }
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

impl Rival {
    fn may_have_written(&self) -> bool {
        matches!(self, Rival::NewerBarred | Rival::NewerWriting)
    }

    fn stalled_topics(self) -> Vec<String> {
        if let Rival::Stalled(topics) = self { topics } else { Vec::new() }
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
    /// Promises that this connection writes only to `topics` from now on. Call it after its turn.
    pub fn narrow_to(&self, topics: Vec<String>) {
        self.unfinished.send_replace(Some(topics));
    }

    /// Whether a newer connection with this id may have written already. No will must follow that.
    pub async fn is_overtaken(&self) -> bool {
        self.has_remote_rival(Rival::may_have_written).await
            || self.ids.meet(&self.claimant).may_have_written()
    }

    /// Ends a newer connection that has not waited for this one, since the will may have followed its birth.
    /// Call it when the will is written. Returns whether there was such a connection.
    pub async fn end_overtaker(&self) -> bool {
        let is_overtaken = self.has_remote_rival(|rival| *rival == Rival::NewerWriting).await;
        if is_overtaken {
            let latest = Claimant { stamp: (i64::MAX, 0), ..self.claimant.clone() };
            self.ids.ask_others(&latest).await;
        }
        is_overtaken
    }

    async fn has_remote_rival(&self, is_wanted: fn(&Rival) -> bool) -> bool {
        // This broker may be the one that is cut off, so a silent gateway is asked again.
        let asking = async {
            loop {
                let rivals = self.ids.ask_others(&self.claimant).await;
                let is_found = rivals.iter().any(is_wanted);
                if is_found || !rivals.contains(&Rival::Unknown) {
                    return is_found;
                }
                sleep(MAX_CLAIM_PAUSE).await;
            }
        };
        timeout(WILL_PATIENCE, asking).await == Ok(true)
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
    async fn a_stalled_connection_bars_only_its_own_topics() {
        let ids = ClientIds::new(Arc::new(Alone));
        let (old, _) = ids.claim(claimant("ann"));
        let (new, turn) = ids.claim(claimant("ann"));
        let mut turn = Box::pin(turn);
        assert_eq!(turn.as_mut().now_or_never(), None);
        assert_eq!(*new.barred.borrow(), None);
        old.narrow_to(vec!["wills".into()]);
        assert_eq!(turn.as_mut().now_or_never(), None);
        assert_eq!(*new.barred.borrow(), Some(vec!["wills".into()]));
        drop(old);
        assert_eq!(turn.await, Turn::Own);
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
        own.narrow_to(vec!["wills".into()]);
        assert_eq!(ask(6), br#"{"Stalled":["wills"]}"#);
        drop(own);
        assert_eq!(ask(6), br#""None""#);
    }
}
