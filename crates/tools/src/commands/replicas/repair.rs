//! Has damaged replicas copied again, one at a time, by a reassignment away and back.
//!
//! 1. The replicas are compared anew. All must be read, and one must be whole.
//! 2. The original replicas are noted in the state file.
//! 3. The whole replicas move to the front, and one of them becomes the leader.
//! 4. One damaged replica is removed. The controller does that only while all others are in sync.
//! 5. Once its broker has deleted the log, the replica is added again, and copies the leader's log.
//! 6. When no damaged replica is left, the original order and the preferred leader return.
//!
//! A signal never ends the command between 4 and 5. After a kill there, the next run finds the
//! replica in the state file. Until step 6 the order keeps damaged replicas from leading.

use std::time::Instant;

use millrace_client::admin::partitions::ElectionType;
use millrace_client::{ClusterClient, PartitionMetadata, TopicPartition};
use millrace_command_support::failure::{Failure, refuse_if};
use millrace_command_support::output::Output;
use millrace_command_support::stop::Stop;
use millrace_model::{BrokerId, set_of};
use millrace_protocol::messages::alter_partition_reassignments_request::AlterPartitionReassignmentsRequest;
use millrace_protocol::temporary;
use serde_json::json;

use super::examine::{Examined, Examiner};
use super::findings::Cure;
use super::limits::{COPY_PAUSE, MAX_COPIES, PAUSE, STALL_LIMIT};
use super::merge::places;
use crate::admin::{join, partition_name};
use crate::commands::moves::state_file::{Origin, StateFile};
use crate::commands::reassign_partitions::plan::numbers;

/// The repair of one partition.
pub struct Repair<'a> {
    pub examiner: &'a Examiner,
    pub name: &'a TopicPartition,
    /// The broker of `--trust`, whose replica is right where the records do not show it.
    pub trusted: Option<BrokerId>,
    pub stop: &'a Stop,
    pub output: Output,
}

impl Repair<'_> {
    /// Continues what an earlier run began, and copies until no replica needs it. Returns the last
    /// comparison.
    ///
    /// # Errors
    /// If a replica stays damaged, a step fails, or a signal comes.
    pub async fn run(&self, file: &mut StateFile) -> Result<Examined, Failure> {
        self.resume(file).await?;
        let mut copied = Vec::new();
        loop {
            let examined = self.unless_stopped(Box::pin(self.examine())).await?;
            let Some((damaged, whole)) = self.choose(&examined)? else {
                self.finish(file).await?;
                return Ok(examined);
            };
            refuse_if(
                copied.iter().filter(|broker| **broker == damaged).count() == MAX_COPIES,
                format!("broker {damaged} is damaged again after each copy; upgrade it first"),
            )?;
            copied.push(damaged);
            Box::pin(self.copy(file, &examined.compared, damaged, &whole)).await?;
        }
    }

    fn cluster(&self) -> &ClusterClient {
        &self.examiner.cluster
    }

    async fn examine(&self) -> Result<Examined, Failure> {
        self.examiner.examine(self.name).await?.ok_or_else(deleted)
    }

    async fn state(&self) -> Result<PartitionMetadata, Failure> {
        Ok(self.examiner.state(self.name).await?.ok_or_else(deleted)?.1)
    }

    async fn is_moving(&self) -> Result<bool, Failure> {
        let cluster = self.cluster();
        let moving = Box::pin(cluster.retry("the moves", || cluster.list_reassignments())).await?;
        Ok(moving.contains_key(self.name))
    }

    /// The next replica to copy, and the whole ones; `None` if no replica needs a copy.
    fn choose(&self, examined: &Examined) -> Result<Option<(BrokerId, Vec<BrokerId>)>, Failure> {
        let Examined { compared, unread, findings, .. } = examined;
        let Some(findings) = findings.as_ref().filter(|_| unread.is_empty()) else {
            let brokers = join(unread.keys(), " and ");
            return Err(Failure::new(format!(
                "broker {brokers} may have records that the others lack; bring it in sync first"
            )));
        };
        let trusted = compared.iter().position(|broker| Some(*broker) == self.trusted);
        match findings.cure(trusted) {
            Cure::Needless => Ok(None),
            Cure::Copy { damaged } => {
                let damaged = Vec::from_iter(places(damaged).map(|place| compared[place]));
                let whole = compared.iter().filter(|broker| !damaged.contains(broker));
                Ok(Some((damaged[0], whole.copied().collect())))
            }
            Cure::NoneWhole => Err(Failure::new(
                "every replica that could be the source is missing records, so a copy would lose \
                 records permanently; save the partition's directory on each broker",
            )),
            Cure::Undecided => Err(Failure::new(
                "the records do not show which replica is correct; inspect them with `millrace \
                 dump-log`, and specify the correct broker with --trust",
            )),
        }
    }

    /// Removes a damaged replica and has it copied again: steps 2 to 5 of a repair. `replicas` are
    /// those that were compared.
    async fn copy(
        &self,
        file: &mut StateFile,
        replicas: &[BrokerId],
        damaged: BrokerId,
        whole: &[BrokerId],
    ) -> Result<(), Failure> {
        self.check_ready(replicas, damaged).await?;
        if self.origin(file).is_none() {
            let (topic, partition) = self.name.clone();
            file.notes.partitions.push(Origin { topic, partition, replicas: numbers(replicas) });
            file.save()?;
        }
        let others =
            replicas.iter().filter(|broker| !whole.contains(broker) && **broker != damaged);
        let staying = Vec::from_iter(whole.iter().chain(others).copied());
        let reordered = [&staying[..], &[damaged]].concat();
        self.reassign(&reordered, false).await?;
        let source = self.unless_stopped(self.lead_by(whole)).await?;
        self.tell(
            &format!("copying the replica of broker {damaged} again, from broker {source}"),
            json!({"event": "copying", "broker": damaged.get(), "from": source.get()}),
        );
        if let Err(why) = self.reassign(&staying, true).await {
            // Cancel the removal. Otherwise it could end later, and nothing would add the replica
            // again.
            return self.reassign(&reordered, true).await.and(Err(why));
        }
        self.bring_back(&staying, damaged, whole).await
    }

    /// Refuses to remove a replica that could not come back, or while the partition moves.
    async fn check_ready(&self, replicas: &[BrokerId], damaged: BrokerId) -> Result<(), Failure> {
        let cluster = self.cluster();
        let state = self.state().await?;
        refuse_if(
            self.is_moving().await? || state.replicas != replicas,
            "it is being moved; run the command again afterwards",
        )?;
        let directories = cluster.retry("the logs", || cluster.describe_logs(damaged, &[])).await?;
        refuse_if(
            directories.iter().all(|directory| directory.is_cordoned || directory.error.is_some()),
            format!("broker {damaged} is cordoned and would not get its replica back; uncordon it"),
        )?;
        let settings = self.examiner.settings(&self.name.0).await?.unwrap_or_default();
        let minimum = settings.get("min.insync.replicas").and_then(|value| value.parse().ok());
        if minimum.is_some_and(|minimum: usize| minimum >= replicas.len()) {
            let name = partition_name(self.name);
            eprintln!(
                "WARN: {name} needs all replicas for acks=all, so such writes wait for the copy."
            );
        }
        Ok(())
    }

    /// Adds the `absent` replica again once its log is deleted, and waits for the copy: step 5 of a
    /// repair.
    async fn bring_back(
        &self,
        staying: &[BrokerId],
        absent: BrokerId,
        whole: &[BrokerId],
    ) -> Result<(), Failure> {
        // A broker that learns of the removal and the return at once keeps its log. If the wait
        // fails, the replica comes back as it is, and the next comparison shows that.
        let began = Instant::now();
        while !matches!(self.examiner.size_on(self.name, absent).await, Ok(None))
            && began.elapsed() < self.cluster().request_timeout()
        {
            tokio::time::sleep(PAUSE).await;
        }
        self.lead_by(whole).await?;
        self.reassign(&[staying, &[absent]].concat(), true).await?;
        self.unless_stopped(self.wait_for_copy(absent, whole)).await
    }

    async fn wait_for_copy(&self, broker: BrokerId, whole: &[BrokerId]) -> Result<(), Failure> {
        let mut size = None;
        let mut grown_at = Instant::now();
        loop {
            let state = self.state().await?;
            if state.isr.contains(&broker) {
                return Ok(());
            }
            if !state.leader.is_some_and(|leader| whole.contains(&leader) || leader == broker) {
                self.lead_by(whole).await?;
            }
            let now = self.examiner.size_on(self.name, broker).await.unwrap_or(size);
            if std::mem::replace(&mut size, now) != now {
                grown_at = Instant::now();
            }
            refuse_if(
                grown_at.elapsed() > STALL_LIMIT,
                format!("the copy on broker {broker} makes no progress; check that broker's log"),
            )?;
            tokio::time::sleep(COPY_PAUSE).await;
        }
    }

    /// Waits until one of `wanted` leads, and returns it. The preferred leader must be one of
    /// `wanted`.
    async fn lead_by(&self, wanted: &[BrokerId]) -> Result<BrokerId, Failure> {
        let began = Instant::now();
        loop {
            if let Some(leader) =
                self.state().await?.leader.filter(|leader| wanted.contains(leader))
            {
                return Ok(leader);
            }
            refuse_if(
                began.elapsed() > self.cluster().request_timeout(),
                format!("broker {} does not become its leader; check that broker", wanted[0]),
            )?;
            self.elect().await?;
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Asks for the preferred leader. A replica that cannot lead now is no error.
    async fn elect(&self) -> Result<(), Failure> {
        let cluster = self.cluster();
        let names = || Some(vec![self.name.clone()]);
        let elect = || cluster.elect_leaders(ElectionType::Preferred, names());
        Ok(Box::pin(cluster.retry("the election", elect)).await.map(drop)?)
    }

    /// Sets the replicas, and waits until the metadata shows them.
    async fn reassign(&self, replicas: &[BrokerId], may_resize: bool) -> Result<(), Failure> {
        let cluster = self.cluster();
        let targets = [(self.name, Some(replicas))];
        let alter = || async {
            let request = AlterPartitionReassignmentsRequest {
                allow_replication_factor_change: may_resize,
                unknown_tagged_fields: temporary::mark(),
                ..Default::default()
            };
            let results = cluster.reassign_by(request, &targets).await?;
            results.into_values().try_for_each(|result| result)
        };
        let list = join(replicas, ",");
        let altered = Box::pin(cluster.retry("the reassignment", alter)).await;
        altered
            .map_err(|why| Failure::new(format!("cannot assign it to brokers {list}: {why}")))?;
        let began = Instant::now();
        while self.state().await?.replicas != replicas {
            refuse_if(
                began.elapsed() > cluster.request_timeout(),
                format!("its move to brokers {list} does not finish; bring them in sync"),
            )?;
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Brings back the replica that an earlier run has removed, and waits for a copy that it began.
    async fn resume(&self, file: &mut StateFile) -> Result<(), Failure> {
        let Some(original) = self.origin(file) else { return Ok(()) };
        let state = self.state().await?;
        let mut absent = original.clone();
        absent.retain(|broker| !state.replicas.contains(broker));
        // The earlier run has put a whole replica first, and the damaged one last.
        let whole = &state.replicas[..1];
        let last = state.replicas[state.replicas.len() - 1];
        match absent[..] {
            _ if absent.len() > 1 || state.replicas.len() + absent.len() != original.len() => {
                eprintln!("Note: another command has moved {}.", partition_name(self.name));
                self.forget(file)
            }
            [broker] => {
                self.tell(
                    &format!("adding the replica of broker {broker} that an earlier run removed"),
                    json!({"event": "copying", "broker": broker.get(), "from": whole[0].get()}),
                );
                Box::pin(self.bring_back(&state.replicas, broker, whole)).await
            }
            _ => {
                if !self.is_moving().await? {
                    return Ok(());
                }
                // Cancel a removal that still waits. Otherwise it could end later, and nothing
                // would add the replica again.
                self.reassign(&state.replicas, true).await?;
                self.unless_stopped(self.wait_for_copy(last, whole)).await
            }
        }
    }

    /// Restores the original order of the replicas and the preferred leader: step 6 of a repair.
    async fn finish(&self, file: &mut StateFile) -> Result<(), Failure> {
        let Some(original) = self.origin(file) else { return Ok(()) };
        let present = self.state().await?.replicas;
        if set_of(&present) == set_of(&original) {
            self.reassign(&original, false).await?;
            self.elect().await?;
        }
        self.forget(file)
    }

    fn origin(&self, file: &StateFile) -> Option<Vec<BrokerId>> {
        let found = file.notes.partitions.iter().find(|origin| is_of(origin, self.name))?;
        Some(found.replicas.iter().copied().map(BrokerId).collect())
    }

    /// Takes the partition out of the state file, and removes the file with its last partition.
    pub fn forget(&self, file: &mut StateFile) -> Result<(), Failure> {
        if file.notes.partitions.iter().all(|origin| is_of(origin, self.name)) {
            return file.remove().map(|()| file.notes.partitions.clear());
        }
        file.notes.partitions.retain(|origin| !is_of(origin, self.name));
        file.save()
    }

    async fn unless_stopped<T>(
        &self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        tokio::select! {
            biased;
            () = self.stop.requested() => Err(Failure::new("the command was stopped")),
            done = work => done,
        }
    }

    /// Prints a line about the partition, or `document` with the partition's name.
    pub fn tell(&self, text: &str, mut document: serde_json::Value) {
        document["topic"] = json!(self.name.0);
        document["partition"] = json!(self.name.1);
        let line = format!("{}: {text}.", partition_name(self.name));
        self.examiner.progress.suspend(|| self.output.print(line, &document));
    }
}

fn is_of(origin: &Origin, (topic, index): &TopicPartition) -> bool {
    origin.topic == *topic && origin.partition == *index
}

fn deleted() -> Failure {
    Failure::new("its topic was deleted")
}
