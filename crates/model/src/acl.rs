//! The vocabulary of access control (KIP-11, KIP-140), with Kafka's numbers and names.

use std::fmt;

/// The name of the only resource of kind [`ResourceKind::Cluster`].
pub const CLUSTER_RESOURCE: &str = "kafka-cluster";

macro_rules! coded {
    ($(#[$doc:meta])* $name:ident {
        $($(#[$about:meta])* $variant:ident = $code:literal $constant:literal,)*
    }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(i8)]
        pub enum $name {
            $($(#[$about])* $variant = $code,)*
        }

        impl $name {
            /// Every value, in the order of the codes.
            pub const VALUES: &[$name] = &[$($name::$variant),*];

            /// The number on the wire.
            pub const fn code(self) -> i8 {
                self as i8
            }

            /// The value of this number; `None` also for the numbers that only filters use.
            pub fn from_code(code: i8) -> Option<$name> {
                Self::VALUES.iter().copied().find(|value| value.code() == code)
            }

            /// The name as `kafka-acls.sh` takes it, in camel case.
            pub const fn name(self) -> &'static str {
                match self {
                    $($name::$variant => stringify!($variant),)*
                }
            }

            /// The name of Java's constant, in upper case with underscores.
            pub const fn constant(self) -> &'static str {
                match self {
                    $($name::$variant => $constant,)*
                }
            }

            /// Reads either name, in any case.
            pub fn parse(text: &str) -> Option<$name> {
                let is = |name: &str| name.eq_ignore_ascii_case(text);
                Self::VALUES.iter().copied().find(|value| is(value.name()) || is(value.constant()))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.name())
            }
        }
    };
}

coded! {
    /// What a principal does with a resource (Kafka class `AclOperation`).
    Operation {
        /// In a rule: every operation.
        All = 2 "ALL",
        /// Consume from a topic, or be a member of a group.
        Read = 3 "READ",
        /// Produce to a topic, or use a transactional id.
        Write = 4 "WRITE",
        /// Create a topic.
        Create = 5 "CREATE",
        /// Delete a topic, its records, or a group.
        Delete = 6 "DELETE",
        /// Change partitions, ACLs, users or features.
        Alter = 7 "ALTER",
        /// See that a resource exists, and its state.
        Describe = 8 "DESCRIBE",
        /// Act as a node of the cluster.
        ClusterAction = 9 "CLUSTER_ACTION",
        /// Read settings and quotas.
        DescribeConfigs = 10 "DESCRIBE_CONFIGS",
        /// Change settings and quotas.
        AlterConfigs = 11 "ALTER_CONFIGS",
        /// Get a producer id.
        IdempotentWrite = 12 "IDEMPOTENT_WRITE",
        /// Create delegation tokens for another user (KIP-373).
        CreateTokens = 13 "CREATE_TOKENS",
        /// See the delegation tokens of another user (KIP-373).
        DescribeTokens = 14 "DESCRIBE_TOKENS",
        /// Take part in a two-phase commit (KIP-939).
        TwoPhaseCommit = 15 "TWO_PHASE_COMMIT",
    }
}

coded! {
    /// What a rule protects (Kafka class `ResourceType`).
    ResourceKind {
        /// A topic, by name.
        Topic = 2 "TOPIC",
        /// A group, by id.
        Group = 3 "GROUP",
        /// The cluster, named [`CLUSTER_RESOURCE`].
        Cluster = 4 "CLUSTER",
        /// A transactional id.
        TransactionalId = 5 "TRANSACTIONAL_ID",
        /// A delegation token, by id.
        DelegationToken = 6 "DELEGATION_TOKEN",
        /// The owner of delegation tokens, by its whole principal.
        User = 7 "USER",
    }
}

coded! {
    /// How a rule names resources (KIP-290).
    PatternKind {
        /// The resource of exactly this name; `*` means all.
        Literal = 3 "LITERAL",
        /// All resources whose names begin with this one.
        Prefixed = 4 "PREFIXED",
    }
}

coded! {
    /// The effect of a rule (Kafka class `AclPermissionType`).
    Permission {
        /// Refuses, whatever other rules allow.
        Deny = 2 "DENY",
        /// Permits.
        Allow = 3 "ALLOW",
    }
}

impl Operation {
    /// The operation's bit among the authorized operations of a response (KIP-430).
    pub const fn bit(self) -> i32 {
        1 << self.code()
    }

    /// Whether a rule that allows this operation also allows `other`.
    pub fn implies(self, other: Operation) -> bool {
        match (self, other) {
            (Self::All, _)
            | (Self::Read | Self::Write | Self::Delete | Self::Alter, Self::Describe)
            | (Self::AlterConfigs, Self::DescribeConfigs) => true,
            _ => self == other,
        }
    }
}

impl ResourceKind {
    /// The operations that apply to it (Kafka method `AclEntry.supportedOperations`).
    pub const fn operations(self) -> &'static [Operation] {
        use Operation::*;
        match self {
            Self::Topic => {
                &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs]
            }
            Self::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Self::Cluster => &[
                Create,
                Alter,
                Describe,
                ClusterAction,
                DescribeConfigs,
                AlterConfigs,
                IdempotentWrite,
            ],
            Self::TransactionalId => &[Write, Describe, TwoPhaseCommit],
            Self::DelegationToken => &[Describe],
            Self::User => &[CreateTokens, DescribeTokens],
        }
    }
}
