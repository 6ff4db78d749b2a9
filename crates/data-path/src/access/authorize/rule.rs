//! The reason for a verdict, as the audit log names it.

use std::fmt;

use millrace_metadata::Verdict;

/// What decided whether an action is allowed.
#[derive(Clone, Debug)]
pub enum Rule {
    /// The node has no authorizer.
    NoAuthorizer,
    /// The principal is in `super.users`.
    SuperUser,
    /// The principal is a node, whose rights are fixed.
    Node {
        /// Whether the action is allowed.
        allows: bool,
    },
    /// An MQTT route grants a device its own messages of the topic.
    Route,
    /// The image has not caught up yet.
    NotLoaded,
    /// The ACLs have decided.
    Acls {
        /// What the ACLs say.
        verdict: Verdict,
        /// `allow.everyone.if.no.acl.found`.
        allow_if_no_acl: bool,
    },
    /// The policy service has decided.
    Policy {
        /// Whether the action is allowed.
        allows: bool,
    },
    /// The principal has the right on the topic, but only an administrator of the cluster may change that topic.
    NoAdministrator,
    /// The policy service gave no verdict in time.
    NoAnswer,
}

impl Rule {
    /// Whether the action is allowed.
    pub fn allows(&self) -> bool {
        match self {
            Rule::NoAuthorizer | Rule::SuperUser | Rule::Route => true,
            Rule::NotLoaded | Rule::NoAdministrator | Rule::NoAnswer => false,
            Rule::Node { allows } | Rule::Policy { allows } => *allows,
            Rule::Acls { verdict, allow_if_no_acl } => verdict.allows(*allow_if_no_acl),
        }
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Rule::NoAuthorizer => f.write_str("no authorizer"),
            Rule::SuperUser => f.write_str("super.users"),
            Rule::Node { .. } => f.write_str("the fixed permissions of a node"),
            Rule::Route => f.write_str("an MQTT route with the device's name"),
            Rule::NotLoaded => f.write_str("only super.users may act until the ACLs are loaded"),
            Rule::Acls { verdict: Verdict::Allowed(acl) | Verdict::Denied(acl), .. } => acl.fmt(f),
            Rule::Acls { verdict: Verdict::NoMatch, .. } => {
                f.write_str("no ACL of the resource allows it")
            }
            Rule::Acls { verdict: Verdict::NoAcl, allow_if_no_acl } => write!(
                f,
                "the resource has no ACL, and allow.everyone.if.no.acl.found={allow_if_no_acl}"
            ),
            Rule::Policy { .. } => f.write_str("the policy service"),
            Rule::NoAdministrator => f.write_str("this topic also needs Alter on the cluster"),
            Rule::NoAnswer => f.write_str("the policy service did not answer"),
        }
    }
}
