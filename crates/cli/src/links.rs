//! `millrace links`: gives the binary the names of Kafka's tools.

use std::path::{Path, PathBuf};
use std::{fs, io};

use clap::Args;
use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use serde_json::json;

use crate::stock::StockTool;

/// Create symbolic links with the names of Kafka's tools, with and without .sh.
#[derive(Args, Debug)]
pub struct LinksArgs {
    /// The directory in which to create the links, such as ~/.cargo/bin
    #[arg(required_unless_present = "list")]
    directory: Option<PathBuf>,
    /// The target of the links [default: this binary]
    #[arg(long, value_name = "PATH")]
    target: Option<PathBuf>,
    /// Replace files that have these names
    #[arg(long)]
    force: bool,
    /// Only print the names
    #[arg(long, conflicts_with = "directory")]
    list: bool,
    #[command(flatten)]
    output: Output,
}

/// Runs the command. If another file has one of the names, it changes nothing.
pub fn run(args: &LinksArgs) -> Result<(), Failure> {
    let names: Vec<String> = StockTool::all().flat_map(StockTool::names).collect();
    let Some(directory) = &args.directory else {
        args.output.print(names.join("\n"), &json!(names));
        return Ok(());
    };
    let target = args.target.clone().map_or_else(std::env::current_exe, Ok)?;
    let mut links: Vec<PathBuf> = names.iter().map(|name| directory.join(name)).collect();
    links.retain(|link| !link.read_link().is_ok_and(|present| present == target));
    if !args.force
        && let Some(taken) = links.iter().find(|link| exists(link))
    {
        return Err(Failure::new(format!(
            "{} exists; choose another directory, or replace it with --force",
            taken.display()
        )));
    }
    for link in &links {
        let created = fs::create_dir_all(directory).and_then(|()| replace(link, &target));
        created
            .map_err(|error| Failure::new(format!("cannot create {}: {error}", link.display())))?;
    }
    let text =
        format!("{} links in {} point to {}", names.len(), directory.display(), target.display());
    args.output.print(text, &json!(names));
    Ok(())
}

/// Whether `path` exists, also as a link that points to nothing.
fn exists(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

fn replace(link: &Path, target: &Path) -> io::Result<()> {
    if exists(link) {
        fs::remove_file(link)?;
    }
    std::os::unix::fs::symlink(target, link)
}
