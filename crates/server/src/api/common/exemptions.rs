//! Decides which parts of topic policies the sender of a request need not obey.

use millrace_data_path::access::authorize::NODE_PRINCIPAL_KIND;
use millrace_metadata::decide::Exemptions;
use millrace_model::Operation;
use millrace_model::topic_names::is_own_topic;

use crate::api::Context;

/// The exemptions for a request about these `topics`. Only nodes get any, and senders who may change the policies.
pub async fn of(context: &Context, topics: &[&str], is_temporary: bool) -> Exemptions {
    let own_topics = topics.iter().any(|name| is_own_topic(name));
    let is_trusted = (own_topics || is_temporary)
        && context.node.image().policies().len() > 0
        && (context.caller.principal.kind() == NODE_PRINCIPAL_KIND
            || context.may_on_cluster(Operation::Alter).await);
    Exemptions { own_topics: is_trusted, settings: is_trusted && is_temporary }
}
