//! `millrace tier attach`: makes topics from the objects of a cluster that is gone.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use millrace_client::ClusterClient;
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::{self, Failure, refuse_if};
use millrace_command_support::output::Output;
use millrace_command_support::table::Table;
use millrace_model::{BrokerId, map_of};
use millrace_protocol::messages::manage_store_request::{ManageStoreRequest, WantedSetting};
use millrace_protocol::messages::manage_store_response::{FoundTopic, ManageStoreResponse};
use millrace_protocol::store_steps::StoreStep;
use serde_json::json;

use super::{LOOK, ask, first_broker, report_missing, request};
use crate::admin::{confirm, join};

/// The store may have the last copy, and the old cluster's defaults are unknown. So these settings begin as -1.
const RETENTION: [&str; 2] = ["retention.ms", "retention.bytes"];

#[derive(Args, Debug)]
pub struct AttachArgs {
    /// The old cluster's folder under millrace.remote.url [default: the only folder]
    #[arg(long, value_name = "FOLDER", allow_hyphen_values = true)]
    from: Option<String>,
    /// Only the topic with this name, or in this folder; may be repeated
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// The replication factor of the attached topics [default: the cluster's default]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// A setting for all attached topics, overriding their previous value; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = setting_of)]
    config: Vec<(String, String)>,
    /// Delete segments that no manifest lists, for example after an interrupted upload
    #[arg(long)]
    drop_unlisted: bool,
    /// Accept unencrypted tiered data even though the brokers have a master key
    #[arg(long)]
    allow_plain: bool,
    /// Only show the topics
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

/// The broker that does the work, and the old cluster's folder.
struct Site {
    cluster: ClusterClient,
    broker: BrokerId,
    home: String,
}

fn setting_of(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("write NAME=VALUE")?;
    Ok((name.trim().to_owned(), value.trim().to_owned()))
}

pub async fn run(args: &AttachArgs, output: Output) -> Result<(), Failure> {
    let site = Site::find(args).await?;
    let store = site.ask(request(StoreStep::Inspect)).await?;
    let topics = choose(site.topics().await?, &args.topic, &store.store)?;
    if topics.is_empty() {
        output.line(format!("{} has no topic that is missing from this cluster.", store.store));
        return Ok(());
    }
    print_topics(&topics, output);
    check_names(&site.cluster, &topics).await?;
    if args.dry_run {
        return Ok(());
    }
    if !args.yes {
        let question = format!(
            "Attach these topics? The objects in {} then belong to this cluster, and are deleted \
             when you delete the topics. The cluster that wrote them must be gone.",
            store.store
        );
        confirm(&question, "Nothing was changed")?;
    }
    if !store.is_owner {
        site.enter().await?;
    }
    for topic in &topics {
        if let Err(why) = site.attach(topic, args, output).await {
            failure::defer(format!("cannot attach {}: {why}", topic.folder), || {});
        }
    }
    Ok(())
}

impl Site {
    async fn find(args: &AttachArgs) -> Result<Site, Failure> {
        let cluster = args.bootstrap.cluster("tier")?;
        let broker = first_broker(&cluster).await?;
        let mut site = Site { cluster, broker, home: String::new() };
        // An operator may paste the whole URL.
        let given =
            args.from.as_deref().and_then(|from| from.rsplit('/').find(|one| !one.is_empty()));
        if let Some(home) = given {
            home.clone_into(&mut site.home);
            return Ok(site);
        }
        let ManageStoreResponse { store, mut homes, .. } =
            site.ask(request(StoreStep::Inspect)).await?;
        let none = format!("{store} contains no cluster folder; check millrace.remote.url.");
        let several =
            format!("{store} has several clusters; choose one with --from: {}", homes.join(", "));
        site.home = homes.pop().ok_or_else(|| Failure::new(none))?;
        refuse_if(!homes.is_empty(), several).map(|()| site)
    }

    async fn ask(&self, step: ManageStoreRequest) -> Result<ManageStoreResponse, Failure> {
        let step = ManageStoreRequest { home: self.home.clone(), ..step };
        Box::pin(ask(&self.cluster, self.broker, &step)).await
    }

    async fn topics(&self) -> Result<Vec<FoundTopic>, Failure> {
        let mut topics: Vec<FoundTopic> = Vec::new();
        loop {
            let folder = topics.last().map(|last| last.folder.clone()).unwrap_or_default();
            let page = self.ask(ManageStoreRequest { folder, ..request(StoreStep::Find) }).await?;
            if page.topics.is_empty() {
                return Ok(topics);
            }
            topics.extend(page.topics);
        }
    }

    /// Takes the folder over, once no other cluster has renewed its claim for long enough.
    async fn enter(&self) -> Result<(), Failure> {
        let ManageStoreResponse { generation, wait_ms, .. } =
            self.ask(request(StoreStep::Inspect)).await?;
        let mut left = Duration::from_millis(wait_ms.unsigned_abs());
        if !left.is_zero() {
            let seconds = wait_ms.unsigned_abs().div_ceil(1_000);
            eprintln!("Waiting {seconds} s to see whether another cluster uses the object store.");
        }
        while !left.is_zero() {
            tokio::time::sleep(left.min(LOOK)).await;
            left = left.saturating_sub(LOOK);
            let now = self.ask(request(StoreStep::Inspect)).await?;
            refuse_if(
                now.generation != generation && !now.is_owner,
                "Nothing was changed: the cluster that wrote these objects is running. Copy its \
                 topics with `millrace backup` and `millrace restore`, or stop it permanently.",
            )?;
        }
        self.ask(ManageStoreRequest { generation, ..request(StoreStep::Enter) }).await.map(drop)
    }

    async fn attach(
        &self,
        topic: &FoundTopic,
        args: &AttachArgs,
        output: Output,
    ) -> Result<(), Failure> {
        refuse_if(!topic.problem.is_empty(), &topic.problem)?;
        let had = topic.settings.iter().map(|one| (one.name.clone(), one.value.clone()));
        let mut settings = map_of(had);
        settings.retain(|name, _| !name.ends_with(".throttled.replicas"));
        let mut former = Vec::new();
        for name in RETENTION {
            let old = settings.insert(name.to_owned(), "-1".to_owned()).filter(|old| old != "-1");
            former.extend(old.map(|old| format!("{name}={old}")));
        }
        settings.extend(args.config.iter().cloned());
        let is_kept = RETENTION.iter().all(|name| settings[*name] == "-1");
        let setting = |(name, value)| WantedSetting { name, value, ..Default::default() };
        let attaching = ManageStoreRequest {
            folder: topic.folder.clone(),
            drops_unlisted: args.drop_unlisted,
            allows_plain: args.allow_plain,
            replication_factor: args.replication_factor.unwrap_or(-1),
            settings: settings.into_iter().map(setting).collect(),
            ..request(StoreStep::Attach)
        };
        let ManageStoreResponse { bytes, missing_objects, .. } = self.ask(attaching).await?;
        let name = &topic.name;
        let retention = match (is_kept, former.is_empty()) {
            (false, _) => String::new(),
            (true, true) => " Its retention is off.".to_owned(),
            (true, false) => format!(" Its retention is off; it had {}.", former.join(",")),
        };
        output.print(
            format!("Attached {name} with {bytes} bytes.{retention}"),
            &json!({"attached": name, "bytes": bytes, "missingObjects": missing_objects}),
        );
        if missing_objects > 0 {
            report_missing(missing_objects, name);
        }
        Ok(())
    }
}

/// The topics that `--topic` names, or all.
fn choose(
    mut topics: Vec<FoundTopic>,
    wanted: &[String],
    store: &str,
) -> Result<Vec<FoundTopic>, Failure> {
    let is_named = |topic: &FoundTopic, name: &String| topic.name == *name || topic.folder == *name;
    if let Some(name) = wanted.iter().find(|name| !topics.iter().any(|one| is_named(one, name))) {
        let problem = topics.iter().find(|one| one.folder.starts_with(&format!("{name}-")));
        return Err(Failure::new(match problem.filter(|one| !one.problem.is_empty()) {
            Some(topic) => format!("cannot attach {}: {}", topic.folder, topic.problem),
            None => format!(
                "{store} has no topic {name} that is missing from this cluster; --dry-run lists \
                 the topics that can be attached."
            ),
        }));
    }
    topics.retain(|one| wanted.is_empty() || wanted.iter().any(|name| is_named(one, name)));
    Ok(topics)
}

/// Refuses a name that two folders have, or a topic of the cluster.
async fn check_names(cluster: &ClusterClient, topics: &[FoundTopic]) -> Result<(), Failure> {
    let mut names = BTreeSet::new();
    let mut taken = Vec::new();
    for FoundTopic { name, .. } in topics.iter().filter(|topic| topic.problem.is_empty()) {
        let twice = format!(
            "Nothing was changed: two folders have a topic {name}, because the topic was deleted \
             and created again; pass the folder that you want to --topic."
        );
        refuse_if(!names.insert(name), twice)?;
        taken.extend(cluster.has_topic(name).await?.then_some(name));
    }
    let why = format!(
        "Nothing was changed: this cluster already has different topics with the names {}; delete \
         them, or select other topics with --topic.",
        join(&taken, ", ")
    );
    refuse_if(!taken.is_empty(), why)?;
    let unreadable =
        topics.iter().find(|topic| !topic.problem.is_empty()).filter(|_| names.is_empty());
    unreadable.map_or(Ok(()), |one| {
        Err(Failure::new(format!("cannot attach {}: {}", one.folder, one.problem)))
    })
}

fn print_topics(topics: &[FoundTopic], output: Output) {
    let mut table = Table::new(&["TOPIC", "PARTITIONS", "ENCRYPTED", "FOLDER"]);
    for FoundTopic { name, partitions, is_sealed, folder, problem, .. } in topics {
        let sealed = if *is_sealed { "yes" } else { "no" };
        if problem.is_empty() {
            table.row([name.as_str(), &partitions.to_string(), sealed, folder]);
        } else {
            table.row(["(unreadable)", "?", "?", folder]);
        }
        output.json(&json!({
            "topic": name, "partitions": partitions, "encrypted": is_sealed, "folder": folder,
            "problem": Some(problem).filter(|problem| !problem.is_empty()),
        }));
    }
    table.spaced(&[]).lines().for_each(|line| output.line(line.trim_end()));
}
