//! What a transaction lacks to end, and what an operator can do about it.

use millrace_client::{ClientError, TopicPartition, TransactionDescription};
use millrace_model::{Offset, Timestamp};

use crate::explanation::{quoted, say};

/// The last lines of an explanation.
#[derive(Debug)]
pub struct Diagnosis {
    /// What the transaction waits for.
    pub missing: String,
    /// The advice.
    pub to_do: String,
    /// The command that the advice announces.
    pub command: Option<String>,
}

impl Diagnosis {
    /// Diagnoses a transaction by its state at the coordinator. `tool` is `kafka-transactions.sh`
    /// with its connection options.
    pub fn of(transaction: &TransactionDescription, now: Timestamp, tool: &str) -> Diagnosis {
        let marker = match transaction.state.as_str() {
            "Ongoing" => return Diagnosis::of_ongoing(transaction, now, tool),
            "PrepareCommit" => "commit",
            "PrepareAbort" | "PrepareEpochFence" => "abort",
            _ => return Diagnosis::ended(),
        };
        let names = transaction.partitions.iter().map(|(topic, index)| format!("{topic}-{index}"));
        let missing = match Vec::from_iter(names).join(", ") {
            names if names.is_empty() => {
                "the coordinator's last record in __transaction_state".to_owned()
            }
            names => format!("the {marker} marker in {names}"),
        };
        Diagnosis::new(
            &missing,
            "do not abort it: the outcome is decided, and the coordinator keeps retrying. If this \
             persists, make sure that those partitions have a leader and min.insync.replicas \
             replicas in sync",
        )
    }

    /// Diagnoses records that are open in a partition from `first_offset` on, both before and after
    /// their coordinator gave `described`.
    pub fn of_open(
        partition: &TopicPartition,
        first_offset: Offset,
        described: Option<&TransactionDescription>,
        now: Timestamp,
        tool: &str,
    ) -> Diagnosis {
        let diagnosis = match described {
            Some(known) if known.partitions.contains(partition) => {
                return Diagnosis::of(known, now, tool);
            }
            Some(_) => Diagnosis::new(
                "a transaction marker, which the coordinator will not write to this partition",
                "the transaction hangs; abort it:",
            ),
            // ListTransactions leaves out the ids that the caller may not describe.
            None => Diagnosis::new(
                "a transaction marker, and no coordinator lists this producer",
                "run the command again as a user with Describe on all transactional ids; if the \
                 result is the same, the transaction hangs, so abort it:",
            ),
        };
        let (topic, index) = partition;
        let command = format!(
            "{tool} abort --topic {topic} --partition {index} --start-offset {first_offset}"
        );
        Diagnosis { command: Some(command), ..diagnosis }
    }

    /// The diagnosis of a transaction that is not open.
    pub fn ended() -> Diagnosis {
        Diagnosis::new("nothing", "nothing: the transaction is not open now")
    }

    /// The diagnosis of a transaction whose coordinator could not be asked.
    pub fn unanswered(error: &ClientError) -> Diagnosis {
        Diagnosis::new(
            &format!("the coordinator's answer: {error}"),
            "do not abort it: it may be committed in other partitions. Fix the coordinator first",
        )
    }

    /// Prints what is missing, the advice and its command.
    pub fn print(&self) {
        say("Missing", &self.missing);
        say("To do", &self.to_do);
        if let Some(command) = &self.command {
            say("", command);
        }
    }

    fn of_ongoing(transaction: &TransactionDescription, now: Timestamp, tool: &str) -> Diagnosis {
        let deadline = transaction.started.unwrap_or(now).after(transaction.timeout);
        let when = moment(deadline, now);
        let broker = transaction.coordinator;
        if deadline < now {
            return Diagnosis::new(
                &format!("the coordinator's abort, which was due at {when}"),
                &format!(
                    "if this persists, check the log of broker {broker} and the ISR of \
                     __transaction_state"
                ),
            );
        }
        let id = quoted(&transaction.id);
        Diagnosis {
            missing: "the producer's commit or abort".to_owned(),
            to_do: format!(
                "wait: the coordinator aborts it at {when}. To abort it now and fence its producer:"
            ),
            command: Some(format!("{tool} forceTerminateTransaction --transactionalId {id}")),
        }
    }

    fn new(missing: &str, to_do: &str) -> Diagnosis {
        Diagnosis { missing: missing.to_owned(), to_do: to_do.to_owned(), command: None }
    }
}

/// A time in UTC, with its distance from `now`.
pub fn moment(time: Timestamp, now: Timestamp) -> String {
    let span = span(time.get().saturating_sub(now.get()));
    let utc = time.to_utc();
    if time > now { format!("{utc} (in {span})") } else { format!("{utc} ({span} ago)") }
}

/// The length of a time in milliseconds, in a unit that fits it.
pub fn span(ms: i64) -> String {
    match ms.unsigned_abs() / 1_000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7_200 => format!("{} min", seconds / 60),
        seconds @ ..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use millrace_model::{BrokerId, ProducerId};

    use super::*;

    #[test]
    fn an_abort_by_hand_is_advised_only_where_no_marker_will_come() {
        const ABORT: &str = "tool abort --topic t --partition 0 --start-offset 7";
        const FENCE: &str = "tool forceTerminateTransaction --transactionalId 'my app'";
        for (state, partition, now_ms, missing, command) in [
            (Some("Ongoing"), 0, 1_000, "the producer's commit", Some(FENCE)),
            (Some("Ongoing"), 0, 660_000, "due at 1970-01-01T00:01:00Z (10 min ago)", None),
            (Some("PrepareCommit"), 0, 660_000, "the commit marker in t-0", None),
            (Some("PrepareAbort"), 0, 1_000, "the abort marker in t-0", None),
            (Some("Ongoing"), 1, 1_000, "will not write", Some(ABORT)),
            (None, 0, 1_000, "no coordinator lists", Some(ABORT)),
        ] {
            let described = state.map(|state| TransactionDescription {
                id: "my app".to_owned(),
                coordinator: BrokerId(1),
                state: state.to_owned(),
                producer_id: ProducerId(5),
                producer_epoch: 0,
                started: Some(Timestamp(0)),
                timeout: Duration::from_secs(60),
                partitions: vec![("t".to_owned(), partition)],
            });
            let found = Diagnosis::of_open(
                &("t".to_owned(), 0),
                Offset(7),
                described.as_ref(),
                Timestamp(now_ms),
                "tool",
            );
            assert!(found.missing.contains(missing), "{found:?}");
            assert_eq!(found.command.as_deref(), command);
        }
    }
}
