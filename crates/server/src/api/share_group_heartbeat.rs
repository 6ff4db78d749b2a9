//! ShareGroupHeartbeat (key 76), version 1 (KIP-932).
//!
//! A joining member waits up to a second for the state of its partitions, so that its first answer
//! has them. Kafka's first answer is empty. The topic of that state is made when the first member
//! joins, and so is a group's dead-letter topic if the broker is set to make those.

use std::time::Duration;

use millrace_config::{broker, topic};
use millrace_coordinator::group::GroupRequest;
use millrace_coordinator_runtime::ShareStates;
use millrace_coordinator_runtime::queues::check_topic_name;
use millrace_model::{ErrorCode, Operation, ResourceKind};
use millrace_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use millrace_protocol::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;
use millrace_protocol::messages::share_group_heartbeat_response::ShareGroupHeartbeatResponse;

use super::Context;
use crate::api::common::groups::ask;
use crate::api::common::share_groups::wait_for_order;
use crate::api::metadata::auto_creation;
use millrace_data_path::api::common::internal;
use millrace_data_path::api::common::share_sessions::check_enabled;
use millrace_data_path::net::refusal::ClientRefusal;
use millrace_data_path::telemetry::metrics::RefusalReason;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (1, 1);

/// How long a heartbeat with a subscription waits for the state of its partitions.
const ORDER_WAIT: Duration = Duration::from_secs(1);

/// Updates a member's state and returns its assignment.
pub async fn handle(
    context: &Context,
    request: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    if let Err(error) = authorize(context, &request).await {
        return request.refuse(error);
    }
    let group = request.group_id.as_str();
    let response = ask(context, request.clone()).await;
    if response.error_code == ErrorCode::GroupMaxSizeReached.code() {
        let limit = response.error_message.as_deref().unwrap_or_default();
        let why = format!("group {group:?} has no room for the member. {limit}");
        context.report_refusal(&ClientRefusal::new(RefusalReason::GroupSize, why));
    }
    if response.error_code != 0 || response.member_epoch <= 0 {
        return response;
    }
    internal::create_missing::<ShareStates>(context).await;
    create_dead_letter_topic(context, group).await;
    if request.subscribed_topic_names.is_none() {
        return response;
    }
    // After the wait the member is asked for again, even if only a part of the order is complete.
    let _ = wait_for_order(context, group, ORDER_WAIT).await;
    let again = ShareGroupHeartbeatRequest { member_epoch: response.member_epoch, ..request };
    let second = ask(context, again).await;
    if second.error_code == 0 { second } else { response }
}

async fn authorize(
    context: &Context,
    request: &ShareGroupHeartbeatRequest,
) -> Result<(), ErrorCode> {
    check_enabled(context)?;
    context.authorize(Operation::Read, ResourceKind::Group, &request.group_id).await?;
    let topics = request.subscribed_topic_names.as_deref().unwrap_or_default();
    let names = topics.iter().map(String::as_str);
    let grants = context.authorize_each(Operation::Describe, ResourceKind::Topic, names).await;
    topics.iter().try_for_each(|name| grants.get(name).map(drop))
}

/// Makes a group's missing dead-letter topic in the name of this node, if
/// `errors.deadletterqueue.auto.create.topics.enable` is set.
async fn create_dead_letter_topic(context: &Context, group: &str) {
    let config = context.node.config();
    let settings = context.node.broker().coordinators.queues.settings_of(group);
    let Some(name) =
        settings.dead_letter_topic.as_ref().filter(|_| settings.rules.has_dead_letters)
    else {
        return;
    };
    if context.node.image().topic_named(name).is_none()
        && config.settings.get(broker::ERRORS_DEADLETTERQUEUE_AUTO_CREATE_TOPICS_ENABLE)
        && check_topic_name(&config.settings, name).is_ok()
    {
        let enable = topic::ERRORS_DEADLETTERQUEUE_GROUP_ENABLE.name.to_owned();
        let new = CreatableTopic {
            name: name.clone(),
            num_partitions: config.num_partitions,
            replication_factor: config.default_replication_factor,
            configs: vec![CreatableTopicConfig::new(enable, Some("true".to_owned()))],
            ..Default::default()
        };
        auto_creation::create(context, vec![new]).await;
    }
}
