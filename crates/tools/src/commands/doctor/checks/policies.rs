//! Topics that violate a topic policy, because they are older than its rules or than a broker's properties file.

use millrace_command_support::policies::violation_text;
use millrace_protocol::messages::describe_policies_response::DescribedPolicy;

use crate::commands::doctor::facts::Facts;
use crate::commands::doctor::finding::{Check, Finding};
use crate::commands::doctor::wording::{Commands, counted};

/// The violations of one policy that a finding shows.
const SHOWN: usize = 5;

/// Reports each policy that has violations. Lowering a retention deletes records, so no command is offered for that.
pub fn check(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let finding = |policy: &DescribedPolicy| {
        let count = counted(policy.violation_count as usize, "violation");
        let mut finding = Check::Policy.warning(format!("the policy {} has {count}", policy.name));
        finding.effects.extend(policy.violations.iter().take(SHOWN).map(violation_text));
        finding.step(
            "list the violations, and then change these topics or exclude them from the policy",
            [commands.line("policies list", "")],
        )
    };
    facts.policies.iter().filter(|policy| policy.violation_count > 0).map(finding).collect()
}
