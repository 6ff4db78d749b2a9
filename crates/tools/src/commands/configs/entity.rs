//! Which entities a command means. Types and names are two lists, paired in their order.

use std::fmt;

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use millrace_client::admin::configs::ConfigKind;
use millrace_command_support::failure::{Failure, refuse_if};

use self::EntityType::{
    BrokerLoggers, Brokers, ClientMetrics, Clients, Groups, Ips, Topics, Users,
};
use crate::admin::{duplicates, join};

const NAME_OPTION: &str = "entity-name";
const DEFAULT_OPTION: &str = "entity-default";

/// The options that select entities.
#[derive(Args, Debug)]
pub struct EntityArgs {
    /// topics, clients, users, brokers, broker-loggers, ips, client-metrics or groups
    #[arg(long, value_name = "TYPE")]
    entity_type: Vec<String>,
    #[command(flatten)]
    names: EntityNames,
    /// The topic with this name
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// The clients with this client.id
    #[arg(long, value_name = "ID")]
    client: Option<String>,
    /// The user with this name
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// The broker with this id
    #[arg(long, value_name = "ID")]
    broker: Option<String>,
    /// The log levels of the broker with this id
    #[arg(long, value_name = "ID")]
    broker_logger: Option<String>,
    /// The connections from this address
    #[arg(long, value_name = "ADDRESS")]
    ip: Option<String>,
    /// The subscription to client metrics with this name
    #[arg(long, value_name = "NAME")]
    client_metrics: Option<String>,
    /// The group with this id
    #[arg(long, value_name = "ID")]
    group: Option<String>,
    /// The defaults of all clients
    #[arg(long)]
    client_defaults: bool,
    /// The defaults of all users
    #[arg(long)]
    user_defaults: bool,
    /// The defaults of all brokers
    #[arg(long)]
    broker_defaults: bool,
    /// The defaults of all addresses
    #[arg(long)]
    ip_defaults: bool,
}

/// `--entity-name` and `--entity-default` in the order of the command line.
#[derive(Debug)]
struct EntityNames(Vec<String>);

/// A value of `--entity-type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EntityType {
    Topics,
    Clients,
    Users,
    Brokers,
    Ips,
    ClientMetrics,
    Groups,
    BrokerLoggers,
}

/// The selected entities.
#[derive(Debug)]
pub struct Entity {
    /// One type, or users and clients.
    pub types: Vec<EntityType>,
    /// The names, in the order of `types`. An empty name means the default. A type without a name
    /// means all its entities.
    pub names: Vec<String>,
}

impl EntityArgs {
    /// The entities to describe.
    pub fn for_describe(&self) -> Result<Entity, Failure> {
        let entity = self.read()?;
        let first = entity.first_type();
        refuse_if(
            !first.has_default() && entity.has_default(),
            format!("--entity-default must not be specified with --describe of {first}"),
        )?;
        refuse_if(
            first == BrokerLoggers && entity.names.is_empty(),
            format!("An entity name must be specified with --describe of {first}"),
        )?;
        Ok(entity)
    }

    /// The entity to alter, which has at least one name.
    pub fn for_alter(&self) -> Result<Entity, Failure> {
        let entity = self.read()?;
        let first = entity.first_type();
        refuse_if(
            !first.has_default() && entity.names.iter().all(String::is_empty),
            format!("An entity name must be specified with --alter of {first}"),
        )?;
        refuse_if(
            entity.names.is_empty(),
            "An entity-name or default entity must be specified with --alter of users, clients, \
             brokers or ips",
        )?;
        Ok(entity)
    }

    fn read(&self) -> Result<Entity, Failure> {
        let (short_types, short_names): (Vec<_>, Vec<_>) = self.shorthands().unzip();
        let types = self.entity_type.iter().map(|name| EntityType::parse(name));
        let types: Vec<_> =
            types.chain(short_types.into_iter().map(Ok)).collect::<Result<_, _>>()?;
        let repeated = join(duplicates(&types), ",");
        refuse_if(!repeated.is_empty(), format!("Duplicate entity type(s) specified: {repeated}"))?;
        refuse_if(types.is_empty(), "At least one entity type must be specified")?;
        refuse_if(
            !matches!(types[..], [_] | [Users, Clients] | [Clients, Users]),
            "Only 'users' and 'clients' entity types may be specified together",
        )?;
        let has_long_form = !self.entity_type.is_empty() || !self.names.0.is_empty();
        refuse_if(
            has_long_form && !short_names.is_empty(),
            "--entity-{type,name,default} should not be used in conjunction with specific entity \
             flags",
        )?;
        let names = if has_long_form { self.names.0.clone() } else { short_names };
        if let [first @ (Brokers | BrokerLoggers)] = types[..]
            && let Some(name) = names.iter().find(|id| !id.is_empty() && id.parse::<i32>().is_err())
        {
            return Err(Failure::new(format!(
                "The entity name for {first} must be a valid integer broker id, but it is: {name}"
            )));
        }
        Ok(Entity { types, names })
    }

    /// The options that give a type and a name at once, in Kafka's order.
    fn shorthands(&self) -> impl Iterator<Item = (EntityType, String)> {
        let options = [
            (Topics, self.topic.clone()),
            (Clients, self.client.clone()),
            (Users, self.user.clone()),
            (Brokers, self.broker.clone()),
            (BrokerLoggers, self.broker_logger.clone()),
            (Ips, self.ip.clone()),
            (ClientMetrics, self.client_metrics.clone()),
            (Groups, self.group.clone()),
            (Clients, self.client_defaults.then(String::new)),
            (Users, self.user_defaults.then(String::new)),
            (Brokers, self.broker_defaults.then(String::new)),
            (Ips, self.ip_defaults.then(String::new)),
        ];
        options.into_iter().filter_map(|(entity_type, name)| Some((entity_type, name?)))
    }
}

impl Entity {
    /// The type that messages name.
    pub fn first_type(&self) -> EntityType {
        self.types[0]
    }

    /// Whether a default is among the names.
    pub fn has_default(&self) -> bool {
        self.names.iter().any(String::is_empty)
    }
}

impl EntityType {
    const ALL: [EntityType; 8] =
        [Topics, Clients, Users, Brokers, Ips, ClientMetrics, Groups, BrokerLoggers];

    fn parse(name: &str) -> Result<EntityType, Failure> {
        EntityType::ALL.into_iter().find(|known| known.to_string() == name).ok_or_else(|| {
            Failure::new(format!(
                "Invalid entity type {name}, the entity type must be one of {} with a \
                 --bootstrap-server or --bootstrap-controller argument",
                join(EntityType::ALL, ", ")
            ))
        })
    }

    /// What messages call one entity.
    pub fn singular(self) -> &'static str {
        match self {
            Topics => "topic",
            Clients => "client",
            Users => "user",
            Brokers => "broker",
            Ips => "ip",
            ClientMetrics => "client-metric",
            Groups => "group",
            BrokerLoggers => "broker-logger",
        }
    }

    /// The kind of resource that holds this type's settings; `None` for the types that have quotas
    /// instead.
    pub fn resource(self) -> Option<ConfigKind> {
        match self {
            Topics => Some(ConfigKind::Topic),
            Brokers => Some(ConfigKind::Broker),
            ClientMetrics => Some(ConfigKind::ClientMetrics),
            Groups => Some(ConfigKind::Group),
            BrokerLoggers => Some(ConfigKind::BrokerLogger),
            Clients | Users | Ips => None,
        }
    }

    fn has_default(self) -> bool {
        matches!(self, Clients | Users | Brokers | Ips)
    }
}

impl fmt::Display for EntityType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}s", self.singular())
    }
}

// Written by hand: a derived parser would lose the order of --entity-name and --entity-default.
impl Args for EntityNames {
    fn augment_args(command: Command) -> Command {
        let option = |name: &'static str| Arg::new(name).long(name).action(ArgAction::Append);
        let default = option(DEFAULT_OPTION).num_args(0).default_missing_value("");
        command
            .arg(option(NAME_OPTION).value_name("NAME").help("The name for an --entity-type"))
            .arg(default.help("In place of a name: the defaults of clients, users, brokers or ips"))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for EntityNames {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let placed = |id| Some(matches.indices_of(id)?.zip(matches.get_many::<String>(id)?));
        let mut names =
            Vec::from_iter([NAME_OPTION, DEFAULT_OPTION].into_iter().filter_map(placed).flatten());
        names.sort();
        Ok(EntityNames(names.into_iter().map(|(_, name)| name.clone()).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_belongs_to_the_type_at_its_place() {
        for (names, expected) in [
            ("--entity-default --entity-name app", ["", "app"]),
            ("--entity-name ann --entity-default", ["ann", ""]),
            ("--entity-default --entity-default", ["", ""]),
        ] {
            let line = format!("--entity-type users --entity-type clients {names}");
            let args = millrace_command_support::arguments::parse_args::<EntityArgs>(&line);
            assert_eq!(args.for_alter().unwrap().names, expected);
        }
    }
}
