//! `millrace quorum recover`: makes a stopped controller the only voter, after a majority is lost for good.
//! A controller that was the only voter needs it after its metadata was put back from a copy.

use std::collections::BTreeSet;
use std::path::Path;

use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use millrace_command_support::recover::RecoverArgs;
use millrace_host::Disk;
use millrace_metadata::Image;
use millrace_model::{BrokerId, Timestamp};
use millrace_quorum::Survivor;
use millrace_storage::{StorageError, encryption};
use serde_json::{Value, json};

use crate::convert::in_use;

/// How many partitions a line of text names. JSON has all.
const MAX_NAMED: usize = 10;

/// What a controller that was the only voter is told before its recovery.
const RISKS_OF_A_COPY: &str = "This controller is the only voter. If its metadata is from a copy, the \
    brokers' logs may have\nleader epochs that it lacks. The command raises all epochs, so that those logs \
    stay valid.\n\nWhat may be lost:\n\
    - Changes since the copy: topics, partitions, reassignments, settings, ACLs, users.\n\
    - The brokers set aside the logs that the copy does not assign to them.\n\n\
    Stop all brokers first. Run the command once more for each recovery since the copy was made.\n";

/// The partitions that cannot go on by themselves if the other voters have lost their records too.
#[derive(Default)]
struct Stranded {
    /// A replica survives, but it was neither in sync nor eligible to lead.
    unclean: Vec<String>,
    /// All replicas were on the lost nodes.
    gone: Vec<String>,
}

/// Shows what the metadata in `directory` holds and what may be lost, asks, and recovers.
///
/// # Errors
/// Before any change: if the node runs, its metadata cannot be read, or the answer is no. Later: if the
/// disk fails.
pub fn run(
    disk: &dyn Disk,
    directory: &Path,
    args: &RecoverArgs,
    now: Timestamp,
    output: Output,
) -> Result<(), Failure> {
    let path = directory.display();
    let unusable = |why: String| {
        Failure::new(format!(
            "Cannot recover from {path}: {why}; run the command on a controller that still has its \
             metadata."
        ))
    };
    let _lock = encryption::lock(disk, directory).map_err(|error| match error {
        StorageError::Locked(_) => in_use(directory),
        error => unusable(error.to_string()),
    })?;
    let survivor = Survivor::read(disk, directory).map_err(|error| unusable(error.to_string()))?;
    let id = survivor.id();
    let stranded = Stranded::find(&survivor.state.image, &survivor.lost);
    let was_alone = survivor.lost.is_empty();
    let mut document = document(&survivor, &stranded);
    output.line(knowledge(&survivor));
    if survivor.is_just_recovered() {
        output.line(format!("Controller {id} is the only voter already; nothing was changed."));
    } else {
        output.line(if was_alone {
            RISKS_OF_A_COPY.to_owned()
        } else {
            risks(&survivor, &stranded)
        });
        if args.dry_run {
            output.line("Nothing was changed.");
        } else {
            if !args.yes {
                confirm(id, was_alone)?;
            }
            let copy = survivor.recover(disk, now).map_err(|error| {
                Failure::new(format!("Cannot write to {path}: {error}; fix that, and try again."))
            })?;
            output.line(if was_alone {
                steps_after_a_copy(id, &copy)
            } else {
                next_steps(id, &copy)
            });
            document["recovered"] = true.into();
        }
    }
    output.json(&document);
    Ok(())
}

impl Stranded {
    fn find(image: &Image, lost: &BTreeSet<BrokerId>) -> Stranded {
        let mut stranded = Stranded::default();
        if lost.is_empty() {
            return stranded;
        }
        for topic in image.topics() {
            for (index, (_, partition)) in image.partitions_of(topic.id).enumerate() {
                let name = || format!("{}-{index}", topic.name);
                if partition.replicas.iter().all(|id| lost.contains(id)) {
                    stranded.gone.push(name());
                } else if partition.isr.iter().chain(&partition.elr).all(|id| lost.contains(id)) {
                    stranded.unclean.push(name());
                }
            }
        }
        stranded
    }
}

fn knowledge(survivor: &Survivor) -> String {
    let state = &survivor.state;
    format!(
        "Cluster:        {}\nController:     {}\nOther voters:   {}\n\
         Metadata:       epoch {}, end offset {}\nTopics:         {}\nPartitions:     {}\n",
        state.image.cluster_id().unwrap_or_default(),
        survivor.id(),
        listed(&Vec::from_iter(survivor.lost.iter().map(BrokerId::to_string))),
        state.term,
        state.end,
        state.image.topic_count(),
        state.image.partition_count(),
    )
}

fn risks(survivor: &Survivor, stranded: &Stranded) -> String {
    let behind =
        "- This controller is known to lack metadata that it once had. Prefer another one.\n";
    format!(
        "What may be lost:\n{}\
         - Changes that the other voters made without this one: topics, settings, ACLs, users, ISRs.\n\
         - Records that only the other voters had. If this node has crashed, any partition may need an\n  \
           unclean election.\n\
         - Partitions in sync only on the other voters, which need an unclean election: {}\n\
         - Partitions with replicas only on the other voters: {}\n\n\
         If several controllers still have metadata, recover only the one with the highest epoch, and\n\
         then the highest end offset. Stop all other nodes first.\n",
        if survivor.is_behind { behind } else { "" },
        listed(&stranded.unclean),
        listed(&stranded.gone),
    )
}

fn next_steps(id: BrokerId, copy: &Path) -> String {
    format!(
        "Controller {id} is now the only voter. Its former metadata is in {}.\n\
         1. Start this node, and then the other nodes that still have their disks.\n\
         2. Run `millrace doctor`. If partitions have no leader, run the unclean election that doctor prints.\n\
         3. Format each lost controller with the cluster id, and start it with its old node.id.\n   \
         The controller copies the metadata, and becomes a voter again.\n\
         4. Run `millrace doctor` again.",
        copy.display()
    )
}

fn steps_after_a_copy(id: BrokerId, copy: &Path) -> String {
    format!(
        "Controller {id} has raised all epochs. Its former metadata is in {}.\n\
         1. The copy may have a shorter retention, so turn deletion off: add log.initial.task.delay.ms=31536000000\n   \
         and log.cleaner.enable=false to the properties of all brokers.\n\
         2. Start the controller and all brokers. A partition gets its leader when two of its replicas are running.\n\
         3. Repeat the changes of settings since the copy. Then remove the two lines, and restart the brokers.\n\
         4. Run `millrace doctor`. Doctor lists the logs that were set aside, and any object store to take over.",
        copy.display()
    )
}

fn listed(names: &[String]) -> String {
    match names.len() {
        0 => "none".to_owned(),
        1..=MAX_NAMED => names.join(", "),
        count => format!("{} and {} more", names[..MAX_NAMED].join(", "), count - MAX_NAMED),
    }
}

fn document(survivor: &Survivor, stranded: &Stranded) -> Value {
    let state = &survivor.state;
    json!({
        "clusterId": state.image.cluster_id(),
        "controller": survivor.id().get(),
        "otherVoters": Value::from_iter(survivor.lost.iter().map(|id| id.get())),
        "epoch": state.term,
        "endOffset": state.end,
        "lacksMetadata": survivor.is_behind,
        "topics": state.image.topic_count(),
        "partitions": state.image.partition_count(),
        "needUncleanElection": stranded.unclean,
        "withoutReplica": stranded.gone,
        "recovered": false,
    })
}

fn confirm(id: BrokerId, was_alone: bool) -> Result<(), Failure> {
    if was_alone {
        eprint!("Raise all epochs of controller {id}? [y/N] ");
    } else {
        eprint!("Make controller {id} the only voter? This cannot be undone. [y/N] ");
    }
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    if ["y", "yes"].contains(&answer.trim().to_lowercase().as_str()) {
        return Ok(());
    }
    Err(Failure::new("Nothing was changed; answer y, or give --yes."))
}
