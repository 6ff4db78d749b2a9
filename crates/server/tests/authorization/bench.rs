//! A node with an authorizer. Its PLAINTEXT clients are super users; others log in by PLAIN.

use std::time::{Duration, Instant};

use millrace_model::{Operation, PatternKind, Permission, ResourceKind};
use millrace_protocol::messages::create_acls_request::AclCreation;
use serde_json::Value;
use tempfile::TempDir;

use super::call::{Call, ResponseText};
use crate::share_groups::worker::SHARE_ALONE;
use crate::support::node::TestNode;
use crate::support::wire::Wire;

pub const PASSWORD: &str = "a-password-of-tests";
pub const USERS: [&str; 6] = ["alice", "bob", "carol", "dave", "erin", "frank"];

pub struct Bench {
    pub node: TestNode,
    pub admin: Wire,
    audit: TempDir,
}

impl Bench {
    pub async fn start(properties: &str) -> Bench {
        let audit = TempDir::new().unwrap();
        let port = millrace_testkit::ports::free();
        let users = USERS.map(|user| format!("user_{user}=\"{PASSWORD}\"")).join(" ");
        let jaas =
            format!("org.apache.kafka.common.security.plain.PlainLoginModule required {users};");
        let node = TestNode::start(&format!(
            "controller.quorum.voters=1@127.0.0.1:{port}\n\
             listeners=PLAINTEXT://127.0.0.1:0,USERS://127.0.0.1:0,\
             CONTROLLER://127.0.0.1:{port},TOOLS://127.0.0.1:0\n\
             controller.listener.names=CONTROLLER,TOOLS\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,\
             USERS:SASL_PLAINTEXT,TOOLS:SASL_PLAINTEXT\n\
             sasl.enabled.mechanisms=PLAIN\n\
             listener.name.users.plain.sasl.jaas.config={jaas}\n\
             listener.name.tools.plain.sasl.jaas.config={jaas}\n\
             delegation.token.secret.key={PASSWORD}\n\
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
             super.users=User:CN=node,O=example; User:ANONYMOUS\n\
             millrace.audit.file={}/audit\n\
             offsets.topic.num.partitions=1\n\
             offsets.topic.replication.factor=1\n\
             transaction.state.log.num.partitions=1\n\
             transaction.state.log.replication.factor=1\n\
             transaction.state.log.min.isr=1\n\
             {SHARE_ALONE}\
             {properties}",
            audit.path().display()
        ))
        .await;
        Bench { admin: node.connect().await, node, audit }
    }

    pub async fn login(&self, user: &str) -> Wire {
        self.login_at("USERS", user).await
    }

    pub async fn login_at(&self, listener: &str, user: &str) -> Wire {
        let mut wire = self.node.connect_to(listener).await;
        authenticate(&mut wire, user, PASSWORD).await.succeeds();
        wire
    }

    /// Adds rules such as `Allow alice Read Topic t`. A name with a final `-` is a prefix.
    pub async fn add(&mut self, rules: &[impl AsRef<str>]) {
        let creations = rules.iter().map(|rule| creation(rule.as_ref())).collect();
        call!(CreateAcls 3; creations: creations).by(&mut self.admin).await.succeeds();
    }

    /// Removes the rules of a user, or all.
    pub async fn remove(&mut self, user: Option<&str>) {
        let any = 1;
        let call = call!(DeleteAcls 3; filters[
            resource_type_filter: any, resource_name_filter: None, pattern_type_filter: any,
            principal_filter: user.map(|user| format!("User:{user}")), host_filter: None,
            operation: any, permission_type: any
        ]);
        call.by(&mut self.admin).await.succeeds();
    }

    /// The audit log, once it contains `text`.
    pub async fn audit_until(&self, text: &str) -> Vec<Value> {
        let began = Instant::now();
        loop {
            let log = std::fs::read_to_string(self.audit.path().join("audit")).unwrap();
            if log.contains(text) && log.ends_with('\n') {
                return log.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
            }
            pause(began, &log).await;
        }
    }
}

pub async fn authenticate(wire: &mut Wire, user: &str, password: &str) -> ResponseText {
    call!(SaslHandshake 1; mechanism = "PLAIN").by(wire).await.succeeds();
    call!(SaslAuthenticate 2; auth_bytes: format!("\0{user}\0{password}").into()).by(wire).await
}

/// Repeats a call until its answer has exactly these errors.
pub async fn until(errors: &[i16], call: Call, wire: &mut Wire) -> ResponseText {
    let began = Instant::now();
    loop {
        let response = call.by(wire).await;
        if response.errors() == errors {
            return response;
        }
        pause(began, &response.0).await;
    }
}

/// The pause between two looks at a state; fails if the wait has lasted too long.
pub async fn pause(began: Instant, state: &str) {
    assert!(began.elapsed() < Duration::from_secs(20), "still {state}");
    tokio::time::sleep(Duration::from_millis(10)).await;
}

pub fn creation(rule: &str) -> AclCreation {
    let words: [&str; 5] = Vec::from_iter(rule.split(' ')).try_into().unwrap();
    let [permission, user, operation, kind, name] = words;
    let pattern = if name.ends_with('-') { PatternKind::Prefixed } else { PatternKind::Literal };
    AclCreation {
        resource_type: ResourceKind::parse(kind).unwrap().code(),
        resource_name: name.to_owned(),
        resource_pattern_type: pattern.code(),
        principal: format!("User:{user}"),
        host: "*".to_owned(),
        operation: Operation::parse(operation).unwrap().code(),
        permission_type: Permission::parse(permission).unwrap().code(),
        ..Default::default()
    }
}
