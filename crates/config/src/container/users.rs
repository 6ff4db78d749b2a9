//! Bitnami's users: JAAS entries for PLAIN and the first SCRAM users, from lists in variables.
//!
//! Bitnami's image has a well-known default for each password. Millrace has none.

use millrace_host::tls::ALLOW_SHA1;
use millrace_model::Secret;
use millrace_security::{LoginModule, Mechanism, ScramHash, jaas_file_path};

use super::bitnami;
use super::draft::Draft;
use crate::environment::USERS;
use crate::{ConfigError, refuse};

const MECHANISMS: &str = "sasl.enabled.mechanisms";
const DEFAULT_MECHANISMS: &str = "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512";

struct User {
    name: String,
    password: Secret,
}

/// How nodes log in at one kind of listener.
struct NodeLogin {
    user: Option<User>,
    mechanism: String,
    password_variable: String,
}

struct Users {
    clients: Vec<User>,
    broker: NodeLogin,
    controller: NodeLogin,
}

/// Derives the logins of all listeners with SASL, if a variable names a user.
pub(super) fn apply(draft: &mut Draft) -> Result<(), ConfigError> {
    let client_listener = draft.take("client.listener.name");
    let client_mechanism = draft.take("client.sasl.mechanism");
    let Some(given) = USERS.into_iter().find(|name| draft.get(name).is_some()) else {
        return without_users(draft);
    };
    let users = Users {
        clients: clients(draft)?,
        broker: node_login(draft, "inter.broker", "user"),
        controller: node_login(draft, "controller", "controller_user"),
    };
    draft.sources.first_start.scram_users = scram_users(draft, &users);
    let mut listeners = draft.protocols();
    listeners.retain(|(_, protocol)| protocol.has_sasl());
    if listeners.is_empty() && draft.has_role("broker") {
        draft.report_unused(given, "SASL");
    }
    if let Some(path) = jaas_file(draft).filter(|path| !draft.exists(path)) {
        draft.warn(format!("The JAAS file {path} of KAFKA_OPTS has no effect: it does not exist."));
    }
    for (listener, protocol) in listeners {
        draft.set_default(MECHANISMS, DEFAULT_MECHANISMS);
        add_entries(draft, &listener, &users)?;
        if listener.eq_ignore_ascii_case(client_listener.as_deref().unwrap_or("client"))
            && let Some(user) = users.clients.first()
        {
            let mechanism = client_mechanism.as_deref().and_then(Mechanism::parse);
            let strongest = mechanisms(draft, &listener).into_iter().max();
            if let Some(mechanism) = mechanism.or(strongest) {
                describe_client(draft, protocol.name(), mechanism, user);
            }
        }
    }
    Ok(())
}

/// Refuses a listener with PLAIN for which no source has users. Bitnami's image would let its
/// well-known user in there.
fn without_users(draft: &mut Draft) -> Result<(), ConfigError> {
    let mut listeners = draft.protocols();
    listeners.retain(|(_, protocol)| protocol.has_sasl());
    if listeners.is_empty() || !bitnami::is_meant(draft) || !draft.sources.file.is_empty() {
        return Ok(());
    }
    let has_entries = jaas_file(draft).is_some_and(|path| draft.exists(path))
        || draft.sources.merged().keys().any(|name| name.ends_with("sasl.jaas.config"));
    if has_entries {
        return Ok(());
    }
    draft.set_default(MECHANISMS, DEFAULT_MECHANISMS);
    match listeners.iter().find(|(name, _)| mechanisms(draft, name).contains(&Mechanism::Plain)) {
        None => Ok(()),
        Some((name, _)) => refuse(format!(
            "The listener {} has no users, and Millrace lacks Bitnami's default user, whose password \
             is public; set KAFKA_CLIENT_USERS and KAFKA_CLIENT_PASSWORDS.",
            name.to_ascii_uppercase()
        )),
    }
}

/// The JAAS file that `KAFKA_OPTS` names.
fn jaas_file<'a>(draft: &'a Draft) -> Option<&'a str> {
    draft.variable("KAFKA_OPTS").and_then(jaas_file_path)
}

fn clients(draft: &mut Draft) -> Result<Vec<User>, ConfigError> {
    let mut take_list = |name: &str| {
        let list = draft.take(name).unwrap_or_default();
        let words = list.split([',', ';']).flat_map(str::split_whitespace);
        words.map(str::to_owned).collect::<Vec<_>>()
    };
    let mut names = take_list("client.users");
    let passwords = take_list("client.passwords");
    if names.is_empty() && !passwords.is_empty() {
        names.push("user".to_owned());
    }
    if names.len() != passwords.len() {
        return refuse(format!(
            "KAFKA_CLIENT_USERS and KAFKA_CLIENT_PASSWORDS have {} and {} entries; give each user \
             one password without commas, semicolons or blanks.",
            names.len(),
            passwords.len()
        ));
    }
    let users = names.into_iter().zip(passwords);
    Ok(users.map(|(name, password)| User { name, password: password.into() }).collect())
}

fn node_login(draft: &mut Draft, kind: &str, default_name: &str) -> NodeLogin {
    let name = draft.take(&format!("{kind}.user")).unwrap_or_else(|| default_name.to_owned());
    let password = draft.take(&format!("{kind}.password"));
    NodeLogin {
        user: password.map(|password| User { name, password: password.into() }),
        mechanism: draft.text(&format!("sasl.mechanism.{kind}.protocol")).to_owned(),
        password_variable: format!("KAFKA_{}_PASSWORD", kind.to_uppercase().replace('.', "_")),
    }
}

/// The arguments of `--add-scram`. A controller does not know the brokers' listeners, so clients
/// get both hashes unless `sasl.enabled.mechanisms` leaves one out.
fn scram_users(draft: &Draft, users: &Users) -> Vec<Secret> {
    let enabled = draft.get(MECHANISMS).unwrap_or(DEFAULT_MECHANISMS).split(',');
    let clients =
        enabled.flat_map(|name| users.clients.iter().map(move |user| (name.trim(), user)));
    let nodes = [&users.broker, &users.controller].into_iter();
    let nodes = nodes.filter_map(|login| Some((login.mechanism.as_str(), login.user.as_ref()?)));
    let all = clients.chain(nodes).filter(|(mechanism, _)| ScramHash::parse(mechanism).is_some());
    all.map(|(mechanism, User { name, password })| {
        format!("{mechanism}=[name=\"{name}\",password=\"{}\"]", password.expose()).into()
    })
    .collect()
}

/// The mechanisms of a listener that take a password.
fn mechanisms(draft: &Draft, listener: &str) -> Vec<Mechanism> {
    let own = format!("listener.name.{listener}.{MECHANISMS}");
    let names = draft.list(if draft.get(&own).is_some() { &own } else { MECHANISMS });
    let all = names.into_iter().filter_map(Mechanism::parse);
    all.filter(|one| matches!(one.login_module(), LoginModule::Plain | LoginModule::Scram))
        .collect()
}

/// Gives each mechanism of a listener its JAAS entry, unless it has one.
fn add_entries(draft: &mut Draft, listener: &str, users: &Users) -> Result<(), ConfigError> {
    let inter_broker = draft.get("inter.broker.listener.name");
    let inter_broker = inter_broker.unwrap_or_else(|| draft.text("security.inter.broker.protocol"));
    let (login, clients) = if draft.serves_controllers(listener) {
        let only = &users.controller.mechanism;
        draft.set_default(&format!("listener.name.{listener}.{MECHANISMS}"), only);
        (Some(&users.controller), &[][..])
    } else {
        (listener.eq_ignore_ascii_case(inter_broker).then_some(&users.broker), &users.clients[..])
    };
    let has_file = jaas_file(draft).is_some_and(|path| draft.exists(path));
    for mechanism in mechanisms(draft, listener) {
        let lower_case = mechanism.name().to_ascii_lowercase();
        let property = format!("listener.name.{listener}.{lower_case}.sasl.jaas.config");
        if has_file || draft.get(&property).is_some() {
            let source = if has_file { "the JAAS file" } else { &property };
            draft.warn(format!(
                "The listener {} takes its entry for {mechanism} from {source}, not from the \
                 variables for users.",
                listener.to_ascii_uppercase()
            ));
            continue;
        }
        if let Some(NodeLogin { user: None, password_variable, .. }) = login
            && draft.get("millrace.node.secret").is_none()
        {
            return refuse(format!(
                "Nodes log in at the listener {}, and Millrace has no default password; set \
                 {password_variable}.",
                listener.to_ascii_uppercase()
            ));
        }
        let own = login.and_then(|login| login.user.as_ref());
        let accepted = clients.iter().chain(own).filter(|_| mechanism == Mechanism::Plain);
        draft.set(&property, jaas_entry(mechanism, own, &accepted.collect::<Vec<_>>()));
    }
    Ok(())
}

fn jaas_entry(mechanism: Mechanism, own: Option<&User>, accepted: &[&User]) -> String {
    let quote = |text: &str| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
    let own = own.map(|User { name, password }| {
        format!(" username={} password={}", quote(name), quote(password.expose()))
    });
    let accepted = accepted.iter().map(|User { name, password }| {
        format!(" {}={}", quote(&format!("user_{name}")), quote(password.expose()))
    });
    let options: String = own.into_iter().chain(accepted).collect();
    format!("{} required{options};", mechanism.login_module().class())
}

/// The settings with which a tool inside the container logs in as `user`.
fn describe_client(draft: &mut Draft, protocol: &str, mechanism: Mechanism, user: &User) {
    let mut client = draft.sources.merged();
    client.retain(|name, _| {
        let starts = ["ssl.key", "ssl.trust", ALLOW_SHA1];
        protocol.ends_with("SSL") && starts.iter().any(|start| name.starts_with(start))
    });
    client.insert("security.protocol".to_owned(), protocol.to_owned());
    client.insert("sasl.mechanism".to_owned(), mechanism.name().to_owned());
    client.insert("sasl.jaas.config".to_owned(), jaas_entry(mechanism, Some(user), &[]));
    draft.sources.client = client;
}
