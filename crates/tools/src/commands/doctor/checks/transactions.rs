//! Transactions that hold `read_committed` consumers back. The advice is that of `txn explain`.

use millrace_client::TopicPartition;
use millrace_command_support::explanation::quoted;
use millrace_command_support::txn_diagnosis::{Diagnosis, moment};

use crate::commands::doctor::facts::{Facts, Transaction};
use crate::commands::doctor::finding::{Check, Finding, Severity};
use crate::commands::doctor::wording::{Commands, partitions};

/// Finds transactions that no coordinator will end, and those that take long.
pub fn check(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let tool = commands.line("transactions", "");
    let mut findings = Vec::new();
    for (producer, Transaction { first_offsets, described }) in &facts.transactions {
        let described = described.as_ref();
        let is_known = |partition: &&TopicPartition| {
            described.is_some_and(|transaction| transaction.partitions.contains(partition))
        };
        let (known, hanging): (Vec<_>, Vec<_>) = first_offsets.keys().partition(is_known);
        let diagnoses = Vec::from_iter(hanging.iter().map(|partition| {
            Diagnosis::of_open(partition, first_offsets[*partition], described, facts.now, &tool)
        }));
        if let Some(Diagnosis { missing, to_do, .. }) = diagnoses.first() {
            let problem = format!("a transaction of producer {producer} is waiting for {missing}");
            let aborts = diagnoses.iter().filter_map(|diagnosis| diagnosis.command.clone());
            let finding = Check::HangingTransaction.found(Severity::Critical, problem);
            findings
                .push(finding.effect(&held(&hanging)).step(to_do.trim_end_matches(':'), aborts));
        }
        // Producers choose the timestamps of records, so the coordinator's time decides.
        if let Some(transaction) = described.filter(|_| !known.is_empty())
            && let Some(began) = transaction.started
            && facts.now.get() - began.get() > facts.max_delay_ms
        {
            let Diagnosis { missing, to_do, command } =
                Diagnosis::of(transaction, facts.now, &tool);
            let id = quoted(&transaction.id);
            let began = moment(began, facts.now);
            let problem =
                format!("transaction {id} began at {began}, and is waiting for {missing}");
            let finding = Check::LongTransaction.warning(problem).effect(&held(&known));
            findings.push(finding.step(to_do.trim_end_matches(':'), command));
        }
    }
    findings
}

fn held(by_transaction: &[&TopicPartition]) -> String {
    format!("{}: read_committed consumers and compaction stop", partitions(by_transaction))
}
