//! The certificates of devices. Brokers cannot see them, so the operator names the login that a
//! certificate stands for.

use std::collections::BTreeMap;

use millrace_edge::Port;
use millrace_host::tls::Lookup;
use millrace_model::Secret;
use millrace_security::SslRules;

use crate::logins::Credential;
use crate::values::given;

const PREFIX: &str = "millrace.gateway.mqtt.";
const CLIENT_AUTH: &str = "millrace.gateway.mqtt.ssl.client.auth";
const RULES: &str = "millrace.gateway.mqtt.ssl.principal.mapping.rules";
const LOGINS: &str = "millrace.gateway.mqtt.certificate.logins";
const STORE_LOCATION: &str = "millrace.gateway.mqtt.ssl.truststore.location";
const STORE_CERTIFICATES: &str = "millrace.gateway.mqtt.ssl.truststore.certificates";
const STORE_PASSWORD: &str = "millrace.gateway.mqtt.ssl.truststore.password";
const STORE_TYPE: &str = "millrace.gateway.mqtt.ssl.truststore.type";

/// The logins that certificates stand for.
pub struct Certificates {
    rules: SslRules,
    passwords: BTreeMap<String, Secret>,
}

impl Certificates {
    /// Has `port` ask for certificates, if the settings say so. The error is a sentence for the operator.
    pub fn read(lookup: Lookup<'_>, port: &mut Port) -> Result<Certificates, String> {
        let asks =
            given(lookup, CLIENT_AUTH).is_some_and(|value| !value.eq_ignore_ascii_case("none"));
        let has_store =
            given(lookup, STORE_LOCATION).or_else(|| given(lookup, STORE_CERTIFICATES)).is_some();
        // Without a store of its own, the port would trust each authority that the machine trusts.
        if asks && !(port.has_tls() && has_store) {
            return Err(format!("{CLIENT_AUTH} needs an mqtts:// listener and {STORE_LOCATION}."));
        }
        if !asks && (has_store || given(lookup, LOGINS).is_some()) {
            return Err(format!(
                "MQTT devices are not asked for certificates; set {CLIENT_AUTH} to required or requested."
            ));
        }
        for name in [CLIENT_AUTH, STORE_LOCATION, STORE_CERTIFICATES, STORE_PASSWORD, STORE_TYPE] {
            if let Some(value) = given(lookup, name).filter(|_| asks) {
                port.set_tls(name.trim_start_matches(PREFIX), value);
            }
        }
        let rules = SslRules::parse(given(lookup, RULES).unwrap_or("DEFAULT"));
        let rules = rules.map_err(|error| format!("Check {RULES}: {}.", error.0))?;
        let entries = given(lookup, LOGINS).into_iter().flat_map(|text| text.split(','));
        let passwords = entries.map(|entry| {
            let (user, password) = entry.trim().split_once(':')?;
            Some((user.to_owned(), Secret::from(password)))
        });
        let passwords = passwords.collect::<Option<_>>();
        let passwords =
            passwords.ok_or_else(|| format!("Write {LOGINS} as USER:PASSWORD,USER:PASSWORD."))?;
        Ok(Certificates { rules, passwords })
    }

    /// The login of a verified certificate with this subject, if it has one.
    pub fn credential(&self, subject: &str) -> Option<Credential> {
        let user = self.rules.apply(subject)?;
        Some(Credential::Password { password: self.passwords.get(&user)?.clone(), user })
    }
}
