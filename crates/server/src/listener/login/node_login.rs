//! This node's login at another node, in Kafka's own frames.

use std::io;
use std::sync::LazyLock;

use bytes::Bytes;
use millrace_config::{Config, ConfigError, broker, refuse};
use millrace_host::gssapi::{Initiating, Initiator};
use millrace_host::{BoxStream, Host};
use millrace_model::ErrorCode;
use millrace_model::limits::SMALL_LOGIN_FRAME_BYTES;
use millrace_protocol::api::ApiKey;
use millrace_protocol::header::{decode_response_header, start_request};
use millrace_protocol::messages::sasl_authenticate_request::SaslAuthenticateRequest;
use millrace_protocol::messages::sasl_authenticate_response::SaslAuthenticateResponse;
use millrace_protocol::messages::sasl_handshake_request::SaslHandshakeRequest;
use millrace_protocol::messages::sasl_handshake_response::SaslHandshakeResponse;
use millrace_protocol::{Decode, Message, Reader};
use millrace_security::{ClientCredential, ClientLogin, Mechanism};
use tokio::io::AsyncReadExt;

use super::first_login::{read_exactly, send};
use super::policy::{built_in_class, parse_mechanism};
use super::{jaas, oauth, random_bytes};

/// The version in which a node sends SaslHandshake and SaslAuthenticate.
const VERSION: i16 = 1;

/// The first frame of a node that logs in with the secret. A listener without SASL knows such a
/// node by exactly these bytes, so they must never change.
pub static SECRET_HANDSHAKE: LazyLock<Bytes> = LazyLock::new(|| handshake(Mechanism::Node));

/// What this node logs in with.
pub(super) enum NodeCredential {
    Sasl(ClientCredential),
    Kerberos { initiator: Initiator, service: String },
}

impl NodeCredential {
    /// The credential for other nodes' listeners of this name; `None` without SASL. Waits for the
    /// disk.
    pub(super) fn read(config: &Config, listener: &str) -> Result<Option<Self>, ConfigError> {
        if !config.protocol(listener).has_sasl() {
            return Ok(None);
        }
        let property = if config.is_controller_listener(listener) {
            broker::SASL_MECHANISM_CONTROLLER_PROTOCOL
        } else {
            broker::SASL_MECHANISM_INTER_BROKER_PROTOCOL
        };
        let settings = config.settings.of_listener(listener);
        let mechanism = parse_mechanism(&settings, property, settings.text(property))?;
        let cannot = |why: &dyn std::fmt::Display| {
            ConfigError(format!(
                "This node cannot log in by {property}={mechanism} at the listener {listener}: {why}"
            ))
        };
        if config.binds(listener)
            && !settings
                .get::<Vec<&str>>(broker::SASL_ENABLED_MECHANISMS)
                .contains(&mechanism.name())
        {
            return refuse(format!(
                "{property} must be included in sasl.enabled.mechanisms when SASL is used on the \
                 listener {listener}; it is {mechanism}."
            ));
        }
        let settings = settings.of_mechanism(mechanism.name());
        built_in_class(&settings, oauth::LOGIN_HANDLER, &oauth::LOGIN_HANDLERS)?;
        if mechanism == Mechanism::OAuthBearer
            && oauth::needs_signed_login(&config.settings, listener)
        {
            return Err(cannot(
                &"nodes fetch no tokens; use another mechanism or millrace.node.secret.",
            ));
        }
        let entry = jaas::require(&config.settings, listener, mechanism)?;
        if mechanism != Mechanism::Gssapi {
            let credential = ClientCredential::from_jaas(mechanism, &entry);
            return Ok(Some(NodeCredential::Sasl(credential.map_err(|why| cannot(&why))?)));
        }
        let service = entry
            .option("serviceName")
            .or_else(|| settings.given(broker::SASL_KERBEROS_SERVICE_NAME));
        let service = service.ok_or_else(|| cannot(&"set sasl.kerberos.service.name."))?.to_owned();
        let initiator =
            Initiator::new(&jaas::kerberos_login(&entry)).map_err(|why| cannot(&why))?;
        Ok(Some(NodeCredential::Kerberos { initiator, service }))
    }

    /// Logs in at the node on the machine `peer`.
    pub(super) async fn log_in(
        &self,
        host: &Host,
        stream: &mut BoxStream,
        peer: &str,
    ) -> io::Result<()> {
        match self {
            NodeCredential::Sasl(credential) => by_sasl(host, stream, credential).await,
            NodeCredential::Kerberos { initiator, service } => {
                by_kerberos(host, stream, initiator.begin(service, peer)).await
            }
        }
    }
}

async fn by_sasl(
    host: &Host,
    stream: &mut BoxStream,
    credential: &ClientCredential,
) -> io::Result<()> {
    choose(stream, credential.mechanism()).await?;
    let (mut login, first) =
        ClientLogin::start(credential, random_bytes(&host.random), host.clock.wall());
    let mut next = Some(first);
    while let Some(token) = next {
        let answer = exchange(stream, token).await?;
        // Salting a password takes milliseconds.
        let step = move || login.step(&answer).map(|next| (login, next));
        (login, next) = host.control.blocking(step).await.map_err(io::Error::other)?;
    }
    Ok(())
}

async fn by_kerberos(host: &Host, stream: &mut BoxStream, mut login: Initiating) -> io::Result<()> {
    choose(stream, Mechanism::Gssapi).await?;
    let mut challenge = Bytes::new();
    while !login.is_done() {
        let step = move || login.step(&challenge).map(|token| (login, token));
        let token;
        (login, token) = host.control.blocking(step).await.map_err(io::Error::other)?;
        challenge = exchange(stream, token).await?;
    }
    Ok(())
}

async fn choose(stream: &mut BoxStream, mechanism: Mechanism) -> io::Result<()> {
    send(stream, &handshake(mechanism)).await?;
    let response: SaslHandshakeResponse = receive(stream, ApiKey::SaslHandshake).await?;
    if response.error_code == ErrorCode::None.code() {
        return Ok(());
    }
    Err(io::Error::other(match mechanism {
        Mechanism::Node => "it has no millrace.node.secret".to_owned(),
        _ => format!("it does not take {mechanism} there"),
    }))
}

async fn exchange(stream: &mut BoxStream, token: Vec<u8>) -> io::Result<Bytes> {
    let request = SaslAuthenticateRequest { auth_bytes: token.into(), ..Default::default() };
    send(stream, &frame(ApiKey::SaslAuthenticate, &request)).await?;
    let response: SaslAuthenticateResponse = receive(stream, ApiKey::SaslAuthenticate).await?;
    if response.error_code == ErrorCode::None.code() {
        return Ok(response.auth_bytes);
    }
    Err(io::Error::other(format!("it answers {:?}", response.error_message.unwrap_or_default())))
}

fn handshake(mechanism: Mechanism) -> Bytes {
    frame(ApiKey::SaslHandshake, &SaslHandshakeRequest { mechanism: mechanism.name().to_owned() })
}

fn frame(key: ApiKey, request: &impl Message) -> Bytes {
    let mut writer = start_request(key, VERSION, 0, None).expect("there is no client id");
    request.encode(&mut writer, VERSION).expect("both requests have this version");
    writer.into_bytes()
}

async fn receive<R: for<'a> Decode<'a>>(stream: &mut BoxStream, key: ApiKey) -> io::Result<R> {
    let length = stream.read_u32().await? as usize;
    if length > SMALL_LOGIN_FRAME_BYTES {
        return Err(io::Error::other("it responds with another security protocol"));
    }
    let frame = read_exactly(stream, length).await?;
    let mut reader = Reader::of_frame(&frame);
    let header = decode_response_header(&mut reader, key, VERSION);
    header.and_then(|_| R::decode(&mut reader, VERSION)).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_first_frame_of_a_node_keeps_its_bytes() {
        let bytes = b"\0\0\0\x19\0\x11\0\x01\0\0\0\0\xff\xff\0\x0dMILLRACE-NODE";
        assert_eq!(**super::SECRET_HANDSHAKE, *bytes);
    }
}
