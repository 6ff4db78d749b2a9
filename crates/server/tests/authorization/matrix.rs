//! One walk over Kafka's matrix of APIs and rights, in every version that is served. Secondary APIs
//! without a check were CVE-2026-105926, -105931 and -105938 of Pulsar.
//!
//! Each line of `matrix.txt` is tried by a user without rights; for each of its rights, by a user
//! with every right but that one and its alternatives; and by a user with exactly its rights.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Instant;

use millrace_model::Uuid;
use millrace_server::api::{API_TABLE, Access, Api};

use super::bench::{Bench, USERS, pause, until};
use super::call::ResponseText;
use super::requests::{OPEN_ID, TOPIC, request};
use crate::topics::create;

/// Each type of resource, the name that the rules of the walk have, and the error of a denial.
const KINDS: [(&str, &str, i16); 6] = [
    ("Topic", "topic-", 29),
    ("Group", "group-", 30),
    ("Cluster", "kafka-cluster", 31),
    ("TransactionalId", "id-", 53),
    ("DelegationToken", "*", 65),
    ("User", "*", 65),
];

/// An operation and a type of resource.
type Right = (&'static str, &'static str);

struct Case {
    line: &'static str,
    api: &'static Api,
    variant: &'static str,
    versions: RangeInclusive<i16>,
    needs: Vec<(Right, Denial)>,
}

/// How an answer tells that a right is missing.
#[derive(Clone, Copy, Debug)]
enum Denial {
    Fails(i16),
    Hides(&'static str),
    Shows(&'static str),
}

#[test]
fn the_walk_has_every_api_and_every_right_of_the_matrix() {
    let cases = cases();
    for api in API_TABLE {
        let name = api.key.name();
        let mut listed = matrix(api);
        for version in api.versions.0..=api.versions.1 {
            let tries = |case: &Case| case.api.key == api.key && case.versions.contains(&version);
            assert!(cases.iter().any(tries), "matrix.txt lacks {name} {version}");
        }
        match api.access {
            Access::Open => assert!(listed.is_empty(), "{name}"),
            Access::Cluster(needed, _) => assert_eq!(listed, [(needed.name(), "Cluster")].into()),
            Access::ByResource => {}
        }
        if name == "InitProducerId" {
            // Write on any topic does instead of IdempotentWrite. Two-phase commit needs version 6.
            listed.insert(("Write", "Topic"));
            listed.retain(|right| right.0 != "TwoPhaseCommit" || api.versions.1 >= 6);
        }
        assert_eq!(rights_of(&cases, api), listed, "{name}");
    }
}

#[tokio::test]
async fn every_api_needs_exactly_the_rights_of_the_matrix() {
    let mut bench = Bench::start("").await;
    let id = prepare(&mut bench).await;
    let cases = cases();
    let mut findings = Vec::new();
    let [_, without_rights, with_rights, lacking_one @ ..] = USERS;
    for case in &cases {
        let needed: BTreeSet<Right> = case.needs.iter().map(|(right, _)| *right).collect();
        let alternatives = &rights_of(&cases, case.api) - &needed;
        let mut rules =
            Vec::from_iter(needed.iter().map(|right| rule("Allow", with_rights, *right)));
        let mut tries =
            Vec::from_iter(case.needs.first().map(|need| (without_rights, Some(need.1))));
        for (place, (right, denial)) in case.needs.iter().enumerate() {
            let user = lacking_one[place];
            rules.extend(KINDS.map(|(kind, ..)| rule("Allow", user, ("All", kind))));
            rules.extend(
                alternatives.iter().chain([right]).map(|denied| rule("Deny", user, *denied)),
            );
            tries.push((user, Some(*denial)));
        }
        tries.push((with_rights, None));
        bench.remove(None).await;
        bench.add(&rules).await;
        for (user, denial) in tries {
            findings.extend(case.try_as(&bench, user, denial, id).await);
        }
    }
    assert!(findings.is_empty(), "{}", findings.join("\n"));
}

/// Creates what the lists of the walk must show or hide. Returns the id of [`TOPIC`].
async fn prepare(bench: &mut Bench) -> Uuid {
    let admin = &mut bench.admin;
    let id = create(admin, TOPIC, 1).await;
    create(admin, "topic-b", 1).await;
    create(admin, "topic-c", 1).await;
    until(&[], request("FindCoordinator", "", 4, id), admin).await;
    until(&[], request("FindCoordinator", "transactional", 4, id), admin).await;
    until(&[], request("OffsetCommit", "", 9, id), admin).await;
    let began = Instant::now();
    while !request("ShareGroupHeartbeat", "", 1, id).by(admin).await.shows("partitions: [0]") {
        pause(began, "no assignment").await;
    }
    let init = call!(InitProducerId 4; transactional_id = OPEN_ID, transaction_timeout_ms: 600_000);
    let producer = until(&[], init, admin).await.numbers("producer_id")[0];
    let add = call!(AddPartitionsToTxn 3; v3_and_below_transactional_id = OPEN_ID,
        v3_and_below_producer_id: producer, v3_and_below_topics[name = TOPIC, partitions[]]);
    until(&[], add, admin).await;
    until(&[], request("EraseKeys", "", 0, id), admin).await;
    request("CreateDelegationToken", "", 2, id)
        .by(&mut bench.login("alice").await)
        .await
        .succeeds();
    id
}

impl Case {
    fn parse(line: &'static str) -> Case {
        let (request, needs) = line.split_once(':').unwrap();
        let mut words = request.split(' ');
        let name = words.next().unwrap();
        let api = API_TABLE.iter().find(|api| api.key.name() == name).expect(line);
        let range = |word: &str| {
            let (first, last) = word.split_once('-')?;
            Some(first.parse().ok()?..=last.parse().ok()?)
        };
        let versions = words.clone().find_map(range).unwrap_or(api.versions.0..=api.versions.1);
        let variant = words.find(|word| range(word).is_none()).unwrap_or_default();
        Case {
            line,
            api,
            variant,
            versions,
            needs: needs.split_terminator(';').map(need).collect(),
        }
    }

    /// Describes the first answer that is not as expected.
    async fn try_as(
        &self,
        bench: &Bench,
        user: &str,
        denial: Option<Denial>,
        id: Uuid,
    ) -> Option<String> {
        let listener = if self.variant == "controller" { "TOOLS" } else { "USERS" };
        let mut wire = bench.login_at(listener, user).await;
        for version in self.versions.clone() {
            if self.api.key.name().starts_with("Sasl") {
                wire = bench.login(user).await;
            }
            if self.api.key.name() == "ShareAcknowledge" {
                request("ShareFetch", "", version, id).by(&mut wire).await;
            }
            let call = request(self.api.key.name(), self.variant, version, id);
            let response = call.try_by(&mut wire).await;
            let is_expected = response.as_ref().is_some_and(|response| match denial {
                Some(denial) => denial.is_in(response),
                None => self.passes(response, version),
            });
            if !is_expected {
                return Some(format!("{}, version {version}, {denial:?}: {response:?}", self.line));
            }
        }
        None
    }

    fn passes(&self, response: &ResponseText, version: i16) -> bool {
        if self.variant == "follower" {
            // Followers have a protocol of their own, so even with the right they get no records.
            // Before version 7 only partitions have an error field.
            return match version {
                ..7 => response.errors() == [29],
                _ => response.errors() == [31] && response.shows("responses: []"),
            };
        }
        let is_complete = |(_, denial): &(Right, Denial)| match denial {
            Denial::Fails(_) => true,
            _ => response.errors().is_empty() && !denial.is_in(response),
        };
        !response.is_denied() && self.needs.iter().all(is_complete)
    }
}

impl Denial {
    fn is_in(self, response: &ResponseText) -> bool {
        match self {
            Denial::Fails(code) => response.errors() == [code],
            Denial::Hides(text) => response.errors().is_empty() && !response.shows(text),
            Denial::Shows(text) => response.errors().is_empty() && response.shows(text),
        }
    }
}

fn cases() -> Vec<Case> {
    let lines = include_str!("matrix.txt").lines();
    lines.filter(|line| !line.starts_with('#')).map(Case::parse).collect()
}

fn need(text: &'static str) -> (Right, Denial) {
    let words = Vec::from_iter(text.trim().splitn(4, ' '));
    let denial = match words[2..] {
        [] => Denial::Fails(KINDS.iter().find(|row| row.0 == words[1]).unwrap().2),
        ["fails", code] => Denial::Fails(code.parse().unwrap()),
        ["hides", text] => Denial::Hides(text),
        ["shows", text] => Denial::Shows(text),
        _ => panic!("cannot read {text}"),
    };
    ((words[0], words[1]), denial)
}

fn rights_of(cases: &[Case], api: &Api) -> BTreeSet<Right> {
    let cases = cases.iter().filter(|case| case.api.key == api.key);
    cases.flat_map(|case| &case.needs).map(|(right, _)| *right).collect()
}

/// The rights that Kafka checks for an API, or that an extension API is meant to need.
fn matrix(api: &Api) -> BTreeSet<Right> {
    let key = format!("({})", api.key.code());
    let rows = include_str!("kafka-acl-matrix.tsv").lines();
    let rows = rows.chain(include_str!("extension-acl-matrix.tsv").lines());
    let rows = rows.filter_map(|row| row.split_once(&key));
    let rows: Vec<_> = rows.map(|(_, right)| right.trim().split_once('\t')).collect();
    assert!(!rows.is_empty(), "the matrix lacks {}", api.key.name());
    rows.into_iter().flatten().collect()
}

fn rule(permission: &str, user: &str, (operation, kind): Right) -> String {
    let name = KINDS.iter().find(|row| row.0 == kind).unwrap().1;
    format!("{permission} {user} {operation} {kind} {name}")
}
