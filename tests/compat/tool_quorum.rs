//! `kafka-metadata-quorum.sh` replaces the only controller of a static cluster whose nodes log in at
//! each other. Our command then brings the first controller back.

use millrace_testkit::admin::{Admin, NewTopic};
use millrace_testkit::{Cluster, Options, wait};

use crate::Case;
use crate::bench::{Bench, MINUTE, finish};
use crate::tools::{Printed, own_command};

pub const CASES: &[Case] = &[("controllers_are_added_and_removed", replace_controller)];

const TOOL: &str = "kafka-metadata-quorum.sh";

fn replace_controller(bench: &mut Bench) {
    if !bench.cluster.system().is_millrace() {
        return;
    }
    let mut cluster = start();
    let broker = format!("--bootstrap-server 127.0.0.1:{}", cluster.node(3).client_port());
    let file = cluster.node(2).properties_file();
    let add = format!("{broker} --command-config {} add-controller", file.display());
    bench.both_bare(TOOL, &words(&format!("{add} --dry-run")));
    expect_refusal(&bench.run_bare(TOOL, &words(&add)), "UnsupportedVersionException");
    let upgrade = format!("{broker} upgrade --feature kraft.version=1");
    bench.run_bare("kafka-features.sh", &words(&upgrade)).expect_success();
    bench.run_bare(TOOL, &words(&add)).expect_success();
    expect_refusal(&bench.run_bare(TOOL, &words(&add)), "DuplicateVoterException");

    let table = bench.run_bare(TOOL, &words(&format!("{broker} describe --replication"))).output;
    let row = table.lines().find(|row| row.starts_with('1')).expect("node 1 is listed");
    let directory = row.split_whitespace().nth(1).expect("it has a directory id");
    let remove = format!("{broker} remove-controller -i 1 --controller-directory-id={directory}");
    bench.run_bare(TOOL, &words(&remove)).expect_success();
    expect_refusal(&bench.run_bare(TOOL, &words(&remove)), "VoterNotFoundException");

    // The properties of both other nodes name only node 1.
    (1..=3).for_each(|id| cluster.kill(id));
    (2..=3).for_each(|id| cluster.restart(id));
    let admin = Admin::new(vec![cluster.node(3).client_port()]);
    let topic =
        NewTopic { name: "t", partitions: 1, replication: 2, assignment: vec![], configs: vec![] };
    wait::until("a forwarded request", MINUTE, || admin.create_topic(&topic));

    cluster.restart(1);
    let own = |verb| Printed::by(own_command(TOOL, &words(&format!("{broker} {verb}"))));
    own("add-controller --controller-id 1").expect_success();
    let removed = own("remove-controller --controller-id 2 --unregister").expect_success().output;
    assert!(removed.ends_with("Unregistered KRaft controller 2\n"), "{removed}");
    let quorum = wait::until("the quorum", MINUTE, || admin.quorum());
    assert_eq!((quorum.leader, quorum.voters.len(), quorum.observers.len()), (1, 1, 2));
}

/// Node 1 is the voter, node 2 a new controller, and node 3 only a broker.
fn start() -> Cluster {
    let login = "org.apache.kafka.common.security.plain.PlainLoginModule required \
                 username=node password=secret user_node=secret;";
    let options = Options::three()
        .controllers(2)
        .with("offsets.topic.num.partitions", "1")
        .listener("CONTROLLER", "SASL_PLAINTEXT")
        .with("sasl.enabled.mechanisms", "PLAIN")
        .with("sasl.mechanism.controller.protocol", "PLAIN")
        .with("listener.name.controller.plain.sasl.jaas.config", login);
    let mut cluster = Cluster::around_data(&options, "JEXY6aqzQY-32P5TStzaFg");
    let first = format!("127.0.0.1:{}", cluster.node(1).controller_port());
    for id in 1..=3 {
        cluster.node_mut(id).change_properties(|properties| {
            if id == 2 {
                properties.remove("controller.quorum.voters");
                properties.set("controller.quorum.bootstrap.servers", &first);
            } else {
                properties.set("controller.quorum.voters", format!("1@{first}"));
            }
        });
        let mut format = cluster.node(id).format_command(cluster.cluster_id());
        format.args((id == 2).then_some("--no-initial-controllers"));
        finish(format, MINUTE);
        cluster.restart(id);
    }
    cluster
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn expect_refusal(printed: &Printed, exception: &str) {
    assert!(printed.status == 1 && printed.errors.contains(exception), "{printed:?}");
}
