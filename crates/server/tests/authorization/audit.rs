//! The lines of the audit log.

use serde_json::{Value, json};

use super::bench::{Bench, PASSWORD, authenticate, until};
use super::requests::{TOPIC, request};
use crate::topics::create;

#[tokio::test]
async fn denials_and_failed_logins_name_client_resource_and_rule() {
    let mut bench = Bench::start("connection.failed.authentication.delay.ms=0").await;
    let id = create(&mut bench.admin, TOPIC, 1).await;
    bench.add(&["Deny alice Write Topic topic-"]).await;
    let alice = &mut bench.login("alice").await;
    request("Metadata", "all", 12, id).by(alice).await.succeeds();
    request("Produce", "", 13, id).by(alice).await.fails(29);
    request("CreateAcls", "", 3, id).by(alice).await.fails(31);
    authenticate(&mut bench.node.connect_to("USERS").await, "bob", "mistyped").await.fails(58);

    let mut lines = bench.audit_until("login failed").await;
    lines.retain(|line| line["verdict"] != "changed");
    let [produce, forwarded, login] = &lines[..] else { panic!("{lines:?}") };
    let rule = bench.node.broker.node().image().acls().iter().next().unwrap().to_string();
    let expected = json!({
        "time": produce["time"], "verdict": "denied", "count": 1, "principal": "User:alice",
        "address": "127.0.0.1", "listener": "USERS", "client_id": "wire", "api": "Produce",
        "operation": "Write", "resource_type": "Topic", "resource": TOPIC, "rule": rule,
    });
    assert_eq!(*produce, expected);
    let expected = json!({
        "time": forwarded["time"], "verdict": "denied", "count": 1, "principal": "User:alice",
        "address": "127.0.0.1", "listener": "USERS", "client_id": "wire", "api": "CreateAcls",
        "operation": "Alter", "resource_type": "Cluster", "resource": "kafka-cluster",
        "rule": "the resource has no ACL, and allow.everyone.if.no.acl.found=false",
    });
    assert_eq!(*forwarded, expected);
    assert!(login["listener"] == "USERS" && login["mechanism"] == "PLAIN", "{login}");
    assert!(!login.to_string().contains("mistyped"));
    assert_eq!(bench.node.broker.node().authorizer.denials(), 2);
}

#[tokio::test]
async fn each_administrative_change_has_one_line_without_secrets() {
    let mut bench = Bench::start("").await;
    let rules = ["Cluster kafka-cluster", "Topic *", "Group *"]
        .map(|resource| format!("Allow alice All {resource}"));
    bench.add(&rules).await;
    let alice = &mut bench.login("alice").await;
    let id = create(alice, TOPIC, 1).await;
    for (api, version) in [("FindCoordinator", 4), ("OffsetCommit", 9), ("Produce", 9)] {
        until(&[], request(api, "", version, id), alice).await;
    }
    // This request only validates.
    request("CreateTopics", "", 7, id).by(alice).await.succeeds();
    let settings = call!(IncrementalAlterConfigs 1; resources[resource_type: 4, resource_name = "1",
        configs[name = "log.retention.ms", value = "1000000"],
        configs[name = "listener.name.users.ssl.key.password", value = PASSWORD]]);
    settings.by(alice).await.succeeds();
    let changes = [
        ("CreatePartitions", "", 3),
        ("AlterConfigs", "", 2),
        ("DeleteRecords", "", 2),
        ("AlterPartitionReassignments", "", 1),
        ("UpdateFeatures", "", 2),
        ("OffsetDelete", "", 0),
        ("DeleteGroups", "", 2),
        ("CreateAcls", "", 3),
        ("DeleteAcls", "", 3),
        ("AlterClientQuotas", "", 1),
        ("AlterUserScramCredentials", "", 0),
        ("CreateDelegationToken", "", 2),
        ("DeleteTopics", TOPIC, 6),
    ];
    for (api, variant, version) in changes {
        request("OffsetCommit", "", 9, id).by(alice).await.succeeds();
        request(api, variant, version, id).by(alice).await.succeeds();
    }

    let mut lines = bench.audit_until("DeleteTopics").await;
    assert!(!Value::from(lines.clone()).to_string().contains("-of-tests"), "{lines:?}");
    lines.retain(|line| line["principal"] == "User:alice");
    let texts = |field| Vec::from_iter(lines.iter().map(|line| line[field].as_str().unwrap()));
    let apis =
        ["CreateTopics", "IncrementalAlterConfigs"].into_iter().chain(changes.map(|(api, ..)| api));
    assert_eq!(texts("api"), Vec::from_iter(apis));
    assert!(texts("verdict").iter().all(|verdict| *verdict == "changed"));
    assert!(texts("rule").first().unwrap().contains("User:alice"), "{lines:?}");
    assert_eq!(
        texts("change")[1],
        "changed the settings of broker 1: set log.retention.ms=1000000, \
         set listener.name.users.ssl.key.password=[hidden]"
    );
}
