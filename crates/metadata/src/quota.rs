//! Client quotas (KIP-13, KIP-55, KIP-546): which are set, and which of them applies to a client.

use std::collections::BTreeMap;
use std::fmt;

use imbl::OrdMap;

/// What a quota limits. The numbers are those in the metadata log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum QuotaKind {
    /// Bytes of Produce requests a second.
    Produce = 1,
    /// Bytes of Fetch responses a second.
    Fetch = 2,
    /// Percent of the time of one thread (KIP-124).
    Request = 3,
    /// Partitions created or deleted a second (KIP-599).
    Mutation = 4,
    /// New connections of an address a second (KIP-612).
    Connection = 5,
}

impl QuotaKind {
    /// Every kind.
    pub const VALUES: [QuotaKind; 5] =
        [Self::Produce, Self::Fetch, Self::Request, Self::Mutation, Self::Connection];

    /// The key that `kafka-configs.sh` takes.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Produce => "producer_byte_rate",
            Self::Fetch => "consumer_byte_rate",
            Self::Request => "request_percentage",
            Self::Mutation => "controller_mutation_rate",
            Self::Connection => "connection_creation_rate",
        }
    }

    /// The kind of this key.
    pub fn parse(name: &str) -> Option<QuotaKind> {
        Self::VALUES.into_iter().find(|kind| kind.name() == name)
    }
}

/// The value of a quota: a number above zero, in the unit of its [`QuotaKind`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct QuotaValue(f64);

/// A value is never NaN.
impl Eq for QuotaValue {}

impl QuotaValue {
    /// `None` unless `value` is above zero.
    pub fn new(value: f64) -> Option<QuotaValue> {
        (value > 0.0).then_some(QuotaValue(value))
    }

    /// The plain number.
    pub fn get(self) -> f64 {
        self.0
    }
}

/// One part of a [`QuotaEntity`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EntityKind {
    /// The name of a principal.
    User,
    /// The client id of a request's header.
    ClientId,
    /// The address of a client. It is never combined with another part.
    Ip,
}

impl EntityKind {
    /// The entity type on the wire.
    pub const fn name(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::ClientId => "client-id",
            Self::Ip => "ip",
        }
    }

    /// The kind of this entity type.
    pub fn parse(name: &str) -> Option<EntityKind> {
        [Self::User, Self::ClientId, Self::Ip].into_iter().find(|kind| kind.name() == name)
    }
}

/// The clients that a quota is for. A part without a name is the default for all names.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct QuotaEntity(pub BTreeMap<EntityKind, Option<String>>);

impl QuotaEntity {
    /// Whether the entity has this part, with a name or as the default.
    pub fn has(&self, kind: EntityKind) -> bool {
        self.0.contains_key(&kind)
    }
}

/// As Kafka's class `ClientQuotaEntity` prints itself.
impl fmt::Display for QuotaEntity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.0.iter().rev();
        let parts = parts
            .map(|(kind, name)| format!("{}={}", kind.name(), name.as_deref().unwrap_or("null")));
        write!(f, "ClientQuotaEntity(entries={{{}}})", Vec::from_iter(parts).join(", "))
    }
}

type Values = BTreeMap<QuotaKind, QuotaValue>;

/// All quotas of a cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClientQuotas(OrdMap<QuotaEntity, Values>);

impl ClientQuotas {
    /// How many entities have a quota.
    pub fn entity_count(&self) -> usize {
        self.0.len()
    }

    /// Every entity with its quotas.
    pub fn iter(&self) -> impl Iterator<Item = (&QuotaEntity, &Values)> {
        self.0.iter()
    }

    /// The quotas of exactly this entity.
    pub fn of(&self, entity: &QuotaEntity) -> Option<&Values> {
        self.0.get(entity)
    }

    /// The quota of each kind that applies to a client, with the entity that has it.
    ///
    /// The user's name comes before the default user, and that before entities without a user.
    /// Within each of these, client ids have the same order.
    pub fn applying_to(
        &self,
        user: &str,
        client_id: &str,
    ) -> BTreeMap<QuotaKind, (&QuotaEntity, QuotaValue)> {
        let choices =
            |kind, name: &str| [Some((kind, Some(name.to_owned()))), Some((kind, None)), None];
        let mut applying = BTreeMap::new();
        for user in choices(EntityKind::User, user) {
            for client_id in choices(EntityKind::ClientId, client_id) {
                let entity = QuotaEntity(user.clone().into_iter().chain(client_id).collect());
                let Some((entity, values)) = self.0.get_key_value(&entity) else { continue };
                for (kind, value) in values {
                    applying.entry(*kind).or_insert((entity, *value));
                }
            }
        }
        applying
    }

    pub(crate) fn set(&mut self, entity: &QuotaEntity, kind: QuotaKind, value: Option<QuotaValue>) {
        let values = self.0.entry(entity.clone()).or_default();
        match value {
            Some(value) => values.insert(kind, value),
            None => values.remove(&kind),
        };
        if values.is_empty() {
            self.0.remove(entity);
        }
    }
}
