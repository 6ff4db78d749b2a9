//! Name mapping. The last column of `names.tsv` is what the classes of Kafka 4.3.1 answered.

use crate::{KerberosRules, SslRules};

#[test]
fn names_are_mapped_as_kafka_maps_them() {
    for line in include_str!("names.tsv").trim_end().split('\n') {
        let [kind, rules, name, expected] = Vec::from_iter(line.split('\t'))[..] else {
            panic!("{line}")
        };
        let mapped = match kind {
            "ssl" => SslRules::parse(rules).expect(line).apply(name),
            _ => KerberosRules::parse(rules).expect(line).apply(name, "HERE").ok(),
        };
        assert_eq!(mapped.as_deref().unwrap_or("(refused)"), expected, "{line}");
    }
}

#[test]
fn a_rule_that_cannot_be_obeyed_is_named() {
    for rule in [
        "default",
        "RULE:a/b",
        "RULE:a/b/X",
        "RULE:(/b/",
        "RULE:(?!a).*/b/",
        "RULE:a*+/b/",
        "RULE:a/$x/",
    ] {
        let error = SslRules::parse(&format!("DEFAULT,{rule}")).unwrap_err();
        assert!(error.0.starts_with("rule 2: ") && !error.0.contains('\n'), "{error}");
    }
    for rule in [
        "RULE:",
        "RULE:[x:$1]",
        "RULE:[1:$2]",
        "RULE:[1:$1](a",
        "RULE:[1:$1]s/a/b",
        "RULE:[1:$1]/X",
    ] {
        assert!(KerberosRules::parse(rule).unwrap_err().0.starts_with("rule 1: "), "{rule}");
    }
}
