//! ACLs: verdicts beside those of Kafka's StandardAuthorizer, filters, and changes.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_metadata::decide::{create_acls, delete_acls};
use millrace_metadata::{Acl, AclFilter, Acls, Image, PatternFilter, Rights, Verdict};
use millrace_model::{ErrorCode, Operation, PatternKind, Principal, ResourceKind, limits};
use millrace_testkit::cases;
use proptest::prelude::*;

use crate::common::*;

/// See `golden/RecordVerdicts.java`.
const RECORDED: &str = include_str!("golden/verdicts.txt");

/// Each set of rules, with Kafka's answers to all questions.
fn recorded() -> impl Iterator<Item = (Vec<Acl>, &'static str)> {
    RECORDED.split("\n\n").skip(1).map(|paragraph| {
        let mut lines = paragraph.lines();
        let answers = lines.next_back().unwrap();
        (lines.map(acl).collect(), answers)
    })
}

fn verdict(acls: &Arc<Acls>, question: &str, allow_if_no_acl: bool) -> Verdict {
    let [kind, name, principal, host, operation] =
        Vec::from_iter(question.split(' ')).try_into().unwrap();
    let rights = Rights::new(acls, &Principal::parse(principal).unwrap(), host.parse().unwrap());
    let operation = Operation::parse(operation).unwrap();
    let kind = ResourceKind::parse(kind).unwrap();
    match name {
        "?" => rights.verdict_by_kind(operation, kind, allow_if_no_acl),
        _ => rights.verdict(operation, kind, name),
    }
}

fn check_answers(acls: &Arc<Acls>, answers: &str) {
    assert_eq!(answers.len(), 400);
    for (question, answer) in RECORDED.lines().skip(1).zip(answers.chars()) {
        let ours = [false, true].map(|open| verdict(acls, question, open).allows(open));
        let rules = || Vec::from_iter(acls.iter().map(ToString::to_string));
        assert_eq!(ours, [answer == 'y', answer != 'n'], "{question} under {:#?}", rules());
    }
}

#[test]
fn verdicts_are_those_of_kafka() {
    assert_eq!(recorded().count(), 64);
    for (rules, answers) in recorded() {
        check_answers(&Arc::new(rules.into_iter().collect()), answers);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cases::count(16)))]

    /// In Kafka, removing one rule of a resource hid its other rules.
    #[test]
    fn cve_2024_27309_history_does_not_change_verdicts(
        target in 20..64_usize,
        steps in prop::collection::vec((0..64_usize, prop::bool::weighted(0.1)), 100),
    ) {
        check_history(target, &steps);
    }
}

/// Each step adds or removes a rule, and may load a snapshot. The history ends at a recorded set.
fn check_history(target: usize, steps: &[(usize, bool)]) {
    let (rules, answers) = recorded().nth(target).unwrap();
    let neighbours =
        rules.iter().map(|acl| Acl { host: "*".into(), operation: Operation::All, ..acl.clone() });
    let pool: Vec<_> = neighbours.chain(rules.clone()).collect();
    let mut image = cluster(&[1]);
    let mut plain = BTreeSet::new();
    for (choice, snapshot) in steps {
        let acl = pool[choice % pool.len()].clone();
        let records = if plain.remove(&acl) {
            delete_acls(&image, &[acl.into()]).records
        } else {
            plain.insert(acl.clone());
            create_acls(&image, &[acl]).records
        };
        image = after(&image, records);
        if *snapshot {
            image = Image::decode_snapshot(image.encode_snapshot()).unwrap();
        }
        assert_eq!(**image.acls(), plain.iter().cloned().collect());
    }
    let others: Vec<_> =
        plain.into_iter().filter(|acl| !rules.contains(acl)).map(Arc::new).collect();
    commit(&mut image, |image| create_acls(image, &rules)).unwrap();
    commit(&mut image, |image| delete_acls(image, &others)).unwrap();
    check_answers(image.acls(), answers);
}

#[test]
fn the_longest_prefix_is_found_among_thousands() {
    let rule = |name: &str| acl(&format!("Allow Prefixed Topic {name} User:x * Read"));
    let name = |number: u32| number.to_string().replace('1', "é").replace('2', "è");
    let prefixes: BTreeSet<_> = (100..30_000).step_by(7).map(name).collect();
    let acls = Arc::new(prefixes.iter().map(|prefix| rule(prefix)).collect());
    for topic in (0..30_000).step_by(3).map(name) {
        let mut own = (0..=topic.len()).filter_map(|end| topic.get(..end));
        let longest = own.rfind(|prefix| prefixes.contains(*prefix));
        let expected = longest.map_or(Verdict::NoAcl, |name| Verdict::Allowed(rule(name).into()));
        assert_eq!(verdict(&acls, &format!("Topic {topic} User:x ::1 Read"), false), expected);
    }
}

#[test]
fn a_verdict_names_its_rule_in_any_spelling_of_the_address() {
    let rules = [
        "Allow Literal Topic * User:* * All",
        "Deny Prefixed Topic a User:x ::1 Read",
        "Deny Literal Topic a User:x 127.0.0.2 Read",
    ];
    let acls = Arc::new(rules.into_iter().map(acl).collect());
    for (host, rule) in [
        ("127.0.0.1", "Allow User:* from * to All Topic:LITERAL:*"),
        ("0:0:0:0:0:0:0:1", "Deny User:x from ::1 to Read Topic:PREFIXED:a"),
        ("::ffff:127.0.0.2", "Deny User:x from 127.0.0.2 to Read Topic:LITERAL:a"),
    ] {
        let verdict = verdict(&acls, &format!("Topic a User:x {host} Read"), false);
        assert_eq!(verdict.rule().unwrap().to_string(), rule);
    }
}

/// Kafka 4.3.1 answers as if the rule did not exist.
#[test]
fn the_wildcard_covers_a_name_that_begins_with_a_star() {
    let rule = acl("Deny Literal Group * User:x * All");
    let acls = Arc::new(Acls::from_iter([rule.clone()]));
    assert_eq!(verdict(&acls, "Group *a User:x ::1 Read", true), Verdict::Denied(rule.into()));
}

#[test]
fn rights_are_current_until_a_rule_changes() {
    let mut image = cluster(&[1]);
    let rights = Rights::new(image.acls(), &Principal::anonymous(), [127, 0, 0, 1].into());
    image = with_topic(&image, 1, "t", vec![partition(&[1], &[1])]);
    assert!(rights.is_current(image.acls()));
    let rule = acl("Deny Literal Topic t User:* * All");
    commit(&mut image, |image| create_acls(image, &[rule])).unwrap();
    assert!(!rights.is_current(image.acls()));
}

#[test]
fn filters_select_by_each_field() {
    let rules = [
        "Allow Literal Topic * User:* * All",
        "Allow Literal Topic ab User:x * Read",
        "Deny Prefixed Topic a User:x ::1 Read",
        "Allow Prefixed Group ab User:y * Read",
    ]
    .map(acl);
    let acls: Acls = rules.iter().cloned().collect();
    let any = AclFilter::default;
    let named = |pattern| AclFilter { pattern, name: Some("ab".into()), ..any() };
    for (filter, expected) in [
        (any(), vec![0, 1, 2, 3]),
        (named(PatternFilter::Any), vec![1, 3]),
        (named(PatternFilter::Only(PatternKind::Prefixed)), vec![3]),
        (
            AclFilter { kind: Some(ResourceKind::Topic), ..named(PatternFilter::Match) },
            vec![0, 1, 2],
        ),
        (AclFilter { principal: Some("User:x".into()), ..any() }, vec![1, 2]),
        (AclFilter { host: Some("::1".into()), ..any() }, vec![2]),
        (AclFilter { operation: Some(Operation::All), ..any() }, vec![0]),
        (AclFilter { permission: Some(rules[2].permission), ..any() }, vec![2]),
    ] {
        let expected: Vec<_> = expected.into_iter().map(|at| Arc::new(rules[at].clone())).collect();
        assert_eq!(acls.select(&filter), expected, "{filter:?}");
    }
}

#[test]
fn a_bad_rule_is_refused_alone() {
    let good = acl("Allow Literal Topic t User:x * Read");
    for (bad, why) in [
        (Acl { kind: ResourceKind::Cluster, ..good.clone() }, "resource is kafka-cluster"),
        (Acl { name: String::new(), ..good.clone() }, "Invalid empty resource name"),
        (Acl { principal: "x".into(), ..good.clone() }, "Could not parse principal from `x`"),
        (Acl { host: String::new(), ..good.clone() }, "Host pattern cannot be null or empty"),
        (Acl { host: "h".repeat(5000), ..good.clone() }, "5007 bytes, and 4096 are allowed"),
    ] {
        let mut image = cluster(&[1]);
        let rules = [bad, good.clone(), good.clone()];
        let outcomes = commit(&mut image, |image| create_acls(image, &rules)).unwrap();
        assert!(outcomes[0].as_ref().unwrap_err().to_string().contains(why), "{outcomes:?}");
        assert_eq!((&outcomes[1..], image.acls().len()), (&[Ok(()), Ok(())][..], 1));
    }
    let many = create_acls(&cluster(&[1]), &vec![good; limits::MAX_SECURITY_CHANGES + 1]);
    assert_eq!(many.reply.unwrap_err().code, ErrorCode::PolicyViolation);
}

#[test]
fn an_address_range_covers_its_addresses_and_no_others() {
    for (range, inside, outside) in [
        ("10.1.2.0/23", "10.1.2.0 10.1.3.255 ::ffff:10.1.2.7", "10.1.1.255 10.1.4.0 ::10.1.2.7"),
        ("10.1.2.3/8", "10.0.0.0", "11.1.2.3"),
        ("10.1.2.3/32", "10.1.2.3", "10.1.2.2"),
        ("0.0.0.0/0", "255.255.255.255", "::1"),
        ("2001:db8::/33", "2001:db8:7fff::1", "2001:db8:8000:: 32.1.13.184"),
        ("::1/128", "0:0:0:0:0:0:0:1", "::"),
        ("::/0", "ffff::", "10.1.2.3"),
    ] {
        let allow = format!("Allow Literal Topic t User:x {range} Write");
        let deny = format!("Deny Literal Topic t User:x {range} Read");
        let rules = [allow.as_str(), &deny, "Allow Literal Topic t User:x * Read"];
        let acls = Arc::new(Acls::from_iter(rules.map(acl)));
        for (hosts, is_inside) in [(inside, true), (outside, false)] {
            for (host, name) in hosts.split(' ').flat_map(|host| [(host, "t"), (host, "?")]) {
                let allowed = ["Write", "Read"].map(|operation| {
                    let question = format!("Topic {name} User:x {host} {operation}");
                    verdict(&acls, &question, false).allows(false)
                });
                assert_eq!(allowed, [is_inside, !is_inside], "{host} in {range}");
            }
        }
    }
}
