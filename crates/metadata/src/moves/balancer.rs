//! Decides when the cluster starts a job by itself. It looks only at the brokers, so a cluster at rest costs nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_model::{BrokerId, Planted};
use millrace_placement::{Goal, Standing};

use crate::balancer_rules::{brokers, down_brokers, interruption};
use crate::broker::Share;
use crate::image::Image;

/// The waiting periods of one active controller. A new controller begins them again.
#[derive(Clone, Debug, Default)]
pub struct Balancer {
    /// Since when each broker with replicas has been down.
    down_since: BTreeMap<BrokerId, Duration>,
    /// Since when each broker that awaits its share has been able to take it.
    new_since: BTreeMap<BrokerId, Duration>,
}

/// What the balancer wants now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Triggers {
    /// The goals to plan for, the most urgent first.
    pub due: Vec<Goal>,
    /// What the balancer waits for, or why it does not act although it has a reason to.
    pub note: Option<String>,
}

impl Balancer {
    /// Notes the state of the brokers at the time `now`. The waits are the values of
    /// `millrace.balancer.lost.broker.wait.ms` and `millrace.balancer.new.broker.wait.ms`.
    pub fn observe(
        &mut self,
        image: &Image,
        now: Duration,
        lost_wait: Duration,
        new_wait: Duration,
    ) -> Triggers {
        let awaiting = image.brokers().filter(|broker| {
            broker.share == Share::Awaited
                && broker.is_active()
                && broker.standing() <= Standing::AboveLimit
                && !image.is_cordoned(broker.id)
        });
        keep_times(&mut self.down_since, down_brokers(image), now);
        keep_times(&mut self.new_since, awaiting.map(|broker| broker.id).collect(), now);
        let mut triggers = Triggers::default();
        if Planted::BalancerImpatient.is_here() {
            self.down_since.keys().for_each(|id| triggers.due.push(Goal::Drain(vec![*id])));
        }
        if let Some((id, since)) = self.down_since.first_key_value() {
            match lost_wait.checked_sub(now - *since) {
                None => triggers.due.push(Goal::Drain(vec![*id])),
                Some(left) => {
                    triggers.note =
                        Some(waiting(&format!("replace the replicas of broker {id}"), left))
                }
            }
        }
        triggers.due.extend(can_relieve(image).then_some(Goal::Relieve));
        // Brokers that are added together are filled together, or the first would get more than its share.
        if let Some(since) = self.new_since.values().max() {
            let newcomers = Vec::from_iter(self.new_since.keys().copied());
            match new_wait.checked_sub(now - *since) {
                _ if !self.down_since.is_empty() => {
                    let note = format!(
                        "the filling of the new {} waits until no broker with replicas is down",
                        brokers(&newcomers)
                    );
                    triggers.note.get_or_insert(note);
                }
                None => triggers.due.push(Goal::Fill(newcomers)),
                Some(left) => {
                    triggers.note =
                        Some(waiting(&format!("fill the new {}", brokers(&newcomers)), left))
                }
            }
        }
        if triggers != Triggers::default()
            && let Some(why) = interruption(image)
        {
            return Triggers { due: Vec::new(), note: Some(why) };
        }
        triggers
    }
}

/// The title of the job for a goal. The goal of an operator's job is known by its title.
pub fn title_of(image: &Image, goal: &Goal, is_automatic: bool) -> String {
    match goal {
        Goal::Rebalance => "rebalance".to_owned(),
        Goal::Drain(ids) if is_automatic => format!("replacement of the lost {}", brokers(ids)),
        Goal::Drain(ids) => format!("drain of {}", brokers(ids)),
        Goal::Fill(ids) => format!("filling of the new {}", brokers(ids)),
        Goal::Relieve => "relief of full disks".to_owned(),
        Goal::Restore(_) => "rollback".to_owned(),
        Goal::Assign(wanted) => {
            let topics = match &wanted.topics[..] {
                [only] => {
                    image.topic(*only).map_or("a topic", |topic| topic.name.as_str()).to_owned()
                }
                all => format!("{} topics", all.len()),
            };
            let factor =
                wanted.factor.map(|factor| format!(" to a replication factor of {factor}"));
            format!("reassignment of {topics}{}", factor.unwrap_or_default())
        }
    }
}

/// Whether one directory is above the limit, and another one could take replicas.
fn can_relieve(image: &Image) -> bool {
    let active = || image.brokers().filter(|broker| broker.is_active());
    active().any(|broker| !broker.marks.above_limit.is_empty())
        && active()
            .any(|broker| broker.standing() == Standing::Healthy && !image.is_cordoned(broker.id))
}

/// Makes `ids` the keys of `times`. A new key gets the time `now`.
fn keep_times(times: &mut BTreeMap<BrokerId, Duration>, ids: Vec<BrokerId>, now: Duration) {
    times.retain(|id, _| ids.contains(id));
    for id in ids {
        times.entry(id).or_insert(now);
    }
}

fn waiting(action: &str, left: Duration) -> String {
    format!("the balancer will {action} in {} minute(s)", left.as_secs() / 60 + 1)
}
