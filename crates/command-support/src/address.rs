//! Where the cluster is if neither an option nor a property says so. `millrace` takes the first of:
//! the variable [`VARIABLE`], the running cluster of `millrace dev`, and `localhost:9092`. Kafka's
//! tools take only the last.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

/// The variable of the environment that stands in for `--bootstrap-server`.
pub const VARIABLE: &str = "MILLRACE_BOOTSTRAP_SERVER";

const LAST_RESORT: &str = "localhost:9092";

/// Returns the brokers of the running `dev` cluster, if there is one.
type FindDev = fn() -> Option<String>;

static FIND_DEV: OnceLock<FindDev> = OnceLock::new();

/// Whether the command has looked for an address in vain.
static IS_GUESSED: AtomicBool = AtomicBool::new(false);

/// Makes the commands of this process look for an address, first in the environment and then with
/// `find_dev`.
pub fn look_around(find_dev: FindDev) {
    FIND_DEV.get_or_init(|| find_dev);
}

/// The brokers for a command that was given none.
pub(crate) fn by_default() -> String {
    let Some(find_dev) = FIND_DEV.get() else { return LAST_RESORT.to_owned() };
    let found = first_of(std::env::var(VARIABLE).ok().as_deref(), *find_dev);
    IS_GUESSED.store(found.is_none(), Ordering::Relaxed);
    found.unwrap_or_else(|| LAST_RESORT.to_owned())
}

/// Whether [`by_default`] returns an address that the user has set.
pub(crate) fn is_in_environment() -> bool {
    FIND_DEV.get().is_some() && first_of(std::env::var(VARIABLE).ok().as_deref(), || None).is_some()
}

/// Adds to a message about a guessed address how to name the right one.
pub(crate) fn explained(message: String) -> String {
    if IS_GUESSED.load(Ordering::Relaxed) { with_advice(message) } else { message }
}

fn first_of(variable: Option<&str>, find_dev: FindDev) -> Option<String> {
    let given = variable.map(str::trim).filter(|servers| !servers.is_empty());
    given.map(str::to_owned).or_else(find_dev)
}

fn with_advice(message: String) -> String {
    // A broker that refuses a login is at the right address.
    if !message.contains(LAST_RESORT) || message.contains("cannot log in at") {
        return message;
    }
    format!(
        "{}. No cluster was specified: use --bootstrap-server, set {VARIABLE}, or start `millrace \
         dev`.",
        message.trim_end_matches('.')
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_variable_goes_before_the_dev_cluster() {
        let running: FindDev = || Some("dev:1".to_owned());
        assert_eq!(first_of(Some(" a:1,b:2\r"), running).as_deref(), Some("a:1,b:2"));
        assert_eq!(first_of(Some(""), running).as_deref(), Some("dev:1"));
        assert_eq!(first_of(None, running).as_deref(), Some("dev:1"));
        assert_eq!(first_of(None, || None), None);
    }

    #[test]
    fn only_an_error_about_the_guessed_address_gets_advice() {
        let refused = with_advice("no broker listens at localhost:9092".to_owned());
        assert!(
            refused.contains("9092. No cluster was specified: use --bootstrap-server"),
            "{refused}"
        );
        let refused = "cannot log in at localhost:9092: wrong password";
        assert_eq!(with_advice(refused.to_owned()), refused);
        assert_eq!(
            with_advice("Topic 't' already exists.".to_owned()),
            "Topic 't' already exists."
        );
    }
}
