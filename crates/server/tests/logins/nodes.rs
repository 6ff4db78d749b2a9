//! A client never passes for a node (CVE-2018-1288).

use std::time::{Duration, Instant};

use millrace_model::{
    BrokerId, CLUSTER_RESOURCE, Operation, PatternKind, Permission, ResourceKind,
};
use millrace_protocol::messages::create_acls_request::{AclCreation, CreateAclsRequest};

use super::*;

const AUTHORIZER: &str =
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n";

/// Offers a reverse connection from the address `b:1`.
const REVERSE: &[u8] = b"\xffREV\x03b:1";

async fn rule_cluster_action(admin: &mut Client, principal: &str, permission: Permission) {
    let rule = AclCreation {
        resource_type: ResourceKind::Cluster.code(),
        resource_name: CLUSTER_RESOURCE.to_owned(),
        resource_pattern_type: PatternKind::Literal.code(),
        principal: principal.to_owned(),
        host: "*".to_owned(),
        operation: Operation::ClusterAction.code(),
        permission_type: permission.code(),
        ..Default::default()
    };
    let request = CreateAclsRequest { creations: vec![rule], ..Default::default() };
    assert_eq!(admin.ask(3, &request).await.unwrap().results[0].error_code, 0);
}

#[tokio::test]
async fn cve_2018_1288_a_node_connection_needs_cluster_action_and_ends_with_it() {
    let properties = format!(
        "{PASSWORDS}{AUTHORIZER}super.users=User:bob\ninter.broker.listener.name=SECURE\n\
         sasl.mechanism.inter.broker.protocol=PLAIN"
    );
    let node = SecuredNode::start("SASL_PLAINTEXT", &properties).await;
    assert!(node.log_in(&plain("bob")).await.unwrap().passes_for_a_node().await);
    assert!(!node.log_in(&plain("alice")).await.unwrap().passes_for_a_node().await);
    assert!(!node.connect_to("CONTROLLER").await.passes_for_a_node().await);
    assert_eq!(node.broker.node().authorizer.denials(), 0, "audited once, as a failed login");

    let mut admin = node.log_in(&plain("bob")).await.unwrap();
    rule_cluster_action(&mut admin, "User:*", Permission::Allow).await;
    assert!(!node.connect().await.passes_for_a_node().await, "not before the login");
    assert!(!node.connect_to("PLAINTEXT").await.passes_for_a_node().await, "not for nodes");
    let mut reverse = node.connect_to("CONTROLLER").await;
    reverse.send(REVERSE).await;
    let mut alice = node.log_in(&plain("alice")).await.unwrap();
    assert!(alice.passes_for_a_node().await);

    rule_cluster_action(&mut admin, "User:*", Permission::Deny).await;
    let denied = Instant::now();
    alice.until_closed().await;
    assert_eq!(reverse.until_closed().await, b"");
    assert!(denied.elapsed() < Duration::from_secs(4), "sooner than keep-alives would end them");
}

#[tokio::test]
async fn the_mapped_subject_of_a_certificate_decides_and_tls_may_be_optional() {
    let common = format!(
        "{}{AUTHORIZER}super.users=User:NODE\ninter.broker.listener.name=SECURE\n\
         ssl.client.auth=required\nssl.principal.mapping.rules=RULE:^CN=(node)$/$1/U",
        stores("node")
    );
    let lenient = ",DEFAULT\nlistener.name.secure.millrace.ssl.optional=true";
    for (more, serves_others) in [("", false), (lenient, true)] {
        let node = SecuredNode::start("SSL", &format!("{common}{more}")).await;
        let connect = async |name| node.connect().await.with_tls(&stores(name)).await;
        assert!(connect("node").await.passes_for_a_node().await);
        assert!(!connect("alice").await.passes_for_a_node().await);
        assert_eq!(connect("alice").await.is_served().await, serves_others);
        if serves_others {
            assert!(node.connect().await.is_served().await);
            assert!(!node.connect().await.passes_for_a_node().await);
        }
    }
}

#[tokio::test]
async fn with_a_node_secret_only_its_holders_are_nodes() {
    let secret = "the-secret-of-all-nodes";
    let credential =
        |secret: &str| ClientCredential::Node { id: BrokerId(2), secret: secret.into() };
    let node = SecuredNode::start("PLAINTEXT", &format!("millrace.node.secret={secret}")).await;
    let connect = async |secret| {
        let mut client = node.connect_to("PLAINTEXT").await;
        client.log_in(&credential(secret)).await.map(|_| client)
    };
    assert!(connect(secret).await.unwrap().passes_for_a_node().await);
    assert!(!connect(secret).await.unwrap().is_served().await, "a node is no client");
    assert!(connect("wrong").await.err().unwrap().starts_with("58 "));
    assert_eq!(node.log_in(&credential(secret)).await.err().unwrap(), "34", "not for nodes");
    for listener in ["PLAINTEXT", "CONTROLLER"] {
        assert!(!node.connect_to(listener).await.passes_for_a_node().await);
    }
    // This first frame is exactly as long as that of a node.
    let mut client = node.connect_to("PLAINTEXT").await;
    assert_eq!(client.handshake(1, "SCRAM-SHA-512").await.0, 34);
    assert!(client.is_served().await);
}
