//! `kafka-configs.sh`: settings of topics, brokers and groups.

use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, FindCoordinatorRequest, GroupId,
    TopicName,
};
use kafka_protocol::protocol::StrBytes;
use millrace_testkit::{Wire, wait};

use crate::Case;
use crate::bench::{Bench, MINUTE};
use crate::tool_admin::expect_json;

const TOOL: &str = "kafka-configs.sh";

pub const CASES: &[Case] = &[
    ("settings_of_a_topic_change", topic),
    ("settings_of_brokers_change", broker),
    ("settings_of_a_group_change", group),
    ("log_levels_change", loggers),
    ("configs_options_mean_the_same_in_both_tools", options),
];

/// Settings of topics that Kafka 4.3, which wrote the golden files, does not have.
const NEWER_SETTINGS: [&str; 4] = [
    "millrace.",
    "errors.deadletterqueue.group.enable",
    "max.decompressed.message.bytes",
    "remote.copy.lag.",
];

const OPTIONS: &[&str] = &[
    "--topic options",
    "--describe",
    "--describe --entity-type tables",
    "--describe --entity-type users --entity-type users",
    "--describe --topic options --broker 1",
    "--describe --entity-type users --client app",
    "--describe --entity-type topics --entity-default",
    "--describe --entity-type broker-loggers",
    "--describe --entity-type users --entity-name a --entity-name b",
    "--describe --topic options --add-config a=1",
    "--describe --topic no/name",
    "--describe --broker one",
    "--describe --broker 9",
    "--describe --broker 2 --all",
    "--describe --broker-logger 1",
    "--describe --entity-type brokers",
    "--describe --client-metrics nowhere",
    "--describe --group nowhere --all",
    "--alter --topic options",
    "--alter --topic no/name --add-config retention.ms=1",
    "--alter --entity-type topics --add-config a=1",
    "--alter --entity-type users --add-config a=1",
    "--alter --entity-type users --entity-type clients --entity-name a --add-config a=1",
    "--alter --topic options --add-config a=1 --add-config-file a",
    "--alter --topic options --add-config cleanup.policy=compact,delete",
    "--alter --topic options --add-config cleanup.policy=[compact,delete],retention.ms=-1",
    "--alter --topic options --add-config a/b=1",
    "--alter --topic options --delete-config segment.ms,flush.ms",
    "--alter --topic nowhere --add-config retention.ms=1",
    "--describe --topic options",
    "--alter --user ann --add-config speed=1",
    "--alter --user ann --delete-config speed",
    "--alter --client app --add-config SCRAM-SHA-256=[password=a]",
    "--alter --ip 192.0.2.7 --add-config producer_byte_rate=1",
    "--alter --user ann --add-config producer_byte_rate=fast",
    "--alter --user ann --add-config SCRAM-SHA-256=[password=a],producer_byte_rate=1",
    "--alter --user-defaults --add-config SCRAM-SHA-256=[password=a]",
    "--alter --user ann --add-config SCRAM-SHA-256=[iterations=1,password=a]",
    "--alter --user ann --add-config SCRAM-SHA-256=a",
    "--alter --entity-type users --entity-default --entity-type clients --entity-name unused \
     --add-config producer_byte_rate=10485760,consumer_byte_rate=1024,request_percentage=0.5",
    "--describe --user-defaults --client unused",
];

fn options(bench: &mut Bench) {
    bench.make_spread_topic("options", 1);
    bench.both_each(TOOL, OPTIONS);
    let file = bench.cluster.folder().join("options.properties");
    std::fs::write(&file, "# week\r\nsegment.jitter.ms : 77\r\n").expect("the folder is ours");
    let controllers = bench.cluster.bootstrap_of("CONTROLLER");
    let file = file.display().to_string();
    let at_controller = ["--bootstrap-controller", &controllers];
    let alter = ["--alter", "--topic", "options", "--add-config-file", &file];
    bench.run_bare(TOOL, &[&at_controller[..], &alter].concat()).expect_success();
    bench
        .both_bare(TOOL, &[&at_controller[..], &["--describe", "--all", "--broker", "2"]].concat());
    let expected = r#""name":"segment.jitter.ms","source":"DYNAMIC_TOPIC_CONFIG","value":"77""#;
    expect_json(bench, TOOL, "--describe --topic options", expected);
}

/// At the listeners of brokers and of controllers. Stock Kafka has other loggers.
fn loggers(bench: &mut Bench) {
    if !bench.cluster.system().is_millrace() {
        return;
    }
    let logger = "millrace_storage.cleaner";
    for (option, listener) in [("server", "PLAINTEXT"), ("controller", "CONTROLLER")] {
        let at = format!("--bootstrap-{option} {}", bench.cluster.bootstrap_of(listener));
        let mut run = |rest: &str| {
            let line = format!("{at} --entity-type broker-loggers --entity-name {rest}");
            bench.run_bare(TOOL, &Vec::from_iter(line.split(' '))).expect_success().output
        };
        run(&format!("2 --alter --add-config {logger}=DEBUG"));
        assert!(run("2 --describe").contains(&format!("  {logger}=DEBUG sensitive=false")));
        assert!(run("1 --describe").contains(&format!("  {logger}=INFO ")));
        run(&format!("2 --alter --delete-config {logger}"));
        assert!(run("2 --describe").contains(&format!("  {logger}=INFO ")));
    }
}

fn topic(bench: &mut Bench) {
    bench.make_topic("settings", vec![vec![1, 2, 3]], Vec::new());
    let entity = "--entity-type topics --entity-name settings";
    bench.same("configs-topic-describe", TOOL, &format!("{entity} --describe"));
    let add = "--alter --add-config max.message.bytes=800000,min.insync.replicas=1";
    bench.same("configs-topic-alter", TOOL, &format!("{entity} {add}"));
    bench.same("configs-topic-describe-altered", TOOL, &format!("{entity} --describe"));
    let delete = "--alter --delete-config min.insync.replicas";
    bench.same("configs-topic-delete", TOOL, &format!("{entity} {delete}"));
    bench.same("configs-topic-describe-deleted", TOOL, &format!("{entity} --describe"));
    let bad = "--alter --add-config max.message.bytes=many";
    bench.same("configs-topic-bad-value", TOOL, &format!("{entity} {bad}"));
    let unknown = "--alter --add-config no.such.setting=1";
    bench.same("configs-topic-unknown", TOOL, &format!("{entity} {unknown}"));
    let nowhere = "--entity-type topics --entity-name nowhere --describe";
    bench.same("configs-topic-nowhere", TOOL, nowhere);
    let all = format!("{entity} --describe --all");
    let mut printed = bench.run(TOOL, &all);
    let is_known =
        |line: &&str| !NEWER_SETTINGS.iter().any(|name| line.trim_start().starts_with(name));
    let kept: Vec<&str> = printed.output.lines().filter(is_known).collect();
    printed.output = kept.join("\n") + "\n";
    bench.same_text("configs-topic-describe-all", &format!("{TOOL} {all}"), &printed);
}

fn broker(bench: &mut Bench) {
    let all =
        bench.run(TOOL, "--entity-type brokers --entity-name 1 --describe --all").expect_success();
    for expected in ["  node.id=1 ", "  log.dirs=", "  message.max.bytes=1048588 "] {
        assert!(all.output.contains(expected), "no {expected} in\n{}", all.output);
    }
    let entity = "--entity-type brokers --entity-default";
    bench.same(
        "configs-brokers-alter",
        TOOL,
        &format!("{entity} --alter --add-config message.max.bytes=2000000"),
    );
    bench.same("configs-brokers-describe", TOOL, &format!("{entity} --describe"));
    let one = "--entity-type brokers --entity-name 2";
    bench.same(
        "configs-broker-alter",
        TOOL,
        &format!("{one} --alter --add-config message.max.bytes=3000000"),
    );
    bench.same("configs-broker-describe", TOOL, &format!("{one} --describe"));
    bench.same(
        "configs-broker-delete",
        TOOL,
        &format!("{one} --alter --delete-config message.max.bytes"),
    );
    bench.same(
        "configs-brokers-delete",
        TOOL,
        &format!("{entity} --alter --delete-config message.max.bytes"),
    );
    bench.same("configs-brokers-describe-deleted", TOOL, &format!("{entity} --describe"));
    bench.same("configs-broker-read-only", TOOL, &format!("{one} --alter --add-config node.id=7"));
}

fn group(bench: &mut Bench) {
    const NAME: &str = "settings-group";
    let entity = format!("--entity-type groups --entity-name {NAME}");
    let describe = format!("{entity} --describe");
    bench.same("configs-group-describe", TOOL, &describe);
    let mut member = Member::default();
    member.wait_told(bench, NAME, 500);
    let add = "--alter --add-config consumer.heartbeat.interval.ms=1500,\
               consumer.session.timeout.ms=9000";
    bench.same("configs-group-alter", TOOL, &format!("{entity} {add}"));
    bench.same("configs-group-describe-altered", TOOL, &describe);
    member.wait_told(bench, NAME, 1500);
    for (case, setting) in [
        ("too-short", "consumer.session.timeout.ms=5999"),
        ("too-long", "consumer.heartbeat.interval.ms=15001"),
        ("no-number", "consumer.session.timeout.ms=often"),
        ("unknown", "no.such.setting=1"),
    ] {
        let add = format!("{entity} --alter --add-config {setting}");
        bench.same(&format!("configs-group-{case}"), TOOL, &add);
    }
    let delete = format!("{entity} --alter --delete-config consumer.heartbeat.interval.ms");
    bench.same("configs-group-delete", TOOL, &delete);
    bench.same("configs-group-describe-deleted", TOOL, &describe);
    member.wait_told(bench, NAME, 500);
}

/// A member of a consumer group that wants a topic that is not there.
#[derive(Default)]
struct Member {
    epoch: i32,
}

impl Member {
    /// Beats until the coordinator tells it to beat so often. It joins anew where its session has
    /// ended while a tool ran.
    fn wait_told(&mut self, bench: &Bench, group: &str, interval_ms: i32) {
        wait::until("a member to be told its interval", MINUTE, || {
            let answer = self.beat(bench, group)?;
            self.epoch = match answer.error_code {
                0 => answer.member_epoch,
                _ => 0,
            };
            match (answer.error_code, answer.heartbeat_interval_ms) {
                (0, told) if told == interval_ms => Ok(()),
                _ => Err(format!("{answer:?}")),
            }
        });
    }

    fn beat(&self, bench: &Bench, group: &str) -> Result<ConsumerGroupHeartbeatResponse, String> {
        let text = |text: &str| StrBytes::from_string(text.to_owned());
        let find = FindCoordinatorRequest::default().with_coordinator_keys(vec![text(group)]);
        let found = bench.cluster.admin().ask(&find, 4)?;
        let port = found.coordinators.first().map_or(0, |found| found.port);
        let port = u16::try_from(port).ok().filter(|port| *port > 0);
        let port = port.ok_or_else(|| format!("{found:?}"))?;
        let joins = self.epoch == 0;
        let topics = vec![TopicName(text("nowhere"))];
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(GroupId(text(group)))
            .with_member_id(text("a-member-that-only-beats"))
            .with_member_epoch(self.epoch)
            .with_rebalance_timeout_ms(if joins { 60_000 } else { -1 })
            .with_subscribed_topic_names(joins.then_some(topics))
            .with_topic_partitions(joins.then(Vec::new));
        let answer = Wire::connect(port, MINUTE).and_then(|mut wire| wire.call(&request, 1));
        answer.map_err(|error| error.to_string())
    }
}
