//! What topics and topic policies store, and what users have written and read.

use millrace_command_support::usage::{Row, Usage, size_document, user_document};
use serde_json::{Value, json};

use super::Call;
use crate::error::Result;

#[derive(Clone, Copy)]
enum Subject {
    Topics,
    Policies,
    Users,
}

/// A page of the topics, policies or users whose names contain `q`, the largest first.
pub async fn list(Call { client, params, .. }: Call) -> Result<Value> {
    let subjects =
        [("topics", Subject::Topics), ("policies", Subject::Policies), ("users", Subject::Users)];
    let subject = params.choice("of", &subjects)?;
    let is_wanted = params.filter()?;
    let usage = Box::pin(Usage::read(&client)).await?;
    let (mut rows, document): (Vec<Row>, fn(&Row) -> Value) = match subject {
        Subject::Topics => (usage.topics, size_document),
        Subject::Policies => (usage.policies, size_document),
        Subject::Users => (usage.users, user_document),
    };
    rows.retain(|(name, _)| is_wanted(name));
    let (total, rows) = params.page(rows)?;
    Ok(json!({
        "total": total, "items": Value::from_iter(rows.iter().map(document)), "gaps": usage.gaps,
        "latest_start_ms": usage.counted_since[1].get().to_string(),
    }))
}
