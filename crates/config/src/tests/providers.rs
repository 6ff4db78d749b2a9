//! `config.providers`, compared with what a broker of Kafka 4.3.1 makes of the same lines.

use super::*;
use crate::broker;

const CLASSES: &str = "config.providers=file,dir,env\n\
    config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider\n\
    config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider\n\
    config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider\n";

/// Loads `lines`, in which `@` is a directory with secrets.
fn load_with_secrets(lines: &str) -> Result<(Config, Vec<String>), ConfigError> {
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(directory.path().join("s.properties"), "hours = 24\nrack=r 1").expect("written");
    std::fs::write(directory.path().join("partitions"), "77\n").expect("written");
    let lines = lines.replace('@', directory.path().to_str().expect("UTF-8"));
    let mut sources = Sources::of_file(&format!("{BASE}{LISTENERS}{CLASSES}{lines}"))?;
    let variables = [("MR_RACK", "r1"), ("OTHER", "x")];
    sources.environment =
        environment::read(variables.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())));
    Config::load(&sources)
}

#[test]
fn values_come_from_files_directories_and_variables() {
    let lines = "log.retention.hours=${file:@/s.properties:hours}\n\
                 num.partitions=${dir:@:partitions}\n\
                 broker.rack=x${env:MR_RACK}y${file:@/s.properties:rack}\n\
                 config.providers.file.param.allowed.paths=/other,@/../\n\
                 config.providers.env.param.allowlist.pattern=MR_.*\n";
    let (config, warnings) = load_with_secrets(lines).expect("right");
    assert_eq!(config.settings.value_by_name(broker::LOG_RETENTION_HOURS.name), Some("24"));
    assert_eq!(config.num_partitions, 77);
    assert_eq!(config.rack.as_deref(), Some("xr1yr 1"));
    assert!(warnings.is_empty(), "{warnings:?}");
}

#[test]
fn a_value_that_no_provider_has_ends_the_start() {
    let cases = [
        ("broker.rack=${file:@/s.properties:password}", "s.properties has no property password"),
        ("broker.rack=${file:@/missing:x}", "No such file"),
        ("broker.rack=${dir:@:../x}", "../x is not the name of a file"),
        ("broker.rack=${env:MISSING}", "${env:MISSING}: the variable is not set"),
        ("broker.rack=${env:a:OTHER}", "a variable has no path"),
        (
            "broker.rack=${file:/allowed/../etc/passwd:x}\n\
             config.providers.file.param.allowed.paths=/allowed",
            "allowed.paths exclude the path",
        ),
        (
            "broker.rack=${env:OTHER}\nconfig.providers.env.param.allowlist.pattern=MR_.*|O",
            "allowlist.pattern excludes the variable",
        ),
        ("config.providers.file.param.allowed.paths=x", "Path x is not absolute"),
        ("config.providers.file.class=com.example.Vault", "Millrace has FileConfigProvider"),
        ("config.providers=vault", "config.providers.vault.class is not set"),
    ];
    for (lines, words) in cases {
        let why = load_with_secrets(lines).expect_err(lines).0;
        assert!(why.contains(words), "{why}");
    }
}

/// Kafka leaves a reference to an unknown provider as it is.
#[test]
fn a_reference_to_no_provider_is_warned_about() {
    let (config, warnings) = load_with_secrets("broker.rack=${vault:a:b}").expect("right");
    assert_eq!(config.rack.as_deref(), Some("${vault:a:b}"));
    let warning = "The value of broker.rack names a provider that config.providers does not have.";
    assert_eq!(warnings, [warning]);
}

/// As `kafka-configs.sh --describe --all` of stock Kafka: the type decides, not the provider.
#[test]
fn only_passwords_and_unknown_settings_are_sensitive() {
    let lines = "log.retention.hours=${file:@/s.properties:hours}\nfoo=${env:MR_RACK}\n\
                 listener.name.plaintext.max.connections=50\nsuper.users=\n\
                 allow.everyone.if.no.acl.found=false\n";
    let (config, _) = load_with_secrets(lines).expect("right");
    let described = describe::broker(&config.settings);
    let cases = [
        ("log.retention.hours", Some("24"), 3, 2),
        ("config.providers", Some("file,dir,env"), 7, 2),
        ("config.providers.env.class", None, 0, 1),
        ("foo", None, 0, 1),
        ("super.users", None, 0, 1),
        ("allow.everyone.if.no.acl.found", None, 0, 1),
        ("listener.name.plaintext.max.connections", Some("50"), 3, 2),
        ("ssl.key.password", None, 9, 0),
    ];
    for (name, value, kind, synonyms) in cases {
        let entry = described.iter().find(|entry| entry.name == name).expect(name);
        assert_eq!(entry.value.as_deref(), value, "{name}");
        assert_eq!(entry.sensitive, value.is_none(), "{name}");
        assert_eq!((entry.kind, entry.synonyms.len()), (kind, synonyms), "{name}");
        assert!(entry.synonyms.iter().all(|s| s.value.is_some() != entry.sensitive), "{name}");
    }
    let (config, _) = load_with_secrets("").expect("right");
    let described = describe::broker(&config.settings);
    assert!(!described.iter().any(|entry| entry.name == "super.users"));
}

/// Strimzi writes these lines also for a cluster without TLS.
#[test]
fn the_constant_lines_of_strimzi_need_no_secured_listener() {
    let lines = "sasl.enabled.mechanisms=\nssl.endpoint.identification.algorithm=HTTPS\n";
    let (_, warnings) = load_with_secrets(lines).expect("right");
    assert!(warnings.is_empty(), "{warnings:?}");
}
