//! The broker's side of a check: its settings, and the ACLs of its cluster.

use std::collections::BTreeSet;
use std::path::Path;

use millrace_client::{ClientError, ClusterClient};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::explanation::connection_options;
use millrace_command_support::failure::Failure;
use millrace_config::Config;
use millrace_model::{ErrorCode, Operation, PatternKind, Permission, ResourceKind};
use millrace_server::broker::inspect::{Acl, described_config};

use crate::node_config;

/// The broker whose settings stand for those of all brokers in a check.
pub struct Broker {
    /// The administrator's client.
    pub cluster: ClusterClient,
    /// The administrator's options, for command lines.
    pub options: String,
    /// The broker's settings.
    pub config: Config,
    /// Whether the settings come from a file. Paths and URLs that a broker has reported are never
    /// opened.
    pub is_from_file: bool,
    /// The settings whose values the broker did not report.
    pub hidden: BTreeSet<String>,
}

impl Broker {
    /// Reads the settings from `file`, or asks a broker for them.
    pub async fn load(administrator: &Bootstrap, file: Option<&Path>) -> Result<Broker, Failure> {
        let cluster = administrator.cluster("security-check")?;
        let (config, hidden) = match file {
            Some(_) => (node_config::load(file, &[])?.0, BTreeSet::new()),
            None => describe(&cluster).await?,
        };
        let options = connection_options(administrator, &cluster);
        Ok(Broker { cluster, options, config, is_from_file: file.is_some(), hidden })
    }

    /// All ACLs of the cluster.
    pub async fn acls(&self) -> Result<Vec<Acl>, Failure> {
        let resources = self.cluster.acls().await.map_err(|error| unreadable("ACLs", &error))?;
        let acls = resources.iter().flat_map(|resource| {
            resource.acls.iter().map(|entry| {
                Some(Acl {
                    kind: ResourceKind::from_code(resource.resource_type)?,
                    pattern: PatternKind::from_code(resource.pattern_type)?,
                    name: resource.resource_name.clone(),
                    principal: entry.principal.clone(),
                    host: entry.host.clone(),
                    operation: Operation::from_code(entry.operation)?,
                    permission: Permission::from_code(entry.permission_type)?,
                })
            })
        });
        let unknown = || {
            Failure::new("the cluster has an ACL of an unknown kind; use its version of millrace")
        };
        acls.collect::<Option<_>>().ok_or_else(unknown)
    }
}

async fn describe(cluster: &ClusterClient) -> Result<(Config, BTreeSet<String>), Failure> {
    let failed = |error| unreadable("broker's settings", &error);
    cluster.refresh(Some(&[]), false).await.map_err(failed)?;
    let node = cluster
        .nodes()
        .into_iter()
        .next()
        .ok_or_else(|| Failure::new("the cluster has no live broker"))?;
    let settings = cluster.broker_settings(node.id).await.map_err(failed)?;
    let hidden = settings.iter().filter(|(_, value)| value.is_none());
    let hidden = hidden.map(|(name, _)| name.clone()).collect();
    let told = settings.into_iter().filter_map(|(name, value)| Some((name, value?)));
    Ok((described_config(told.collect()).map_err(|error| Failure::new(error.to_string()))?, hidden))
}

fn unreadable(what: &str, error: &ClientError) -> Failure {
    Failure::new(match error.code() {
        Some(ErrorCode::ClusterAuthorizationFailed) => format!(
            "cannot read the {what}: give --command-config with a user that may Describe and \
             DescribeConfigs on the cluster"
        ),
        _ => format!("cannot read the {what}: {error}"),
    })
}
