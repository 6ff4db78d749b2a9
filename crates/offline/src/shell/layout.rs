//! Where the records of a snapshot stand in the tree, and how they read (Kafka package `image.node`).

use millrace_command_support::java;
use millrace_metadata::{ResourceKind as ConfigKind, ScramMechanism, feature_names};
use millrace_model::{Operation, PatternKind, Permission, ResourceKind, release};
use millrace_protocol::values::Value;

use super::tree::Node;
use crate::metadata_record::MetadataRecord;

const DIRECTORIES: [&[&str]; 11] = [
    &["acls", "byId"],
    &["clientQuotas"],
    &["cluster", "brokers"],
    &["cluster", "controllers"],
    &["configs"],
    &["delegationToken"],
    &["features"],
    &["scram", "SCRAM-SHA-256"],
    &["scram", "SCRAM-SHA-512"],
    &["topics", "byId"],
    &["topics", "byName"],
];

/// Security protocols by their number.
const PROTOCOLS: [&str; 4] = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];

const UNKNOWN: &str = "UNKNOWN";

/// The directory `/image` while it is filled.
pub struct Layout {
    image: Node,
    /// Name and id.
    topics: Vec<(String, String)>,
}

impl Layout {
    pub fn new() -> Layout {
        let mut image = Node::default();
        for path in DIRECTORIES {
            image.at(path);
        }
        image.at(&["producerIds", "nextProducerId"]).set(&Value::Integer(-1));
        Layout { image, topics: Vec::new() }
    }

    pub fn add(&mut self, record: &MetadataRecord) {
        let image = &mut self.image;
        let data = &record.data;
        let text = |name| data.get(name).unquoted();
        let mut describe =
            |path: &[&str], how: fn(&Value) -> String| image.at(path).describe(how(data), data);
        match record.name {
            "RegisterBroker" => describe(&["cluster", "brokers", &text("brokerId")], broker),
            "RegisterController" => {
                describe(&["cluster", "controllers", &text("controllerId")], controller)
            }
            "Partition" => {
                describe(&["topics", "byId", &text("topicId"), &text("partitionId")], partition)
            }
            "AccessControlEntry" => describe(&["acls", "byId", &text("id")], acl),
            "DelegationToken" => describe(&["delegationToken", &text("tokenId")], token),
            "UserScramCredential" => {
                let mechanism = data.get("mechanism").integer().and_then(ScramMechanism::from_code);
                let mechanism = mechanism.map_or(UNKNOWN, ScramMechanism::name);
                describe(&["scram", mechanism, &text("name")], credential);
            }
            "FeatureLevel" if text("name") == feature_names::METADATA_VERSION => {
                describe(&["features", "metadataVersion"], metadata_version);
            }
            "FeatureLevel" => {
                let name = format!("finalized_{}", text("name"));
                image.at(&["features", &name]).set(data.get("featureLevel"));
            }
            "Topic" => {
                let topic = image.at(&["topics", "byId", &text("topicId")]);
                topic.at(&["id"]).set(data.get("topicId"));
                topic.at(&["name"]).set(data.get("name"));
                self.topics.push((text("name"), text("topicId")));
            }
            "Config" => {
                image.at(&["configs", &resource(data), &text("name")]).set(data.get("value"))
            }
            "ClientQuota" => {
                image.at(&["clientQuotas", &entity(data), &text("key")]).set(data.get("value"))
            }
            "ProducerIds" => {
                image.at(&["producerIds", "nextProducerId"]).set(data.get("nextProducerId"))
            }
            "TierHome" => image.at(&["tiers", "home"]).set(data.get("home")),
            "TierOwner" => image.at(&["tiers", "generation"]).set(data.get("generation")),
            "TopicTier" => image
                .at(&["topics", "byId", &text("topicId"), "tier", "id"])
                .set(data.get("tierId")),
            "Tier" => {
                describe(&["topics", "byId", &text("topicId"), "tier", &text("partitionId")], tier)
            }
            "TierRemoved" => {
                image.at(&["tiers", "removed", &text("prefix")]).set(data.get("prefix"))
            }
            _ => {}
        }
    }

    /// The root of the tree, for metadata as of this offset and epoch.
    pub fn finish(mut self, offset: i64, epoch: i64) -> Node {
        let topics = self.image.at(&["topics"]);
        for (name, id) in &self.topics {
            *topics.at(&["byName", name]) = topics.at(&["byId", id]).clone();
        }
        let provenance = object! {"offset": offset, "epoch": epoch};
        self.image
            .at(&["provenance"])
            .describe(format!("offset {offset}, epoch {epoch}"), &provenance);
        let mut root = Node::default();
        root.at(&["local", "version"]).set(&env!("CARGO_PKG_VERSION").into());
        *root.at(&["image"]) = self.image;
        root
    }
}

/// Replaces `<field>` with that field of `data`, and `<field*>` with the field as a list.
fn fill(template: &str, data: &Value) -> String {
    let parts =
        template.split(['<', '>']).enumerate().map(|(place, part)| match part.strip_suffix('*') {
            _ if place % 2 == 0 => part.to_owned(),
            Some(list) => java::list(data.get(list).items().iter().map(Value::unquoted)),
            None => match data.get(part) {
                Value::Bytes(bytes) => format!("{bytes:x}"),
                value => value.unquoted(),
            },
        });
    parts.collect()
}

fn metadata_version(data: &Value) -> String {
    let level = data.get("featureLevel").integer();
    format!("Optional[{}]", level.and_then(release::name_of).unwrap_or(UNKNOWN))
}

fn broker(data: &Value) -> String {
    let rack = if *data.get("rack") == Value::Null { ".empty" } else { "[<rack>]" };
    let rest = format!(
        ", rack=Optional{rack}, fenced=<fenced>, inControlledShutdown=<inControlledShutdown>, \
         isMigratingZkBroker=<isMigratingZkBroker>, directories=<logDirs*>, \
         cordonedDirectories=<cordonedLogDirs*>)"
    );
    let start =
        "BrokerRegistration(id=<brokerId>, epoch=<brokerEpoch>, incarnationId=<incarnationId>";
    fill(start, data) + &listeners_and_features(data) + &fill(&rest, data)
}

fn controller(data: &Value) -> String {
    let start = "ControllerRegistration(id=<controllerId>, incarnationId=<incarnationId>, \
                 zkMigrationReady=<zkMigrationReady>";
    fill(start, data) + &listeners_and_features(data) + ")"
}

fn listeners_and_features(data: &Value) -> String {
    let sorted = |field, describe: fn(&Value) -> String| {
        let mut items = Vec::from_iter(data.get(field).items().iter().map(describe));
        items.sort();
        items.join(", ")
    };
    let listeners = sorted("endPoints", listener);
    let features = sorted("features", feature);
    format!(", listeners=[{listeners}], supportedFeatures={{{features}}}")
}

fn listener(data: &Value) -> String {
    let protocol = data.get("securityProtocol").integer().and_then(|id: usize| PROTOCOLS.get(id));
    let template = format!(
        "Endpoint(listenerName='<name>', securityProtocol={}, host='<host>', port=<port>)",
        protocol.unwrap_or(&UNKNOWN)
    );
    fill(&template, data)
}

fn feature(data: &Value) -> String {
    let min = data.get("minSupportedVersion");
    let max = data.get("maxSupportedVersion");
    let name = data.get("name").unquoted();
    if min == max { format!("{name}: {min}") } else { format!("{name}: {min}-{max}") }
}

fn tier(data: &Value) -> String {
    let names = ["manifest", "start", "end", "endEpoch", "bytes", "expiresFrom"];
    let fields = names.map(|name| format!("{name}={}", data.get(name).unquoted()));
    format!("Tier({})", fields.join(", "))
}

fn partition(data: &Value) -> String {
    let is_recovering = *data.get("leaderRecoveryState") == Value::Integer(1);
    let template = format!(
        "PartitionRegistration(replicas=<replicas*>, directories=<directories*>, isr=<isr*>, \
         removingReplicas=<removingReplicas*>, addingReplicas=<addingReplicas*>, \
         elr=<eligibleLeaderReplicas*>, lastKnownElr=<lastKnownElr*>, leader=<leader>, \
         leaderRecoveryState={}, leaderEpoch=<leaderEpoch>, partitionEpoch=<partitionEpoch>)",
        if is_recovering { "RECOVERING" } else { "RECOVERED" }
    );
    fill(&template, data)
}

fn acl(data: &Value) -> String {
    let code = |name| data.get(name).integer().unwrap_or_default();
    let template = format!(
        "StandardAcl[resourceType={}, resourceName=<resourceName>, patternType={}, \
         principal=<principal>, host=<host>, operation={}, permissionType={}]",
        ResourceKind::from_code(code("resourceType")).map_or(UNKNOWN, ResourceKind::constant),
        PatternKind::from_code(code("patternType")).map_or(UNKNOWN, PatternKind::constant),
        Operation::from_code(code("operation")).map_or(UNKNOWN, Operation::constant),
        Permission::from_code(code("permissionType")).map_or(UNKNOWN, Permission::constant),
    );
    fill(&template, data)
}

fn credential(data: &Value) -> String {
    let template = "ScramCredentialData(salt=<salt>, storedKey=<storedKey>, serverKey=<serverKey>, \
                    iterations=<iterations>)";
    fill(template, data)
}

/// The unbalanced parentheses are Kafka's.
fn token(data: &Value) -> String {
    let start = "DelegationTokenDatatokenId=<tokenId>(owner=<owner>(tokenRequester=<requester>";
    let renewers = Vec::from_iter(data.get("renewers").items().iter().map(Value::unquoted));
    let rest = "issueTimestamp=<issueTimestamp>, maxTimestamp=<maxTimestamp>), \
                expiryTimestamp=<expirationTimestamp>";
    format!("{}(renewers={}, {}", fill(start, data), renewers.join(" "), fill(rest, data))
}

fn resource(data: &Value) -> String {
    let kind = match data.get("resourceType").integer().and_then(ConfigKind::from_code) {
        Some(ConfigKind::Topic) => "TOPIC",
        Some(ConfigKind::Broker) => "BROKER",
        Some(ConfigKind::ClientMetrics) => "CLIENT_METRICS",
        Some(ConfigKind::Group) => "GROUP",
        None => UNKNOWN,
    };
    let name = data.get("resourceName").unquoted();
    if name.is_empty() { kind.to_owned() } else { format!("{kind}:{name}") }
}

/// For instance `clientId(shop)_user(alice)`. A default has an empty name.
fn entity(data: &Value) -> String {
    let mut parts = Vec::from_iter(data.get("entity").items().iter().map(|part| {
        let kind = part.get("entityType").unquoted().replace("client-id", "clientId");
        let name = if let Value::Text(name) = part.get("entityName") { name } else { "" };
        format!("{kind}({})", name.replace('\\', "\\\\").replace('(', "\\(").replace(')', "\\)"))
    }));
    parts.sort();
    parts.join("_")
}
