//! The resources and rules that the options of `millrace acls` stand for.

use std::collections::BTreeSet;

use clap::Args;
use millrace_client::admin::acls::{AclEntry, Acls, PatternType, ResourcePattern};
use millrace_command_support::failure::{Failure, refuse_if};
use millrace_command_support::java;
use millrace_model::Operation::{All, Create, Describe, IdempotentWrite, Read, Write};
use millrace_model::{CLUSTER_RESOURCE, Operation, Permission, ResourceKind};

use crate::admin::exclude;

/// The options that name resources and rules. Those with a name may be repeated.
#[derive(Args, Debug)]
pub struct RuleArgs {
    /// A topic, or * for all
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// A group, or * for all
    #[arg(long, value_name = "ID")]
    group: Vec<String>,
    /// The cluster
    // Many scripts write `--cluster kafka-cluster`, and Kafka's tool ignores that word.
    #[arg(long, value_name = "NAME", num_args = 0..=1, default_missing_value = CLUSTER_RESOURCE)]
    cluster: Option<String>,
    /// A transactional id, or * for all
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// A delegation token, or * for all
    #[arg(long, value_name = "ID")]
    delegation_token: Vec<String>,
    /// A user as the resource of CreateTokens and DescribeTokens
    #[arg(long, value_name = "TYPE:NAME")]
    user_principal: Vec<String>,
    /// literal or prefixed. --list and --remove also accept any, and match, which selects all
    /// patterns that apply to a name
    #[arg(long, value_name = "TYPE", default_value = "literal", value_parser = parse_pattern)]
    resource_pattern_type: PatternType,
    /// A principal to allow
    #[arg(long, value_name = "TYPE:NAME")]
    pub allow_principal: Vec<String>,
    /// A host from which the principal is allowed [default: *]
    #[arg(long, value_name = "ADDRESS")]
    allow_host: Vec<String>,
    /// A principal to deny. A Deny rule overrides all Allow rules
    #[arg(long, value_name = "TYPE:NAME")]
    pub deny_principal: Vec<String>,
    /// A host from which the principal is denied [default: *]
    #[arg(long, value_name = "ADDRESS")]
    deny_host: Vec<String>,
    /// Read, Write, Create, Delete, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs,
    /// IdempotentWrite, CreateTokens, DescribeTokens or TwoPhaseCommit [default: All]
    #[arg(long, value_name = "NAME")]
    operation: Vec<String>,
    /// Grant what a producer needs: Write, Describe and Create on the topics; Write and Describe on
    /// the transactional ids
    #[arg(long)]
    producer: bool,
    /// With --producer: also IdempotentWrite on the cluster
    #[arg(long)]
    idempotent: bool,
    /// Grant what a consumer needs: Read and Describe on the topics; Read on the groups
    #[arg(long)]
    consumer: bool,
}

impl RuleArgs {
    /// Refuses options that do not go together.
    pub fn check(&self, is_listing: bool) -> Result<(), Failure> {
        let producer = ("producer", self.producer);
        let consumer = ("consumer", self.consumer);
        let allowed = ("allow-principal", !self.allow_principal.is_empty());
        let denied = ("deny-principal", !self.deny_principal.is_empty());
        let allowed_host = ("allow-host", !self.allow_host.is_empty());
        let denied_host = ("deny-host", !self.deny_host.is_empty());
        exclude(
            ("list", is_listing),
            &[producer, consumer, allowed_host, allowed, denied_host, denied],
        )?;
        for role in [producer, consumer] {
            exclude(role, &[("operation", !self.operation.is_empty()), denied, denied_host])?;
        }
        refuse_if(
            self.producer && self.topic.is_empty(),
            "With --producer you must specify a --topic",
        )?;
        refuse_if(
            self.idempotent && !self.producer,
            "The --idempotent option is only available if --producer is set",
        )?;
        let has_too_few = self.topic.is_empty() || self.group.is_empty();
        let has_too_many =
            !self.producer && (self.cluster.is_some() || !self.transactional_id.is_empty());
        refuse_if(
            self.consumer && (has_too_few || has_too_many),
            "With --consumer you must specify a --topic and a --group and no --cluster or \
             --transactional-id option should be specified.",
        )
    }

    /// The named resources. As in Kafka, `--cluster` counts only with literal patterns.
    pub fn resources(&self) -> BTreeSet<ResourcePattern> {
        let pattern = self.resource_pattern_type;
        let mut resources = BTreeSet::new();
        for (kind, names) in [
            (ResourceKind::Topic, &self.topic),
            (ResourceKind::Group, &self.group),
            (ResourceKind::TransactionalId, &self.transactional_id),
            (ResourceKind::DelegationToken, &self.delegation_token),
            (ResourceKind::User, &self.user_principal),
        ] {
            for name in names {
                let name = if kind == ResourceKind::TransactionalId { name } else { name.trim() };
                resources.insert(ResourcePattern { kind, name: name.to_owned(), pattern });
            }
        }
        if self.idempotent || (self.cluster.is_some() && pattern == PatternType::Literal) {
            let kind = ResourceKind::Cluster;
            let name = CLUSTER_RESOURCE.to_owned();
            resources.insert(ResourcePattern { kind, name, pattern: PatternType::Literal });
        }
        resources
    }

    /// The rules of each resource. A resource has none only if no principal is given.
    pub fn acls(&self) -> Result<Acls, Failure> {
        let resources = self.resources();
        refuse_if(
            resources.is_empty(),
            "You must provide at least one resource: --topic <topic> or --cluster or --group \
             <group> or --delegation-token <Delegation Token ID>",
        )?;
        let mut acls = Acls::new();
        for resource in resources {
            let operations = self.operations(resource.kind)?;
            if !operations.is_empty() {
                acls.insert(resource, self.entries(&operations));
            }
        }
        Ok(acls)
    }

    /// The rules of each resource for `--add`, which takes no filters and needs a principal.
    pub fn to_add(&self) -> Result<Acls, Failure> {
        let name = pattern_name(self.resource_pattern_type);
        refuse_if(
            matches!(self.resource_pattern_type, PatternType::Any | PatternType::Match),
            format!("A '--resource-pattern-type' value of '{name}' is not valid when adding acls."),
        )?;
        let acls = self.acls()?;
        refuse_if(
            acls.values().any(BTreeSet::is_empty),
            "You must specify one of: --allow-principal, --deny-principal when trying to add ACLs.",
        )?;
        Ok(acls)
    }

    fn operations(&self, kind: ResourceKind) -> Result<Vec<Operation>, Failure> {
        if self.producer || self.consumer {
            let roles: [(bool, ResourceKind, &[Operation]); 5] = [
                (self.producer, ResourceKind::Topic, &[Write, Describe, Create]),
                (self.producer, ResourceKind::TransactionalId, &[Write, Describe]),
                (self.idempotent, ResourceKind::Cluster, &[IdempotentWrite]),
                (self.consumer, ResourceKind::Topic, &[Read, Describe]),
                (self.consumer, ResourceKind::Group, &[Read]),
            ];
            let wanted = roles
                .into_iter()
                .filter(|(is_given, role_kind, _)| *is_given && *role_kind == kind);
            return Ok(wanted.flat_map(|(_, _, operations)| operations).copied().collect());
        }
        if self.operation.is_empty() {
            return Ok(vec![All]);
        }
        let supported = [kind.operations(), &[All]].concat();
        let parse = |name: &String| {
            Operation::parse(name.trim()).filter(|operation| supported.contains(operation))
        };
        self.operation.iter().map(parse).collect::<Option<_>>().ok_or_else(|| {
            let names = java::list(supported.iter().map(|operation| operation.constant()));
            Failure::new(format!(
                "ResourceType {} only supports operations {names}",
                kind.constant()
            ))
        })
    }

    fn entries(&self, operations: &[Operation]) -> BTreeSet<AclEntry> {
        let any_host = vec!["*".to_owned()];
        let mut entries = BTreeSet::new();
        for (permission, principals, hosts) in [
            (Permission::Allow, &self.allow_principal, &self.allow_host),
            (Permission::Deny, &self.deny_principal, &self.deny_host),
        ] {
            for principal in principals {
                for host in if hosts.is_empty() { &any_host } else { hosts } {
                    entries.extend(operations.iter().map(|&operation| AclEntry {
                        principal: principal.trim().to_owned(),
                        host: host.trim().to_owned(),
                        operation,
                        permission,
                    }));
                }
            }
        }
        entries
    }
}

/// The constant of Kafka's `PatternType`.
pub fn pattern_name(pattern: PatternType) -> &'static str {
    match pattern {
        PatternType::Any => "ANY",
        PatternType::Match => "MATCH",
        PatternType::Literal => "LITERAL",
        PatternType::Prefixed => "PREFIXED",
    }
}

fn parse_pattern(text: &str) -> Result<PatternType, &'static str> {
    let all = [PatternType::Any, PatternType::Match, PatternType::Literal, PatternType::Prefixed];
    let found = all.into_iter().find(|pattern| pattern_name(*pattern).eq_ignore_ascii_case(text));
    found.ok_or("the types are literal, prefixed, any and match")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `--remove` would take a resource without rules for "all its rules".
    #[test]
    fn a_role_leaves_out_the_resources_that_it_does_not_need() {
        let line = "--producer --allow-principal User:a --topic t --group g --cluster";
        let acls =
            millrace_command_support::arguments::parse_args::<RuleArgs>(line).acls().unwrap();
        let found =
            Vec::from_iter(acls.iter().map(|(resource, rules)| (resource.kind, rules.len())));
        assert_eq!(found, [(ResourceKind::Topic, 3)]);
    }
}
