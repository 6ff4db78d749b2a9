//! SCRAM users and delegation tokens.

use std::time::Duration;

use millrace_metadata::decide::*;
use millrace_metadata::*;
use millrace_model::{ErrorCode, Principal, Timestamp, limits};

use crate::common::*;

#[test]
fn a_formatted_user_is_replaced_and_deleted_for_good() {
    let form = |image: &Image| bootstrap(image, "test", &[], &[], &[scram_user("admin")]);
    let mut image = Image::default();
    commit(&mut image, form).unwrap();
    assert_eq!(image.scram_user("admin", ScramMechanism::Sha512), Some(&scram_user("admin")));
    let stronger = ScramUser { iterations: 8192, ..scram_user("admin") };
    let delete = |mechanism| ScramChange::Delete("admin".into(), mechanism);
    let changes = [ScramChange::Set(stronger.clone()), delete(ScramMechanism::Sha256)];
    let outcomes = commit(&mut image, |image| alter_scram_users(image, &changes)).unwrap();
    assert_eq!(outcomes[1].as_ref().unwrap_err().code, ErrorCode::ResourceNotFound);
    assert_eq!(Vec::from_iter(image.scram_users()), [&stronger]);
    let changes = [delete(ScramMechanism::Sha512)];
    commit(&mut image, |image| alter_scram_users(image, &changes)).unwrap();
    commit(&mut image, form).unwrap();
    assert!(!image.has_scram_users());
}

#[test]
fn a_token_is_renewed_within_its_lifetime() {
    let mut image = cluster(&[1]);
    commit(&mut image, |image| create_token(image, &token("t"))).unwrap();
    for (now, caller, period_ms, expected) in [
        (15, "stranger", None, Err(ErrorCode::DelegationTokenOwnerMismatch)),
        (15, "requester", Some(30), Err(ErrorCode::DelegationTokenOwnerMismatch)),
        (20, "renewer", Some(30), Ok(50)),
        (50, "owner", Some(u64::MAX), Ok(100)),
        (101, "owner", Some(30), Err(ErrorCode::DelegationTokenExpired)),
        (102, "owner", None, Ok(102)),
        (103, "owner", None, Err(ErrorCode::DelegationTokenNotFound)),
    ] {
        let caller = Principal::user(caller);
        let period = period_ms.map(Duration::from_millis);
        let reply = commit(&mut image, |image| {
            set_token_expiry(image, "t", &caller, period, Timestamp(now))
        });
        assert_eq!(reply.map(Timestamp::get).map_err(|why| why.code), expected, "at {now}");
    }
}

#[test]
fn a_requester_at_its_limit_gets_room_when_its_tokens_expire() {
    let mut image = cluster(&[1]);
    let lasting = DelegationToken { expires_at: Timestamp(21), ..token("lasting") };
    commit(&mut image, |image| create_token(image, &lasting)).unwrap();
    let record = |id: usize| {
        Record::Security(SecurityRecord::DelegationToken(token(&id.to_string()).into()))
    };
    image = after(&image, (1..limits::MAX_TOKENS_PER_REQUESTER).map(record).collect());
    let refusal = create_token(&image, &token("new")).reply.unwrap_err();
    assert_eq!(refusal.code, ErrorCode::PolicyViolation);
    let other = DelegationToken { requester: Principal::user("other"), ..token("new") };
    assert_eq!(create_token(&image, &other).reply, Ok(()));
    commit(&mut image, |image| remove_expired_tokens(image, Timestamp(21)));
    assert_eq!(Vec::from_iter(image.delegation_tokens()), [&lasting]);
    assert_eq!(create_token(&image, &token("new")).reply, Ok(()));
}
