//! `millrace txn explain`: which transaction holds a last stable offset, since when, what is
//! missing, and what to do. It changes nothing.

use clap::{Args, Subcommand};
use millrace_client::{ClientError, ClusterClient, OpenTransaction, TransactionDescription};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::explanation::{self, connection_options, say};
use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use millrace_command_support::txn_diagnosis::{Diagnosis, moment};
use millrace_model::special_timestamps::LATEST;
use millrace_model::{Offset, Timestamp};

/// The most open transactions of a partition that are looked up. The oldest ones matter.
const MAX_EXPLAINED: usize = 10;

/// Look into transactions.
#[derive(Args, Debug)]
pub struct TxnArgs {
    #[command(subcommand)]
    verb: Verb,
    #[command(flatten)]
    output: Output,
}

#[derive(Subcommand, Debug)]
enum Verb {
    /// Explain what blocks read_committed consumers, since when, and what to do
    Explain {
        /// A transactional id, or a partition such as orders-3
        #[arg(value_name = "ID|TOPIC-PARTITION")]
        subject: String,
        #[command(flatten)]
        bootstrap: Bootstrap,
    },
}

struct Explainer {
    cluster: ClusterClient,
    /// `kafka-transactions.sh` with the options for this cluster.
    tool: String,
}

/// What the leader of a partition says.
struct Partition {
    last_stable: Offset,
    high_watermark: Offset,
    open: Vec<OpenTransaction>,
}

/// Runs `millrace txn explain`.
pub async fn run(args: TxnArgs) -> Result<(), Failure> {
    explanation::begin(args.output);
    let Verb::Explain { subject, bootstrap } = args.verb;
    let cluster = bootstrap.cluster("txn")?;
    let tool = format!("kafka-transactions.sh {}", connection_options(&bootstrap, &cluster));
    let explainer = Explainer { cluster, tool };
    // Many transactional ids end in a number too, so a name may stand for both.
    let partition = explainer.find_partition(&subject).await;
    if let Some((topic, index)) = partition {
        explainer.explain_partition(topic, index).await?;
    }
    match explainer.cluster.describe_transaction(&subject).await {
        Ok(Some(transaction)) => {
            if partition.is_some() {
                explanation::paragraph();
            }
            explainer.explain_transaction(&transaction).await;
            Ok(())
        }
        _ if partition.is_some() => Ok(()),
        Err(error) => Err(Failure::new(format!("cannot look up {subject}: {error}"))),
        Ok(None) => Err(Failure::new(format!(
            "found no transactional id and no TOPIC-PARTITION named {subject}; `{} list` shows the ids",
            explainer.tool
        ))),
    }
}

impl Explainer {
    async fn find_partition<'a>(&self, subject: &'a str) -> Option<(&'a str, i32)> {
        let (name, index) = subject.rsplit_once('-')?;
        let index = index.parse().ok()?;
        let topic = self.cluster.topic(name).await.ok()?;
        topic.partitions.iter().any(|partition| partition.index == index).then_some((name, index))
    }

    async fn partition(&self, topic: &str, index: i32) -> Result<Partition, ClientError> {
        let open = self.cluster.open_transactions(topic, index).await?;
        // Ask for the high watermark first, so that records that arrive between the two calls do
        // not count as held back.
        let high_watermark = self.cluster.list_offset(topic, index, LATEST).await?;
        let last_stable = self.cluster.list_visible_offset(topic, index, LATEST, true).await?;
        Ok(Partition { last_stable, high_watermark: high_watermark.max(last_stable), open })
    }

    async fn explain_partition(&self, topic: &str, index: i32) -> Result<(), Failure> {
        let Partition { last_stable, high_watermark, open } = self.partition(topic, index).await?;
        say("Partition", format!("{topic}-{index}"));
        let held = high_watermark.get() - last_stable.get();
        say(
            "Offsets",
            format!("last stable {last_stable}, high watermark {high_watermark}: {held} held back"),
        );
        match (open.is_empty(), held) {
            (true, 0) => say("To do", "nothing: no transaction is open"),
            (true, _) => say(
                "To do",
                "run the command again: a transaction has just begun, or its marker is not \
                 replicated yet",
            ),
            (false, _) => {}
        }
        for (place, transaction) in open.iter().take(MAX_EXPLAINED).enumerate() {
            let OpenTransaction { producer_id, producer_epoch, first_offset, last_write } =
                transaction;
            explanation::paragraph();
            let label = if place == 0 { "Held by" } else { "Then by" };
            say(
                label,
                format!(
                    "producer {producer_id}, epoch {producer_epoch}, from offset {first_offset}"
                ),
            );
            say("Last write", moment(*last_write, self.now()));
            let diagnosis = self.diagnose(topic, index, transaction).await;
            diagnosis.unwrap_or_else(|error| Diagnosis::unanswered(&error)).print();
        }
        if open.len() > MAX_EXPLAINED {
            explanation::paragraph();
            say("Then by", format!("{} more", open.len() - MAX_EXPLAINED));
        }
        Ok(())
    }

    /// Compares the leader's view of a transaction with the coordinator's.
    async fn diagnose(
        &self,
        topic: &str,
        index: i32,
        open: &OpenTransaction,
    ) -> Result<Diagnosis, ClientError> {
        let described = match self.cluster.transactional_id_of(open.producer_id).await? {
            Some(id) => self.cluster.describe_transaction(&id).await?,
            None => None,
        };
        // The marker may have arrived meanwhile. The coordinator then spoke of a later transaction.
        let still_open = self.cluster.open_transactions(topic, index).await?;
        if !still_open.iter().any(|still| still.first_offset == open.first_offset) {
            return Ok(Diagnosis::ended());
        }
        if let Some(transaction) = &described {
            self.print_head(transaction);
        }
        let partition = (topic.to_owned(), index);
        Ok(Diagnosis::of_open(
            &partition,
            open.first_offset,
            described.as_ref(),
            self.now(),
            &self.tool,
        ))
    }

    async fn explain_transaction(&self, transaction: &TransactionDescription) {
        self.print_head(transaction);
        say(
            "Producer",
            format!("{}, epoch {}", transaction.producer_id, transaction.producer_epoch),
        );
        for (topic, index) in &transaction.partitions {
            let state = match self.partition(topic, *index).await {
                Ok(partition) => partition.part_of(transaction),
                Err(error) => error.to_string(),
            };
            say("Partition", format!("{topic}-{index}: {state}"));
        }
        Diagnosis::of(transaction, self.now(), &self.tool).print();
    }

    fn print_head(&self, transaction: &TransactionDescription) {
        let TransactionDescription { id, state, coordinator, started, .. } = transaction;
        say("Transaction", format!("{id} is {state} at its coordinator, broker {coordinator}"));
        if let Some(started) = started {
            say("Began", moment(*started, self.now()));
        }
    }

    fn now(&self) -> Timestamp {
        self.cluster.host().clock.wall()
    }
}

impl Partition {
    fn part_of(&self, transaction: &TransactionDescription) -> String {
        let Partition { last_stable, high_watermark, open } = self;
        match open.iter().position(|open| open.producer_id == transaction.producer_id) {
            None => "has no open records of this transaction".to_owned(),
            Some(0) => format!(
                "holds the last stable offset at {last_stable}; the high watermark is {high_watermark}"
            ),
            Some(place) => format!(
                "open from offset {}; producer {} holds the last stable offset at {last_stable}",
                open[place].first_offset, open[0].producer_id
            ),
        }
    }
}
