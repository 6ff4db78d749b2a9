//! Says when a change of a setting takes effect, the command for it, and its consequences.

use millrace_command_support::explanation::{quoted, say};
use millrace_config::explain::{Change, Setting};
use millrace_config::table::Scope;
use millrace_model::BrokerId;

/// A change that the user considers. Words in capitals stand in for what it leaves open.
pub struct Proposal<'a> {
    pub setting: &'a Setting,
    pub value: Option<&'a str>,
    /// The topic or group whose setting would change.
    pub owner: Option<&'a str>,
    pub broker: Option<BrokerId>,
    /// The options with which a command reaches the cluster.
    pub connection: String,
}

impl Proposal<'_> {
    /// Prints the lines about the change.
    pub fn say(&self) {
        let Setting { name, row } = self.setting;
        let change = self.setting.change();
        say("A change", self.moment(change));
        let broker = self.broker.map_or_else(|| "ID".to_owned(), |id| id.to_string());
        let broker = format!("--broker {broker}");
        match change {
            Change::WithoutEffect | Change::StopsStart => {}
            Change::Restart => self.say_restart(),
            Change::RestartOrListener => {
                self.say_restart();
                self.say_command(&broker, &format!("listener.name.LISTENER.{name}"));
            }
            Change::Own => {
                let owner = quoted(self.owner.unwrap_or("NAME"));
                self.say_command(&format!("--{} {owner}", row.scope.noun()), name);
            }
            Change::OneBroker => self.say_command(&broker, name),
            Change::Brokers if self.broker.is_some() => self.say_command(&broker, name),
            Change::Brokers | Change::WholeCluster => self.say_command("--broker-defaults", name),
        }
        for consequence in self.setting.consequences() {
            say("Consequence", consequence);
        }
    }

    fn moment(&self, change: Change) -> &'static str {
        match change {
            Change::WithoutEffect if self.setting.row.scope == Scope::Broker => {
                "has no effect in Millrace: nodes take it with a warning"
            }
            Change::WithoutEffect => "is refused, because the setting has no effect in Millrace",
            Change::StopsStart => "keeps the node from starting, because Millrace cannot obey it",
            Change::Restart => "takes effect when the node restarts",
            Change::RestartOrListener => {
                "takes effect when the node restarts, or at once for a listener"
            }
            Change::Own | Change::OneBroker => "takes effect at once",
            Change::Brokers => {
                "takes effect at once; a value for one broker overrides that for all, and both \
                 override the node's properties"
            }
            Change::WholeCluster => {
                "takes effect at once on all brokers; after that, the nodes' properties no \
                 longer count"
            }
        }
    }

    fn say_restart(&self) {
        let name = &self.setting.name;
        let variable = self.setting.variable();
        let value = self.shown();
        let step = format!("set {name}={value} in the node's properties, or {variable}");
        say("Steps", format!("{step}; restart one node at a time"));
    }

    fn say_command(&self, entity: &str, name: &str) {
        let value = self.shown();
        // Commas outside brackets separate the settings of `--add-config`.
        let (open, close) = if value.contains(',') { ("[", "]") } else { ("", "") };
        let connection = &self.connection;
        let pair = quoted(&format!("{name}={open}{value}{close}"));
        say(
            "Command",
            format!("millrace configs {connection} --alter {entity} --add-config {pair}"),
        );
    }

    fn shown(&self) -> &str {
        self.value.filter(|_| !self.setting.row.is_sensitive()).unwrap_or("VALUE")
    }
}
