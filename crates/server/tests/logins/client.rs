//! A client that takes each step of a login by itself.

use std::time::Duration;

use bytes::Bytes;
use millrace_host::disk::RealDisk;
use millrace_host::tls::Tls;
use millrace_host::{BoxStream, Clock, properties};
use millrace_protocol::api::ApiKey;
use millrace_protocol::header::{decode_response_header, start_request};
use millrace_protocol::messages::metadata_request::MetadataRequest;
use millrace_protocol::messages::sasl_authenticate_request::SaslAuthenticateRequest;
use millrace_protocol::messages::sasl_handshake_request::SaslHandshakeRequest;
use millrace_protocol::{Decode, Message, Reader, messages};
use millrace_security::{ClientCredential, ClientLogin};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

const PATIENCE: Duration = Duration::from_secs(20);

/// A request with the type of its response.
pub trait Request: Message {
    type Response: for<'a> Decode<'a>;
}

impl Request for messages::api_versions_request::ApiVersionsRequest {
    type Response = messages::api_versions_response::ApiVersionsResponse;
}
impl Request for messages::create_acls_request::CreateAclsRequest {
    type Response = messages::create_acls_response::CreateAclsResponse;
}
impl Request for messages::create_delegation_token_request::CreateDelegationTokenRequest {
    type Response = messages::create_delegation_token_response::CreateDelegationTokenResponse;
}
impl Request for messages::describe_configs_request::DescribeConfigsRequest {
    type Response = messages::describe_configs_response::DescribeConfigsResponse;
}
impl Request for messages::incremental_alter_configs_request::IncrementalAlterConfigsRequest {
    type Response = messages::incremental_alter_configs_response::IncrementalAlterConfigsResponse;
}
impl Request for MetadataRequest {
    type Response = messages::metadata_response::MetadataResponse;
}
impl Request for SaslAuthenticateRequest {
    type Response = messages::sasl_authenticate_response::SaslAuthenticateResponse;
}
impl Request for SaslHandshakeRequest {
    type Response = messages::sasl_handshake_response::SaslHandshakeResponse;
}

pub struct Client(pub BoxStream);

impl Client {
    pub async fn with_tls(self, settings: &str) -> Client {
        let settings = properties::parse(settings.as_bytes()).unwrap();
        let tls = Tls::load(&|name| settings.get(name).map(String::as_str), &RealDisk).unwrap();
        Client(tls.connect(self.0, "localhost").await.unwrap())
    }

    pub async fn send(&mut self, bytes: &[u8]) -> Option<()> {
        self.0.write_all(bytes).await.ok()?;
        self.0.flush().await.ok()
    }

    /// Sends `bytes` with their length. Returns the answer's frame, unless the node closes.
    pub async fn exchange(&mut self, bytes: &[u8]) -> Option<Bytes> {
        self.send(&[&(bytes.len() as u32).to_be_bytes(), bytes].concat()).await?;
        let length = timeout(PATIENCE, self.0.read_u32()).await.unwrap().ok()?;
        let mut frame = vec![0; length as usize];
        self.0.read_exact(&mut frame).await.ok()?;
        Some(frame.into())
    }

    pub async fn ask<R: Request>(&mut self, version: i16, request: &R) -> Option<R::Response> {
        let key = ApiKey::try_from(R::API_KEY).unwrap();
        let mut writer = start_request(key, version, 0, None).unwrap();
        request.encode(&mut writer, version).unwrap();
        let frame = self.exchange(&writer.into_bytes()[4..]).await?;
        let mut reader = Reader::of_frame(&frame);
        decode_response_header(&mut reader, key, version).unwrap();
        Some(R::Response::decode(&mut reader, version).unwrap())
    }

    /// The error code and the enabled mechanisms.
    pub async fn handshake(&mut self, version: i16, mechanism: &str) -> (i16, String) {
        let request = SaslHandshakeRequest { mechanism: mechanism.to_owned() };
        let response = self.ask(version, &request).await.unwrap();
        (response.error_code, response.mechanisms.join(","))
    }

    /// The answering token and the session's lifetime, or the error code and its message.
    pub async fn token(&mut self, token: impl Into<Bytes>) -> Result<(Bytes, i64), String> {
        let request = SaslAuthenticateRequest { auth_bytes: token.into(), ..Default::default() };
        let response = self.ask(2, &request).await.ok_or("closed")?;
        match response.error_code {
            0 => Ok((response.auth_bytes, response.session_lifetime_ms)),
            code => Err(format!("{code} {}", response.error_message.unwrap())),
        }
    }

    /// Returns the session's lifetime in milliseconds.
    pub async fn log_in(&mut self, credential: &ClientCredential) -> Result<i64, String> {
        if let (code @ 1.., _) = self.handshake(1, credential.mechanism().name()).await {
            return Err(code.to_string());
        }
        let (mut login, mut token) = begin(credential);
        loop {
            let (answer, lifetime_ms) = self.token(token).await?;
            match login.step(&answer).map_err(|error| error.to_string())? {
                Some(next) => token = next,
                None => return Ok(lifetime_ms),
            }
        }
    }

    pub async fn is_served(&mut self) -> bool {
        self.ask(12, &MetadataRequest::default()).await.is_some()
    }

    /// Whether the node answers the preface of HTTP/2 with any byte.
    pub async fn passes_for_a_node(&mut self) -> bool {
        self.send(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await;
        timeout(PATIENCE, self.0.read_u8()).await.unwrap().is_ok()
    }

    /// Waits until the node closes the connection. Returns the bytes that came before.
    pub async fn until_closed(&mut self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let _ = timeout(PATIENCE, self.0.read_to_end(&mut bytes)).await.unwrap();
        bytes
    }
}

pub fn begin(credential: &ClientCredential) -> (ClientLogin, Vec<u8>) {
    ClientLogin::start(credential, [7; 32], Clock::real().wall())
}
