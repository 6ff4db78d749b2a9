//! What all scenarios share. A scenario is an order of events that random seeds would take too long to
//! reach, written as steps.

use std::error::Error;
use std::time::Duration;

use millrace_client::{ClientError, NewTopic};
use millrace_model::{ErrorCode, Planted};
use tokio::time::{sleep, timeout};

use super::{Client, Topic, queues, streams, transactions};
use crate::plan::{Kind, Recipe};
use crate::stalls::Stalls;
use crate::trace::event;

/// Scenarios have no load and no faults, so few features matter.
pub const RECIPE: Recipe = Recipe::basic(Kind::Transactions);
/// The seed in which a scenario is played, unless another one is named.
pub const SEED: u64 = 1;

/// A name, the planted bugs that show in it, and the steps. A step that begins with `try` may fail or
/// stay unanswered.
pub type Scenario = (&'static str, &'static [Planted], &'static str);

/// The scenarios of share groups and of streams groups.
pub const OF_GROUPS: [&[Scenario]; 2] = [queues::scenarios::ALL, streams::scenarios::ALL];

/// Enough for everything that is not held up, though jobs pause.
pub(super) const MOMENT: Duration = Duration::from_millis(200);
/// How long a step of a group may wait for its state.
const PATIENCE: Duration = Duration::from_secs(8);
/// Between two attempts at a step.
const BACKOFF: Duration = Duration::from_millis(25);

/// One attempt at a step. An error says what is missing so far.
pub(super) type Attempt = Result<(), Box<dyn Error + Send + Sync>>;

/// Plays the steps of a group.
pub(super) trait Player {
    /// Makes one attempt at a step. What no later attempt can mend goes into the book's findings.
    fn attempt(&mut self, words: &[&'static str]) -> impl Future<Output = Attempt> + Send;
}

/// All scenarios.
pub fn all() -> impl Iterator<Item = &'static Scenario> {
    transactions::scenarios::ALL.iter().chain(OF_GROUPS.into_iter().flatten())
}

/// Plays a scenario, which the book counts as under way.
pub async fn play(client: Client, stalls: Stalls, scenario: &'static Scenario) {
    let (.., steps) = *scenario;
    if queues::scenarios::ALL.contains(scenario) {
        queues::scenarios::play(&client, stalls, steps).await;
    } else if streams::scenarios::ALL.contains(scenario) {
        streams::scenarios::play(&client, steps).await;
    } else {
        transactions::scenarios::play(&client, stalls, steps).await;
    }
    client.book.open().under_way -= 1;
}

/// Repeats each step until it succeeds. A step that runs out of patience is a finding.
pub(super) async fn follow(client: &Client, mut player: impl Player, scripts: [&'static str; 2]) {
    let steps = Vec::from_iter(scripts.into_iter().flat_map(|script| script.split(", ")));
    for step in steps {
        event!("step: {step}");
        let words = Vec::from_iter(step.split(' '));
        if words[0] == "try" {
            let _ = timeout(MOMENT, player.attempt(&words[1..])).await;
            continue;
        }
        let mut missing = "no answer came".to_owned();
        let attempts = async {
            while let Err(error) = player.attempt(&words).await {
                missing = error.to_string();
                sleep(BACKOFF).await;
            }
        };
        if timeout(PATIENCE, attempts).await.is_err() {
            client.book.open().findings.push(format!("{missing}, in the step `{step}`"));
            return;
        }
    }
}

/// Creates a topic that lean seeds lack, unless it is there.
pub(super) async fn create(client: &Client, topic: &Topic) -> Result<(), ClientError> {
    let configs = topic.configs.iter().map(|(name, value)| ((*name).into(), (*value).into()));
    let new = NewTopic {
        name: topic.name.to_owned(),
        partitions: Some(topic.partitions),
        configs: configs.collect(),
        ..NewTopic::default()
    };
    match client.cluster("scenario").create_topic(&new).await {
        Err(error) if error.code() != Some(ErrorCode::TopicAlreadyExists) => Err(error),
        _ => Ok(()),
    }
}

/// Succeeds if a state is reached, and else says what is missing.
pub(super) fn require(is_reached: bool, missing: &str) -> Attempt {
    if is_reached { Ok(()) } else { Err(missing.into()) }
}
