//! Starts in containers: which node starts, and which start ends with which words.

use super::*;

/// What a start without a file comes to, with these variables and this mounted file.
fn start(
    variables: &[(&str, &str)],
    mounted: Option<&str>,
) -> Result<(Config, Vec<String>), ConfigError> {
    let file = mounted.map(|text| ("bitnami/kafka/config/server.properties", text));
    images::start(variables, file.as_slice())
}

fn ended(variables: &[(&str, &str)], mounted: Option<&str>) -> String {
    start(variables, mounted).expect_err("the start has to end").0
}

/// The example of Bitnami's image, for a node of three.
const OF_THREE: &[(&str, &str)] = &[
    ("KAFKA_ENABLE_KRAFT", "yes"),
    ("ALLOW_PLAINTEXT_LISTENER", "yes"),
    ("KAFKA_KRAFT_CLUSTER_ID", "abcdefghijklmnopqrstuv"),
    ("KAFKA_CFG_NODE_ID", "2"),
    ("KAFKA_CFG_PROCESS_ROLES", "controller,broker"),
    ("KAFKA_CFG_CONTROLLER_QUORUM_VOTERS", "1@kafka-1:9093,2@kafka-2:9093,3@kafka-3:9093"),
    ("KAFKA_CFG_LISTENERS", "PLAINTEXT://:9092,CONTROLLER://:9093"),
    ("KAFKA_CFG_CONTROLLER_LISTENER_NAMES", "CONTROLLER"),
    ("KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP", "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT"),
];

#[test]
fn a_node_in_bitnamis_style_joins_its_cluster() {
    let (config, warnings) = start(OF_THREE, None).expect("it starts");
    assert_eq!(config.node_id, BrokerId(2));
    assert_eq!(config.quorum_voters.len(), 3);
    assert_eq!(config.cluster_id.as_deref(), Some("abcdefghijklmnopqrstuv"));
    assert!(warnings.is_empty(), "{warnings:?}");
}

#[test]
fn a_mounted_file_is_obeyed_and_the_environment_goes_before_it() {
    let mounted = format!("{BASE}{LISTENERS}log.dirs=/mine\nnum.partitions=3\nbroker.rack=a\n");
    let variables = [("MILLRACE_DEFAULT_LOG_DIRS", "/data"), ("KAFKA_BROKER_RACK", "b")];
    let (config, _) = start(&variables, Some(&mounted)).expect("it starts");
    assert_eq!((config.num_partitions, config.rack.as_deref()), (3, Some("b")));
    assert_eq!(config.log_dirs, [PathBuf::from("/mine")]);
}

#[test]
fn the_default_node_starts_where_nothing_describes_another() {
    let image = ("MILLRACE_DEFAULT_LOG_DIRS", "/data");
    for mounted in [None, Some("\n# empty\n")] {
        let (config, warnings) = start(&[image], mounted).expect("it starts");
        assert_eq!(config.node_id, BrokerId(1));
        assert_eq!(config.log_dirs, [PathBuf::from("/data")]);
        assert_eq!(config.cluster_id, None);
        assert!(config.first_start.cluster_id.is_some());
        assert!(warnings.is_empty(), "{warnings:?}");
    }
    let advertised = ("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://kafka:9092");
    let (config, _) = start(&[image, advertised], None).expect("it starts");
    assert_eq!(config.advertised_listeners[0].host, "kafka");
    let (config, warnings) = start(&[image, ("KAFKA_NODE_ID", "5")], None).expect("it starts");
    assert_eq!(config.node_id, BrokerId(5));
    assert!(warnings[0].starts_with("This node is a cluster of its own"), "{warnings:?}");
}

#[test]
fn one_of_several_brokers_that_asks_for_zookeeper_ends() {
    for name in ["KAFKA_ZOOKEEPER_CONNECT", "KAFKA_CFG_ZOOKEEPER_CONNECT"] {
        let why = ended(&[(name, "zookeeper:2181"), ("KAFKA_BROKER_ID", "2")], None);
        assert!(why.contains(&format!(": {name}. Millrace keeps")), "{why}");
    }
    let old_file = "broker.id=2\nzookeeper.connect=zookeeper:2181\nlisteners=PLAINTEXT://:9092\n";
    assert!(ended(&[], Some(old_file)).contains(": zookeeper.connect. Millrace keeps"));
    // With process.roles, Kafka 3 and 4 ignore zookeeper.connect as well.
    let both = [OF_THREE, &[("KAFKA_ZOOKEEPER_CONNECT", "zookeeper:2181")]].concat();
    let (_, warnings) = start(&both, None).expect("it starts");
    assert_eq!(warnings, ["The setting KAFKA_ZOOKEEPER_CONNECT is unknown and ignored."]);
}

#[test]
fn of_two_styles_for_one_setting_that_of_the_roles_holds() {
    let plain = ("KAFKA_NUM_PARTITIONS", "2");
    let bitnami = ("KAFKA_CFG_NUM_PARTITIONS", "3");
    for (roles, holding, overruled) in
        [("KAFKA_PROCESS_ROLES", plain, bitnami), ("KAFKA_CFG_PROCESS_ROLES", bitnami, plain)]
    {
        let others = OF_THREE.iter().copied().filter(|(name, _)| !name.ends_with("PROCESS_ROLES"));
        let variables =
            Vec::from_iter(others.chain([(roles, "controller,broker"), plain, bitnami]));
        let (config, warnings) = start(&variables, None).unwrap();
        let partitions: i32 = config.settings.get(crate::broker::NUM_PARTITIONS);
        assert_eq!(partitions.to_string(), holding.1);
        let warning = format!("The setting {} has no effect: {} is set.", overruled.0, holding.0);
        assert!(warnings.contains(&warning), "{warnings:?}");
    }
    let both = [OF_THREE, &[("KAFKA_PROCESS_ROLES", "controller,broker"), plain, bitnami]].concat();
    assert!(ended(&both, None).contains("KAFKA_NUM_PARTITIONS unlike KAFKA_CFG_NUM_PARTITIONS"));
}

#[test]
fn a_start_ends_with_all_the_settings_that_it_cannot_obey() {
    let mounted = format!(
        "{BASE}listeners=SSL://:9092,CONTROLLER://:9093\nssl.client.auth=required\n\
         listener.security.protocol.map=SSL:SSL,CONTROLLER:PLAINTEXT\n\
         principal.builder.class=com.example.Builder\n"
    );
    let variables = [
        ("KAFKA_MILLRACE_HTTP_TOKN", "secret"),
        ("KAFKA_CLIENT_PASSWORDS", ""),
        ("CLUSTER_ID", "a"),
        ("KAFKA_KRAFT_CLUSTER_ID", "b"),
    ];
    let why = ended(&variables, Some(&mounted));
    let settings = "CLUSTER_ID unlike KAFKA_KRAFT_CLUSTER_ID, KAFKA_MILLRACE_HTTP_TOKN (did you \
                    mean KAFKA_MILLRACE_HTTP_TOKEN?), principal.builder.class. Give each";
    assert!(why.contains(settings), "{why}");
    assert!(!why.contains('\n'), "{why}");
}

#[test]
fn a_misspelt_encryption_setting_ends_the_start() {
    let mounted = format!("{BASE}{LISTENERS}millrace.encryption.keyfile=/keys\n");
    let why = ended(&[], Some(&mounted));
    assert!(why.contains("millrace.encryption.keyfile"), "{why}");
}
