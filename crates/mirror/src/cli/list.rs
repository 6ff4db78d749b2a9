//! `millrace mirror list`. Each mirror keeps its state in a topic of the target cluster, so this needs no file.

use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::{self, Failure};
use millrace_command_support::mirror_notes::{Notes, TOPIC_PREFIX};
use millrace_command_support::output::Output;
use millrace_command_support::table::Table;
use serde_json::json;

pub async fn run(bootstrap: &Bootstrap, output: Output) -> Result<(), Failure> {
    let cluster = bootstrap.cluster("mirror")?;
    let mut table = Table::new(&["MIRROR", "RUNNING-PROCESSES", "PROBLEMS"]);
    let mut documents = Vec::new();
    let mut pages = cluster.topic_pages(TOPIC_PREFIX);
    while let Some(page) = pages.next_page().await? {
        let topics = page.iter().filter_map(|topic| topic.name.as_deref());
        for name in topics.filter_map(|topic| topic.strip_prefix(TOPIC_PREFIX)) {
            let mut notes = Notes::new(name);
            if let Err(error) = notes.catch_up(&cluster).await {
                let why = format!("cannot read the topic {TOPIC_PREFIX}{name}: {error}");
                failure::defer(why, || {});
                continue;
            }
            let now = cluster.host().clock.wall();
            let processes = notes.processes(now);
            let problems = notes.problems(now);
            table.row([name.to_owned(), processes.to_string(), problems.len().to_string()]);
            documents.push(json!({"mirror": name, "processes": processes, "problems": problems}));
        }
    }
    table.spaced(&[]).lines().for_each(|line| output.line(line.trim_end()));
    output.json(&documents.into());
    Ok(())
}
