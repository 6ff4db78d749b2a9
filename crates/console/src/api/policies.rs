//! Topic policies.

use millrace_client::admin::policies::Rules;
use millrace_command_support::policies::document;
use millrace_command_support::units::plain_setting;
use millrace_model::policy_rules::OF_SETTINGS;
use serde_json::{Value, json};

use super::Call;
use crate::error::Result;

/// A page of the policies whose names contain `q`.
pub async fn list(Call { client, params, .. }: Call) -> Result<Value> {
    let is_wanted = params.filter()?;
    let mut rows = client.describe_policies(true).await?;
    rows.retain(|policy| is_wanted(&policy.name));
    let (total, rows) = params.page(rows)?;
    Ok(json!({"total": total, "items": Value::from_iter(rows.iter().map(document))}))
}

/// Creates a policy, or replaces all its rules. `rules` has one rule in each line, such as `min-replicas 3`.
pub async fn set(Call { client, params, .. }: Call) -> Result<Value> {
    client.alter_policy(params.text("name")?, Some(&parse(params.text("rules")?))).await?;
    Ok(json!({}))
}

/// Deletes a policy.
pub async fn delete(Call { client, params, .. }: Call) -> Result<Value> {
    client.alter_policy(params.text("name")?, None).await?;
    Ok(json!({}))
}

fn parse(text: &str) -> Rules {
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let rules = lines.map(|line| {
        let (rule, value) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
        let rule = rule.trim_start_matches("--");
        let value = value.trim();
        let setting = value.split_once('=').filter(|_| OF_SETTINGS.contains(&rule));
        let plain = setting
            .and_then(|(name, amount)| Some(format!("{name}={}", plain_setting(name, amount)?)));
        (rule.to_owned(), plain.unwrap_or_else(|| value.to_owned()))
    });
    rules.collect()
}
