//! The commands that talk to a cluster as a client: one module in [`commands`] for each, with the
//! options, the output and the exit codes of Kafka's tool of the same purpose.
//!
//! A verb is a struct of arguments, an async `run`, and a row of [`Tool`]. It connects, prints
//! and words its errors with [`millrace_command_support`].

#![allow(clippy::print_stdout, reason = "what a command prints is what it is for")]

mod admin;
mod client_options;
pub mod commands;
pub mod date_format;
pub mod measure;
mod plan_file;
mod share_reader;
pub mod text_file;
mod time;
mod topic_creation;
mod workload;

use millrace_command_support::block_on;
use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use millrace_command_support::recover::RecoverArgs;

use crate::commands::{
    acls, api_versions, client_metrics, cluster, configs, consume, consumer_perf, cub,
    delegation_tokens, doctor, e2e_latency, erase, features, get, get_offsets, groups,
    leader_election, log_dirs, moves, policies, produce, producer_perf, queue, quorum,
    reassign_partitions, records, replica_verification, replicas, schemas, streams_reset, tier,
    topics, transactions, txn, usage, verifiable,
};

macro_rules! verbs {
    ($($(#[$($attribute:tt)*])* $name:ident($arguments:ty) => $run:path,)*) => {
        /// A verb with its arguments.
        #[derive(clap::Subcommand, Debug)]
        pub enum Tool {
            $($(#[$($attribute)*])* $name(Box<$arguments>),)*
        }

        impl Tool {
            /// Runs the verb to its end. This function is neither async nor generic, so the code of
            /// the verbs is generated in this crate, at this crate's level of optimization.
            pub fn run(self) -> Result<(), Failure> {
                match self {
                    $(Tool::$name(arguments) => block_on(Box::pin($run(*arguments))),)*
                }
            }
        }
    };
}

verbs! {
    /// Create, list, describe, alter or delete topics
    Topics(topics::TopicsArgs) => topics::run,
    /// Write lines of standard input to a topic
    #[command(alias = "console-producer")]
    Produce(produce::ProduceArgs) => produce::run,
    /// Print the records of a topic
    #[command(alias = "console-consumer")]
    Consume(consume::ConsumeArgs) => consume::run,
    /// Print the newest record of a key, or its history
    Get(get::GetArgs) => get::run,
    /// List, describe or delete consumer groups, or reset their offsets
    #[command(alias = "consumer-groups")]
    Groups(groups::GroupsArgs) => groups::run,
    /// Create, list, describe or delete queues, or retry their dead letters
    Queue(queue::QueueArgs) => queue::run,
    /// List, print, register, check or delete schemas, or import another registry
    Schemas(schemas::SchemasArgs) => schemas::run,
    /// List, describe or delete share groups, or reset their start offsets
    ShareGroups(groups::ShareGroupsArgs) => groups::run_share,
    /// Take records from a queue, and print them
    ConsoleShareConsumer(consume::ShareConsumeArgs) => consume::run_share,
    /// List groups of all kinds
    AllGroups(groups::AllGroupsArgs) => groups::run_all,
    /// Print the offsets of partitions
    GetOffsets(get_offsets::GetOffsetsArgs) => get_offsets::run,
    /// Delete the oldest records of partitions
    #[command(alias = "delete-records")]
    Records(records::RecordsArgs) => records::run,
    /// Remove all records of a key from every replica and from tiered storage
    Erase(erase::EraseArgs) => erase::run,
    /// Recover tiered topics from object storage, or stop using an object store
    Tier(tier::TierArgs) => tier::run,
    /// Print which API versions each broker supports
    #[command(alias = "broker-api-versions")]
    ApiVersions(api_versions::ApiVersionsArgs) => api_versions::run,
    /// Write records, and report throughput and latency
    ProducerPerfTest(producer_perf::ProducerPerfArgs) => producer_perf::run,
    /// Read records in a group, and report the throughput
    ConsumerPerfTest(consumer_perf::ConsumerPerfArgs) => consumer_perf::run,
    /// Take records from a queue, and report the throughput
    ShareConsumerPerfTest(consumer_perf::SharePerfArgs) => consumer_perf::run_share,
    /// Measure the time from writing a record to reading it
    E2eLatency(e2e_latency::E2eLatencyArgs) => e2e_latency::run,
    /// Write increasing numbers, and print the outcome of each as JSON
    VerifiableProducer(verifiable::producer::VerifiableProducerArgs) => verifiable::producer::run,
    /// Read a topic in a group, and print each event as JSON
    VerifiableConsumer(verifiable::consumer::VerifiableConsumerArgs) => verifiable::consumer::run,
    /// Take records from a queue, and print each event as JSON
    VerifiableShareConsumer(verifiable::share_consumer::VerifiableShareConsumerArgs) => verifiable::share_consumer::run,
    /// Check that all replicas of topics have the same records
    ReplicaVerification(replica_verification::ReplicaVerificationArgs) => replica_verification::run,
    /// Find replicas that lack acknowledged records, and repair them
    Replicas(replicas::ReplicasArgs) => replicas::run,
    /// Describe or alter settings, quotas and SCRAM credentials
    Configs(configs::ConfigsArgs) => configs::run,
    /// List, add or remove ACLs
    Acls(acls::AclsArgs) => acls::run,
    /// Create, renew, expire or describe delegation tokens
    DelegationTokens(delegation_tokens::DelegationTokensArgs) => delegation_tokens::run,
    /// Move replicas between brokers or log directories
    ReassignPartitions(reassign_partitions::ReassignArgs) => reassign_partitions::run,
    /// List brokers, or remove them from a cluster
    Broker(moves::drain::BrokerArgs) => moves::drain::run,
    /// Balance replicas, leaders and disk usage across the brokers
    Rebalance(moves::rebalance::MoveArgs) => moves::rebalance::run,
    /// Show or cancel the moves that the cluster runs, or pause its balancer
    Moves(moves::status::MovesArgs) => moves::status::run,
    /// Limit the topics with a name prefix: their replicas, partitions, settings and names
    Policies(policies::PoliciesArgs) => policies::run,
    /// Show the bytes that each policy and topic stores, and that each user has written and read
    Usage(usage::UsageArgs) => usage::run,
    /// Elect leaders of partitions
    LeaderElection(leader_election::LeaderElectionArgs) => leader_election::run,
    /// Print the sizes of replicas in each log directory
    LogDirs(log_dirs::LogDirsArgs) => log_dirs::run,
    /// List, describe or abort transactions
    Transactions(transactions::TransactionsArgs) => transactions::run,
    /// Manage subscriptions to the metrics of clients
    ClientMetrics(client_metrics::ClientMetricsArgs) => client_metrics::run,
    /// Show or change the feature levels of a cluster
    Features(features::FeaturesArgs) => features::run,
    /// Show the id and the nodes of a cluster, or unregister a node
    Cluster(cluster::ClusterArgs) => cluster::run,
    /// Show the metadata quorum, add or remove controllers, or recover it
    #[command(alias = "metadata-quorum")]
    Quorum(quorum::QuorumArgs) => quorum::run,
    /// List, describe or delete Kafka Streams groups, or reset their offsets
    StreamsGroups(groups::StreamsGroupsArgs) => groups::run_streams,
    /// Make a Kafka Streams application process its input again
    StreamsApplicationReset(streams_reset::StreamsResetArgs) => streams_reset::run,
    /// Wait until a cluster has enough brokers
    Cub(cub::CubArgs) => cub::run,
    /// Find the problems of a cluster, and suggest how to fix them
    Doctor(doctor::DoctorArgs) => doctor::run,
    /// Explain what blocks a transaction or a read_committed consumer
    Txn(txn::TxnArgs) => txn::run,
}

impl Tool {
    /// The arguments of `quorum recover`, which the binary runs: it needs the code of a node.
    pub fn recovery(&self) -> Option<(RecoverArgs, Output)> {
        if let Tool::Quorum(args) = self { args.recovery() } else { None }
    }
}
