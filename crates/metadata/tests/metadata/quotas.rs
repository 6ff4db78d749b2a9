//! Client quotas: their precedence, and which changes are refused.

use millrace_metadata::QuotaKind;
use millrace_metadata::decide::{QuotaChange, alter_quotas};

use crate::common::*;

const BYTES: &str = "producer_byte_rate";
const CONNECTIONS: &str = "connection_creation_rate";

/// `entity` has words such as `user=alice`, or `user` for the default.
fn change(entity: &str, key: &str, value: Option<f64>) -> QuotaChange {
    let parts = entity.split_whitespace().map(|part| match part.split_once('=') {
        Some((kind, name)) => (kind.into(), Some(name.into())),
        None => (part.into(), None),
    });
    QuotaChange { entity: parts.collect(), values: vec![(key.into(), value)] }
}

#[test]
fn the_most_specific_quota_of_each_kind_applies() {
    let order = [
        "user=u client-id=c",
        "user=u client-id",
        "user=u",
        "user client-id=c",
        "user client-id",
        "user",
        "client-id=c",
        "client-id",
    ];
    let ranked = || order.into_iter().zip((1..).map(f64::from));
    let mut changes: Vec<_> =
        ranked().map(|(entity, rank)| change(entity, BYTES, Some(rank))).collect();
    changes[7].values.push(("request_percentage".into(), Some(0.5)));
    let mut image = cluster(&[1]);
    assert_eq!(alter_quotas(&image, &changes, true).records, []);
    commit(&mut image, |image| alter_quotas(image, &changes, false)).unwrap();
    assert_eq!(alter_quotas(&image, &changes, false).records, []);
    for (entity, rank) in ranked() {
        let applying = image.quotas().applying_to("u", "c");
        assert_eq!(applying[&QuotaKind::Produce].1.get(), rank);
        assert_eq!(applying[&QuotaKind::Request].1.get(), 0.5);
        let removal = [change(entity, BYTES, None)];
        commit(&mut image, |image| alter_quotas(image, &removal, false)).unwrap();
    }
    assert_eq!(image.quotas().entity_count(), 1);
}

#[test]
fn bad_quotas_are_refused() {
    for (entity, key, value, why) in [
        ("", BYTES, 1.0, "Invalid empty client quota entity"),
        ("group=g", BYTES, 1.0, "Unhandled client quota entity type: group"),
        ("user=", BYTES, 1.0, "Empty user not supported"),
        ("user user=u", BYTES, 1.0, "duplicate entity entry user"),
        ("user ip", BYTES, 1.0, "Invalid quota entity combination"),
        ("ip=somewhere", CONNECTIONS, 1.0, "somewhere is not a valid IP"),
        ("ip", BYTES, 1.0, "Invalid configuration key producer_byte_rate"),
        ("user", CONNECTIONS, 1.0, "Invalid configuration key connection_creation_rate"),
        ("user", BYTES, 0.0, "must be greater than 0"),
        ("user", BYTES, f64::NAN, "must be greater than 0"),
        ("user", BYTES, 1.5, "cannot be a fractional value."),
        ("user", BYTES, 1e19, "too large for a LONG."),
        ("ip=::1", CONNECTIONS, 3e9, "too large for an INT."),
    ] {
        let decision = alter_quotas(&cluster(&[1]), &[change(entity, key, Some(value))], false);
        let refusal = decision.reply.unwrap().remove(0).unwrap_err();
        assert!(refusal.to_string().contains(why) && decision.records.is_empty(), "{refusal}");
    }
}
