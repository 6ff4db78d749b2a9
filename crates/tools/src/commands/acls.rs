//! `millrace acls`: ACLs listed, added and removed, as `kafka-acls.sh`.

mod rules;

use std::collections::BTreeSet;

use clap::Args;
use millrace_client::admin::acls::{AclEntry, Acls, ResourcePattern};
use millrace_command_support::connect::AnyBootstrap;
use millrace_command_support::failure::{Failure, refuse_if};
use millrace_command_support::java;
use millrace_command_support::output::Output;
use millrace_model::set_of;
use serde_json::{Value, json};

use self::rules::{RuleArgs, pattern_name};
use crate::admin::{AdminError, exactly_one, join, parse_principals};

/// List, add or remove ACLs.
#[derive(Args, Debug)]
pub struct AclsArgs {
    #[command(flatten)]
    bootstrap: AnyBootstrap,
    /// Print the rules of the given resources, or all rules
    #[arg(long)]
    list: bool,
    /// With --list: only the rules of this principal
    #[arg(long, value_name = "TYPE:NAME")]
    principal: Vec<String>,
    /// Add rules
    #[arg(long)]
    add: bool,
    /// Remove rules. Without a principal, remove all rules of the resources
    #[arg(long)]
    remove: bool,
    /// Remove without asking
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    rules: RuleArgs,
    #[command(flatten)]
    output: Output,
}

/// Runs `millrace acls`.
pub async fn run(args: AclsArgs) -> Result<(), Failure> {
    exactly_one(
        &[args.list, args.add, args.remove],
        "Command must include exactly one action: --list, --add, --remove. ",
    )?;
    args.rules.check(args.list)?;
    refuse_if(
        !args.list && !args.principal.is_empty(),
        "The --principal option is only available if --list is set",
    )?;
    let fail = |why: String| args.output.fail("Error while executing ACL command: ", why);
    for principals in [&args.principal, &args.rules.allow_principal, &args.rules.deny_principal] {
        parse_principals(principals).map_err(|failure| fail(failure.message))?;
    }
    let done = match (args.add, args.remove) {
        (true, _) => add(&args).await,
        (_, true) => remove(&args).await,
        _ => list(&args).await,
    };
    let document = done.map_err(|error| error.worded(|error| fail(java::exception(&error))))?;
    args.output.json(&document);
    Ok(())
}

async fn list(args: &AclsArgs) -> Result<Value, AdminError> {
    let cluster = args.bootstrap.cluster("acls")?;
    let filters = args.rules.resources();
    let mut acls =
        if filters.is_empty() { cluster.describe_acls(None).await? } else { Acls::new() };
    for filter in &filters {
        acls.extend(cluster.describe_acls(Some(filter)).await?);
    }
    if args.principal.is_empty() {
        print_current(&acls, args.output);
        return Ok(documents(&acls).collect());
    }
    let mut listed = Vec::new();
    for principal in set_of(args.principal.iter().map(|text| text.trim())) {
        args.output.line(format!("ACLs for principal `{principal}`"));
        let mut own = acls.clone();
        own.values_mut().for_each(|entries| entries.retain(|entry| entry.principal == principal));
        print_current(&own, args.output);
        listed.extend(documents(&own));
    }
    Ok(listed.into())
}

async fn add(args: &AclsArgs) -> Result<Value, AdminError> {
    let mut acls = args.rules.to_add()?;
    let cluster = args.bootstrap.cluster("acls")?;
    for (resource, entries) in &mut acls {
        let pattern = pattern_text(resource);
        for existing in cluster.describe_acls(Some(resource)).await?.values().flatten() {
            if entries.remove(existing) {
                let entry = entry_text(existing);
                args.output.line(format!("Acl (pattern={pattern}, entry={entry}) already exists."));
            }
        }
        if !entries.is_empty() {
            args.output
                .line(format!("Adding ACLs for resource `{pattern}`: \n {}\n", indented(entries)));
            cluster.create_acls(resource, entries).await?;
        }
    }
    Ok(json!({"added": Value::from_iter(documents(&acls))}))
}

async fn remove(args: &AclsArgs) -> Result<Value, AdminError> {
    let acls = args.rules.acls()?;
    let cluster = args.bootstrap.cluster("acls")?;
    let mut removed = Vec::new();
    for (filter, entries) in &acls {
        let entries = Some(entries).filter(|entries| !entries.is_empty());
        if args.force || confirm_removal(filter, entries, args.output)? {
            removed.extend(documents(&cluster.delete_acls(filter, entries).await?));
        }
    }
    Ok(json!({"removed": removed}))
}

fn confirm_removal(
    filter: &ResourcePattern,
    entries: Option<&BTreeSet<AclEntry>>,
    output: Output,
) -> Result<bool, Failure> {
    let action = match entries {
        Some(entries) => format!("remove ACLs: \n {}\n from", indented(entries)),
        None => "delete all ACLs for".to_owned(),
    };
    let filter = pattern_text(filter);
    output.note(format!("Are you sure you want to {action} resource filter `{filter}`? (y/n)"));
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    refuse_if(answer.is_empty(), "standard input gave no answer; --force removes without asking")?;
    Ok(answer.trim().eq_ignore_ascii_case("y"))
}

fn print_current(acls: &Acls, output: Output) {
    for (resource, entries) in acls.iter().filter(|(_, entries)| !entries.is_empty()) {
        let pattern = pattern_text(resource);
        output.line(format!("Current ACLs for resource `{pattern}`:\n{}\n", indented(entries)));
    }
}

fn pattern_text(ResourcePattern { kind, name, pattern }: &ResourcePattern) -> String {
    let kind = kind.constant();
    let pattern = pattern_name(*pattern);
    format!("ResourcePattern(resourceType={kind}, name={name}, patternType={pattern})")
}

fn entry_text(AclEntry { principal, host, operation, permission }: &AclEntry) -> String {
    let operation = operation.constant();
    let permission = permission.constant();
    format!(
        "(principal={principal}, host={host}, operation={operation}, permissionType={permission})"
    )
}

fn indented(entries: &BTreeSet<AclEntry>) -> String {
    join(entries.iter().map(|entry| format!("\t{}", entry_text(entry))), "\n")
}

fn documents(acls: &Acls) -> impl Iterator<Item = Value> {
    acls.iter().flat_map(|(resource, entries)| {
        entries.iter().map(move |entry| {
            json!({
                "resourceType": resource.kind.constant(),
                "name": resource.name,
                "patternType": pattern_name(resource.pattern),
                "principal": entry.principal,
                "host": entry.host,
                "operation": entry.operation.constant(),
                "permissionType": entry.permission.constant(),
            })
        })
    })
}
