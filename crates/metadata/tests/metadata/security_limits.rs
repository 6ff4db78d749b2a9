//! A cluster at its limit of a kind of security entry takes no new one.

use millrace_metadata::decide::*;
use millrace_metadata::*;
use millrace_model::{ErrorCode, Principal, limits};

use crate::common::*;

/// For the last entry that fits, one too many, and the first again.
const AT_THE_LIMIT: [Result<(), ErrorCode>; 3] = [Ok(()), Err(ErrorCode::PolicyViolation), Ok(())];

/// An image with room for one more entry. `record` makes the entry of a name.
fn nearly_full(limit: usize, record: impl Fn(String) -> SecurityRecord) -> Image {
    let image = cluster(&[1]);
    let records = (1..limit).map(|number| Record::Security(record(number.to_string()))).collect();
    image.apply(&Batch { based_on: image.version(), records }, image.version().next()).unwrap()
}

fn codes(decision: Decision<Outcomes>) -> Vec<Result<(), ErrorCode>> {
    decision.reply.unwrap().into_iter().map(|outcome| outcome.map_err(|why| why.code)).collect()
}

#[test]
fn acls_have_a_limit() {
    let any = acl("Allow Literal Topic t User:u * Read");
    let rule = |name| Acl { name, ..any.clone() };
    let image = nearly_full(limits::MAX_ACLS, |name| SecurityRecord::Acl(rule(name).into()));
    let rules = ["a", "b", "1"].map(|name| rule(name.into()));
    assert_eq!(codes(create_acls(&image, &rules)), AT_THE_LIMIT);
}

#[test]
fn scram_credentials_have_a_limit() {
    let record = |name: String| SecurityRecord::ScramUser(scram_user(&name).into());
    let image = nearly_full(limits::MAX_SCRAM_CREDENTIALS, record);
    let changes = ["a", "b", "1"].map(|name| ScramChange::Set(scram_user(name)));
    assert_eq!(codes(alter_scram_users(&image, &changes)), AT_THE_LIMIT);
}

#[test]
fn quota_entities_have_a_limit() {
    let image = nearly_full(limits::MAX_QUOTA_ENTITIES, |name| SecurityRecord::Quota {
        entity: QuotaEntity([(EntityKind::User, Some(name))].into()),
        kind: QuotaKind::Produce,
        value: QuotaValue::new(1.0),
    });
    let changes = ["a", "b", "1"].map(|name| QuotaChange {
        entity: vec![("user".into(), Some(name.into()))],
        values: vec![("producer_byte_rate".into(), Some(2.0))],
    });
    assert_eq!(codes(alter_quotas(&image, &changes, false)), AT_THE_LIMIT);
}

#[test]
fn tokens_have_a_limit() {
    let record = |id: String| SecurityRecord::DelegationToken(token(&id).into());
    let image = nearly_full(limits::MAX_DELEGATION_TOKENS, record);
    let new = |id| DelegationToken { requester: Principal::user("other"), ..token(id) };
    let last = create_token(&image, &new("a"));
    assert_eq!(last.reply, Ok(()));
    let refusal = create_token(&after(&image, last.records), &new("b")).reply.unwrap_err();
    assert_eq!(refusal.code, ErrorCode::PolicyViolation);
}
