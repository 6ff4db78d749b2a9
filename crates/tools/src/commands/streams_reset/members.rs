//! The group of an application must be empty before its offsets are moved.

use millrace_client::{ClientError, ClusterClient, GroupKind, GroupMember};
use millrace_command_support::failure::Failure;
use millrace_command_support::java;
use millrace_model::ErrorCode;
use millrace_protocol::messages::leave_group_request::{LeaveGroupRequest, MemberIdentity};

use super::StreamsResetArgs;

/// Fails if the group has members, or removes them with `--force` (KIP-571). Unlike in Kafka's tool,
/// a dry run removes none.
pub(super) async fn ensure_none(
    cluster: &ClusterClient,
    args: &StreamsResetArgs,
) -> Result<(), Failure> {
    let group = &args.application_id;
    let members = match cluster.describe_any_group(group).await {
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => Vec::new(),
        Ok(described) if described.kind == GroupKind::Streams && !described.members.is_empty() => {
            return Err(Failure::new(format!(
                "Streams group '{group}' still has members, and --force cannot remove them. Stop \
                 all instances of the application, and wait until their sessions have expired."
            )));
        }
        described => described?.members,
    };
    if members.is_empty() {
        return Ok(());
    }
    if !args.force {
        let shown = |GroupMember { id, client_id, host, .. }| {
            format!("(memberId={id}, clientId={client_id}, host={host})")
        };
        let reason = format!(
            "Consumer group '{group}' is still active and has following members: {}. Make sure to \
             stop all running application instances before running the reset tool. You can use \
             option '--force' to remove active members from the group.",
            java::list(members.into_iter().map(shown))
        );
        return Err(Failure::new(java::with_class("java.lang.IllegalStateException", reason)));
    }
    args.output.line(format!("Force deleting all active members in the group: {group}"));
    if !args.dry_run {
        remove(cluster, group, members).await?;
    }
    Ok(())
}

async fn remove(
    cluster: &ClusterClient,
    group: &str,
    members: Vec<GroupMember>,
) -> Result<(), ClientError> {
    let members = members.into_iter().map(|member| match member.instance.as_str() {
        "" => MemberIdentity { member_id: member.id, ..Default::default() },
        _ => MemberIdentity { group_instance_id: Some(member.instance), ..Default::default() },
    });
    let request = LeaveGroupRequest {
        group_id: group.to_owned(),
        members: members.collect(),
        ..Default::default()
    };
    let (_, answer) =
        cluster.call_coordinator(group, &request, i16::MAX, |answer| answer.error_code).await?;
    // A member may have left by itself in the meantime.
    let codes = answer.members.iter().map(|member| member.error_code);
    codes
        .filter(|code| *code != ErrorCode::UnknownMemberId.code())
        .try_for_each(|code| ClientError::check(code, None))
}
