//! While a job runs, or after it, users grow, back up and delete topics, take a move over, and change a replication factor.

use std::time::Duration;

use millrace_testkit::{Cluster, Options, wait};

use crate::cluster_balances_itself::{wait_for_job, write_mebibytes};

const MINUTE: Duration = Duration::from_secs(60);

fn succeed(cluster: &Cluster, line: &str) -> String {
    cluster.tool_output(line).unwrap_or_else(|said| panic!("{line}: {said}"))
}

fn replica_counts(cluster: &Cluster, topic: &str, partitions: usize) -> Vec<usize> {
    wait::until("the partitions", MINUTE, || {
        let found = cluster.admin().partitions(topic).map_err(|error| error.to_string())?;
        let counts = Vec::from_iter(found.iter().map(|partition| partition.replicas.len()));
        if counts.len() == partitions { Ok(counts) } else { Err(format!("{counts:?}")) }
    })
}

/// The balancer replaces broker 3 so slowly that the moves of `slow` and `doomed` do not end.
fn cluster_with_a_slow_job() -> Cluster {
    let options = Options::three()
        .controllers(1)
        .nodes(4)
        .with("millrace.balancer.lost.broker.wait.ms", "1000")
        .with("millrace.move.bytes.per.second", "1");
    let mut cluster = Cluster::start(&options);
    for topic in ["slow", "doomed"] {
        let create = format!("topics --create --topic {topic} --replica-assignment 1:2:3");
        succeed(&cluster, &create);
        cluster.wait_in_sync(topic, MINUTE);
        write_mebibytes(&cluster, topic, 8);
    }
    cluster.stop(3);
    for topic in ["slow", "doomed"] {
        cluster.wait_partitions(topic, "the move", MINUTE, |all| all[0].replicas.len() == 4);
    }
    cluster
}

#[test]
fn new_partitions_get_the_factor_of_the_topic_and_deleted_ones_do_not_count_as_moved() {
    let cluster = cluster_with_a_slow_job();
    succeed(&cluster, "topics alter slow --partitions 2");
    assert_eq!(replica_counts(&cluster, "slow", 2), [4, 3]);

    succeed(&cluster, "topics --delete --topic doomed");
    let advice = cluster.tool_output("doctor").expect_err("a broker is down");
    assert!(advice.contains("raise millrace.move.bytes.per.second"), "{advice}");
    assert!(!advice.contains("--additional"), "{advice}");
    let quicker = "millrace.move.bytes.per.second=100000000";
    succeed(&cluster, &format!("configs --alter --broker-defaults --add-config {quicker}"));
    assert_eq!(wait_for_job(&cluster, "replacement", "complete")["moved"], 1);
}

#[test]
fn a_backup_during_a_move_keeps_the_factor_of_the_topic() {
    let cluster = cluster_with_a_slow_job();
    let saved = cluster.folder().join("saved").display().to_string();
    succeed(&cluster, &format!("backup {saved} --topic slow"));
    succeed(&cluster, &format!("restore {saved} --topic slow --rename slow=copy --skip groups"));
    assert_eq!(replica_counts(&cluster, "copy", 1), [3]);
    assert_eq!(replica_counts(&cluster, "slow", 1), [4], "the move has lasted");
}

#[test]
fn a_move_that_an_operator_takes_over_loses_the_throttle_of_the_job() {
    let cluster = cluster_with_a_slow_job();
    let plan = cluster.folder().join("plan.json");
    std::fs::write(&plan, r#"{"partitions":[{"topic":"slow","partition":0,"replicas":[1,2,4]}]}"#)
        .unwrap();
    let file = format!("--reassignment-json-file {}", plan.display());
    succeed(&cluster, &format!("reassign-partitions {file} --execute --additional"));
    cluster.wait_partitions("slow", "the end", MINUTE, |all| all[0].replicas == [1, 2, 4]);
    assert_eq!(replica_counts(&cluster, "doomed", 1), [4], "the job's move is still throttled");
}

#[test]
fn the_rollback_plan_outlasts_a_changed_factor_and_a_refused_rebalance() {
    let options = Options::three()
        .controllers(1)
        .with("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .with("allow.everyone.if.no.acl.found", "true");
    let cluster = Cluster::start(&options);
    let path = cluster.folder().join("rollback.json");
    let rebalance = format!("rebalance --yes --state-file {}", path.display());
    let create_skewed = |topic: &str| {
        let create = format!("topics --create --topic {topic} --replica-assignment 1:2,1:2,1:2");
        succeed(&cluster, &create);
        cluster.wait_in_sync(topic, MINUTE);
    };
    create_skewed("first");
    succeed(&cluster, &rebalance);
    let saved = std::fs::read_to_string(&path).unwrap();

    succeed(&cluster, "topics alter first --replication-factor 3");
    let said = cluster.tool_output(&format!("{rebalance} --undo")).expect_err("it skips all");
    assert!(said.contains("had a replication factor of 2"), "{said}");

    create_skewed("second");
    succeed(&cluster, "acls --add --cluster --allow-principal User:* --operation All");
    succeed(&cluster, "acls --add --cluster --deny-principal User:ANONYMOUS --operation Alter");
    wait::until("the refusal", MINUTE, || match cluster.tool_output("moves resume") {
        Ok(said) => Err(said),
        Err(_) => Ok(()),
    });
    let said = cluster.tool_output(&rebalance).expect_err("the user may only describe");
    assert!(said.contains("CLUSTER_AUTHORIZATION_FAILED"), "{said}");
    assert_eq!(std::fs::read_to_string(&path).unwrap(), saved);
}
