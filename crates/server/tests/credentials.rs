//! SCRAM users and delegation tokens are managed over the wire.

use std::time::Duration;

use bytes::Bytes;
use millrace_model::{ErrorCode, Operation, ResourceKind};
use millrace_protocol::messages::alter_user_scram_credentials_request::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion, ScramCredentialUpsertion,
};
use millrace_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResponse;
use millrace_protocol::messages::create_delegation_token_request::{
    CreatableRenewers, CreateDelegationTokenRequest,
};
use millrace_protocol::messages::create_delegation_token_response::CreateDelegationTokenResponse;
use millrace_protocol::messages::describe_delegation_token_request::{
    DescribeDelegationTokenOwner, DescribeDelegationTokenRequest,
};
use millrace_protocol::messages::describe_delegation_token_response::DescribeDelegationTokenResponse;
use millrace_protocol::messages::describe_user_scram_credentials_request::{
    DescribeUserScramCredentialsRequest, UserName,
};
use millrace_protocol::messages::describe_user_scram_credentials_response::DescribeUserScramCredentialsResponse;
use millrace_protocol::messages::expire_delegation_token_request::ExpireDelegationTokenRequest;
use millrace_protocol::messages::expire_delegation_token_response::ExpireDelegationTokenResponse;
use millrace_protocol::messages::renew_delegation_token_request::RenewDelegationTokenRequest;
use millrace_protocol::messages::renew_delegation_token_response::RenewDelegationTokenResponse;
use millrace_protocol::messages::sasl_authenticate_request::SaslAuthenticateRequest;
use millrace_protocol::messages::sasl_authenticate_response::SaslAuthenticateResponse;
use millrace_protocol::messages::sasl_handshake_request::SaslHandshakeRequest;
use millrace_protocol::messages::sasl_handshake_response::SaslHandshakeResponse;

use crate::acl_changes::{AUTHORIZER, allow, create_acls};
use crate::groups::code;
use crate::support::node::TestNode;
use crate::support::wire::Wire;

const LOGINS: &str = "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT\n\
    inter.broker.listener.name=PLAINTEXT\n\
    sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.inter.broker.protocol=PLAIN\n\
    listener.name.plaintext.plain.sasl.jaas.config=\
    org.apache.kafka.common.security.plain.PlainLoginModule required \
    username=admin password=pw user_admin=pw user_owner=pw user_renewer=pw user_other=pw;\n";

const TOKENS: &str =
    "delegation.token.secret.key=key\ndelegation.token.expiry.check.interval.ms=20\n";

const DAY_MS: i64 = 86_400_000;

fn upsertion(name: &str, mechanism: i8, iterations: i32) -> ScramCredentialUpsertion {
    ScramCredentialUpsertion {
        name: name.into(),
        mechanism,
        iterations,
        salt: "salt".into(),
        salted_password: vec![7; 32].into(),
        ..Default::default()
    }
}

async fn alter(
    wire: &mut Wire,
    deleted: &[&str],
    upsertions: Vec<ScramCredentialUpsertion>,
) -> Vec<ErrorCode> {
    let deletions =
        deleted.iter().map(|&name| ScramCredentialDeletion::new(name.into(), 1)).collect();
    let request = AlterUserScramCredentialsRequest { deletions, upsertions, ..Default::default() };
    let response: AlterUserScramCredentialsResponse = wire.ask(0, &request).await;
    response.results.iter().map(|result| code(result.error_code)).collect()
}

async fn iterations(wire: &mut Wire, names: &[&str]) -> Vec<(ErrorCode, Vec<i32>)> {
    let users = Some(names.iter().map(|&name| UserName::new(name.into())).collect());
    let request = DescribeUserScramCredentialsRequest { users, ..Default::default() };
    let response: DescribeUserScramCredentialsResponse = wire.ask(0, &request).await;
    let results = response.results.iter().map(|user| {
        (code(user.error_code), user.credential_infos.iter().map(|info| info.iterations).collect())
    });
    results.collect()
}

#[tokio::test]
async fn the_first_scram_user_brings_the_cluster_secret_and_later_ones_keep_it() {
    let node = TestNode::start("").await;
    let mut wire = node.connect().await;
    let mut images = node.broker.node().quorum.images();
    assert!(images.borrow().cluster_secret().is_none());
    let mut keys = Vec::new();
    for name in ["first", "second"] {
        assert_eq!(alter(&mut wire, &[], vec![upsertion(name, 1, 4096)]).await, [ErrorCode::None]);
        let image = images.wait_for(|image| image.scram_users().len() > keys.len()).await.unwrap();
        let restored = millrace_metadata::Image::decode_snapshot(image.encode_snapshot()).unwrap();
        keys.push(restored.cluster_secret().unwrap().clone());
    }
    assert_eq!(keys[0], keys[1]);
}

#[tokio::test]
async fn each_scram_user_gets_its_own_result() {
    let node = TestNode::start("").await;
    let mut wire = node.connect().await;
    let (upsertions, expected): (Vec<_>, Vec<_>) = [
        (upsertion("", 1, 4096), ErrorCode::UnacceptableCredential),
        (upsertion("few", 1, 4095), ErrorCode::UnacceptableCredential),
        (upsertion("good", 1, 4096), ErrorCode::None),
        (upsertion("many", 1, 16385), ErrorCode::UnacceptableCredential),
        (upsertion("twice", 2, 4096), ErrorCode::DuplicateResource),
        (upsertion("unknown", 3, 4096), ErrorCode::UnsupportedSaslMechanism),
    ]
    .into_iter()
    .unzip();
    assert_eq!(alter(&mut wire, &["twice"], upsertions).await, expected);
    alter(&mut wire, &[], vec![upsertion("good", 2, 16384)]).await;
    assert_eq!(iterations(&mut wire, &[]).await, [(ErrorCode::None, vec![4096, 16384])]);
    assert_eq!(
        alter(&mut wire, &["few", "good"], vec![]).await,
        [ErrorCode::ResourceNotFound, ErrorCode::None]
    );
    assert_eq!(
        iterations(&mut wire, &["few", "good", "twice", "twice"]).await,
        [
            (ErrorCode::ResourceNotFound, vec![]),
            (ErrorCode::None, vec![16384]),
            (ErrorCode::DuplicateResource, vec![])
        ]
    );
}

async fn log_in(node: &TestNode, user: &str) -> Wire {
    let mut wire = node.connect().await;
    let handshake = SaslHandshakeRequest { mechanism: "PLAIN".into() };
    let _: SaslHandshakeResponse = wire.ask(1, &handshake).await;
    let login = SaslAuthenticateRequest {
        auth_bytes: format!("\0{user}\0pw").into(),
        ..Default::default()
    };
    let response: SaslAuthenticateResponse = wire.ask(2, &login).await;
    assert_eq!(response.error_code, 0);
    wire
}

/// From version 3 on, asks for a token of the user `owner`.
async fn create(
    wire: &mut Wire,
    version: i16,
    renewer_type: &str,
) -> CreateDelegationTokenResponse {
    let renewer = CreatableRenewers {
        principal_type: renewer_type.into(),
        principal_name: "renewer".into(),
        ..Default::default()
    };
    let mut request = CreateDelegationTokenRequest {
        renewers: vec![renewer],
        max_lifetime_ms: -1,
        ..Default::default()
    };
    if version >= 3 {
        request.owner_principal_type = Some("User".into());
        request.owner_principal_name = Some("owner".into());
    }
    wire.ask(version, &request).await
}

async fn visible(wire: &mut Wire, version: i16, owner: Option<&str>) -> Vec<Bytes> {
    let owner = owner.map(|name| DescribeDelegationTokenOwner {
        principal_type: "User".into(),
        principal_name: name.into(),
        ..Default::default()
    });
    let request = DescribeDelegationTokenRequest {
        owners: owner.map(|owner| vec![owner]),
        ..Default::default()
    };
    let response: DescribeDelegationTokenResponse = wire.ask(version, &request).await;
    assert_eq!(response.error_code, 0);
    response.tokens.into_iter().map(|token| token.hmac).collect()
}

async fn expire(wire: &mut Wire, hmac: &Bytes, expiry_time_period_ms: i64) -> ErrorCode {
    let request = ExpireDelegationTokenRequest {
        hmac: hmac.clone(),
        expiry_time_period_ms,
        ..Default::default()
    };
    let response: ExpireDelegationTokenResponse = wire.ask(2, &request).await;
    code(response.error_code)
}

#[tokio::test]
async fn a_token_is_renewed_and_removed_after_its_expiry() {
    let node = TestNode::start(&[LOGINS, TOKENS, AUTHORIZER].concat()).await;
    let mut owner = log_in(&node, "owner").await;
    let mut renewer = log_in(&node, "renewer").await;
    for version in 1..=3 {
        let token = create(&mut owner, version, "User").await;
        let ends = [token.expiry_timestamp_ms, token.max_timestamp_ms];
        assert_eq!(ends.map(|end| end - token.issue_timestamp_ms), [DAY_MS, 7 * DAY_MS]);
        assert_eq!(visible(&mut renewer, version, Some("owner")).await, [&token.hmac[..]]);
        assert!(visible(&mut renewer, version, Some("other")).await.is_empty());
        let renewal = RenewDelegationTokenRequest {
            hmac: token.hmac.clone(),
            renew_period_ms: 3 * DAY_MS,
            ..Default::default()
        };
        let renewed: RenewDelegationTokenResponse = renewer.ask(version.min(2), &renewal).await;
        assert_eq!((renewed.expiry_timestamp_ms - token.issue_timestamp_ms) / DAY_MS, 1);
        // Periods of -1, 0 and 1 ms.
        assert_eq!(expire(&mut owner, &token.hmac, i64::from(version) - 2).await, ErrorCode::None);
        let removed = async { while !visible(&mut owner, version, None).await.is_empty() {} };
        tokio::time::timeout(Duration::from_secs(30), removed).await.unwrap();
        assert_eq!(expire(&mut owner, &token.hmac, -1).await, ErrorCode::DelegationTokenNotFound);
    }
    assert_eq!(
        code(create(&mut owner, 3, "Group").await.error_code),
        ErrorCode::InvalidPrincipalType
    );
}

#[tokio::test]
async fn the_tokens_of_another_user_need_rights() {
    let node = TestNode::start(&[LOGINS, TOKENS, AUTHORIZER].concat()).await;
    let mut admin = log_in(&node, "admin").await;
    let mut other = log_in(&node, "other").await;
    let token = create(&mut admin, 3, "User").await;
    create(&mut admin, 3, "User").await;
    assert!(visible(&mut other, 3, None).await.is_empty());
    assert_eq!(expire(&mut other, &token.hmac, -1).await, ErrorCode::DelegationTokenOwnerMismatch);
    let denied = ErrorCode::DelegationTokenAuthorizationFailed;
    for (operation, kind, name, count, creation) in [
        (Operation::Describe, ResourceKind::DelegationToken, &*token.token_id, 1, denied),
        (Operation::DescribeTokens, ResourceKind::User, "User:owner", 2, denied),
        (Operation::CreateTokens, ResourceKind::User, "User:owner", 2, ErrorCode::None),
    ] {
        create_acls(&mut admin, 3, vec![allow("other", operation, kind, name)]).await;
        assert_eq!(visible(&mut other, 3, None).await.len(), count);
        assert_eq!(code(create(&mut other, 3, "User").await.error_code), creation);
    }
}

#[tokio::test]
async fn a_token_needs_a_login_and_a_secret_key() {
    let node = TestNode::start(LOGINS).await;
    let anonymous = create(&mut node.connect_to("CONTROLLER").await, 3, "User").await;
    assert_eq!(code(anonymous.error_code), ErrorCode::DelegationTokenRequestNotAllowed);
    let keyless = create(&mut log_in(&node, "owner").await, 3, "User").await;
    assert_eq!(code(keyless.error_code), ErrorCode::DelegationTokenAuthDisabled);
}
