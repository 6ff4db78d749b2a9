//! One cause of trouble, and the steps that help.

use clap::ValueEnum;

/// How urgent a finding is, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Clients fail or data is lost, now or within days.
    Critical,
    /// Clients are slowed, or the next fault will hurt them.
    Warning,
    /// Worth knowing. It does not change the exit code.
    Note,
}

/// The kind of a finding. Findings of one severity are printed in this order. Scripts rely on the
/// names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Check {
    NoQuorum,
    BrokerDown,
    BrokerCutOff,
    BrokerUnreachable,
    WrongAddress,
    BrokerFlaps,
    BrokerHangs,
    StoreWrong,
    StoreNotOwned,
    StoreDenied,
    StoreDown,
    UploadsBehind,
    DiskFailed,
    DiskFull,
    DiskSlow,
    NetworkSlow,
    Budget,
    LostRecords,
    DamagedData,
    TierDamaged,
    SetAside,
    NoLeader,
    ReplicasBehind,
    Probe,
    TooFewBrokers,
    MessageSize,
    MqttRoute,
    HangingTransaction,
    WeakQuorum,
    Certificate,
    MasterKey,
    OpenErasure,
    Mirror,
    SchemaRegistry,
    SchemaIds,
    Clock,
    LongTransaction,
    GroupRebalances,
    DeadLetters,
    GroupBehind,
    PartitionLimit,
    SingleReplica,
    SingleRack,
    UncleanElection,
    MinInsyncReplicas,
    Durability,
    IgnoredSetting,
    TransactionVerification,
    Throttle,
    LeaderSkew,
    Upgrade,
    Job,
    Balancer,
    Policy,
    Reassignment,
    SeparateControllers,
}

/// What a check has found.
#[derive(Debug)]
pub struct Finding {
    pub severity: Severity,
    pub check: Check,
    /// What is wrong, and where.
    pub problem: String,
    /// The consequences of the problem.
    pub effects: Vec<String>,
    /// What helps, the best first.
    pub steps: Vec<Advice>,
}

/// A piece of advice.
#[derive(Debug)]
pub struct Advice {
    pub advice: String,
    /// Lines for a POSIX shell.
    pub commands: Vec<String>,
}

impl Severity {
    /// Critical, or else a warning.
    pub fn critical_if(is_critical: bool) -> Severity {
        if is_critical { Severity::Critical } else { Severity::Warning }
    }
}

impl Check {
    /// A finding of this kind.
    pub fn found(self, severity: Severity, problem: String) -> Finding {
        Finding { severity, check: self, problem, effects: Vec::new(), steps: Vec::new() }
    }

    /// A finding of this kind with the severity of a warning.
    pub fn warning(self, problem: String) -> Finding {
        self.found(Severity::Warning, problem)
    }

    /// The check's name in the output and in `--ignore`.
    pub fn name(self) -> String {
        self.to_possible_value().expect("no check is hidden").get_name().to_owned()
    }
}

impl Finding {
    /// Adds an effect to the finding.
    pub fn effect(mut self, effect: &str) -> Finding {
        self.effects.push(effect.to_owned());
        self
    }

    /// Adds a piece of advice to the finding, with its commands.
    pub fn step(mut self, advice: &str, commands: impl IntoIterator<Item = String>) -> Finding {
        self.steps.push(Advice { advice: advice.to_owned(), commands: Vec::from_iter(commands) });
        self
    }
}
