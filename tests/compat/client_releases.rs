//! Stock Java clients from release 2.1 to 4.4 play the same story (`java/ClientStory.java`).

use crate::Case;
use crate::bench::Bench;

pub const CASES: &[Case] = &[
    ("java_client_2_1", |bench| check(bench, "2.1.1", "", &[])),
    ("java_client_2_8", |bench| check(bench, "2.8.2", "", &["TXN_OFFSET_COMMIT 3"])),
    ("java_client_3_9", |bench| check(bench, "3.9.1", "", &["TXN_OFFSET_COMMIT 4"])),
    ("java_client_4_4", newest),
];

/// The aborted record and its marker take offsets 1 and 2.
const STORY: &str = "\
read [0=plain]
offset 1
read [3=committed]
offset 3
members 1
delete the group in use: GroupNotEmptyException
retention 7200000
delete the group again: GroupIdNotFoundException
delete the topic: ok";

fn newest(bench: &mut Bench) {
    // The stock brokers of the kit are older than this client.
    if !bench.cluster.system().is_millrace() {
        return;
    }
    let ending = "\nunregister an unknown controller: ControllerIdNotRegisteredException\
                  \nunregister a standby controller: ok";
    let apis =
        ["API_VERSIONS 5", "TXN_OFFSET_COMMIT 6", "DELETE_GROUPS 3", "UNREGISTER_CONTROLLER 0"];
    check(bench, "4.4.0", ending, &apis);
}

/// Wants the story with this ending, and requests in these versions.
fn check(bench: &mut Bench, release: &str, ending: &str, apis: &[&str]) {
    let printed = bench.run_class("ClientRelease", &[release, &bench.bootstrap()]).expect_success();
    let (story, sent) = printed.output.split_once("\n\n").expect("an empty line ends the story");
    assert_eq!(story, format!("release-{release}\n{STORY}{ending}"));
    for api in apis {
        assert!(sent.lines().any(|line| line == *api), "no {api} in\n{sent}");
    }
}
