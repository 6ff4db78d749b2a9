//! The start of a connection: TCP, TLS and ApiVersions.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use millrace_host::{BoxStream, Budget, Host};
use millrace_model::ErrorCode;
use millrace_protocol::api::ApiKey;
use millrace_protocol::messages::api_versions_request::ApiVersionsRequest;
use millrace_protocol::messages::api_versions_response::ApiVersionsResponse;
use millrace_protocol::report::{self, ExtensionApi};

use super::frames::{decode, encode, read_frame, write_frame};
use crate::{ClientError, Security};

/// The lowest and the highest version of each API key that a broker serves.
pub(super) type Versions = BTreeMap<i16, (i16, i16)>;

/// All that is needed to reach one broker.
pub(crate) struct Dialer {
    pub(crate) host: Host,
    pub(crate) host_name: String,
    pub(crate) port: u16,
    pub(crate) client_id: String,
    pub(crate) security: Security,
    /// The budget of the answers after the login.
    pub(crate) answer_memory: Option<Arc<Budget>>,
}

impl Dialer {
    pub(super) fn address(&self) -> String {
        format!("{}:{}", self.host_name, self.port)
    }

    /// A stream that is ready for the login.
    pub(super) async fn connect(&self) -> Result<(BoxStream, Versions), ClientError> {
        let broken = |error| self.broken(error);
        let mut stream =
            self.host.network.connect(&self.host_name, self.port).await.map_err(broken)?;
        if let Some(tls) = self.security.tls() {
            stream = tls
                .connect(stream, &self.host_name)
                .await
                .map_err(explain_handshake)
                .map_err(broken)?;
        }
        // Version 3 of ApiVersions is the first with the client software's name. Kafka before 2.4
        // refuses it in the form of version 0, and keeps the connection.
        let mut version = 3;
        let mut answer = self.ask_versions(&mut stream, version).await?;
        if answer.get(4..6) == Some(&ErrorCode::UnsupportedVersion.code().to_be_bytes()) {
            version = 0;
            answer = self.ask_versions(&mut stream, version).await?;
        }
        let answer: ApiVersionsResponse = decode(&answer, ApiKey::ApiVersions, version)?;
        ClientError::check(answer.error_code, None)?;
        let versions = answer.api_keys.iter().map(|a| (a.api_key, (a.min_version, a.max_version)));
        let extensions: Vec<ExtensionApi> =
            report::read(&answer.unknown_tagged_fields).unwrap_or_default();
        let extensions = extensions.iter().map(|a| (a.api_key, (a.min_version, a.max_version)));
        Ok((stream, versions.chain(extensions).collect()))
    }

    async fn ask_versions(
        &self,
        stream: &mut BoxStream,
        version: i16,
    ) -> Result<Bytes, ClientError> {
        let asked = ApiVersionsRequest {
            client_software_name: "millrace".to_owned(),
            client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
            unknown_tagged_fields: if version >= 3 {
                report::question()
            } else {
                Default::default()
            },
            ..ApiVersionsRequest::default()
        };
        let written = write_frame(stream, &encode(&asked, version, 0, &self.client_id)?).await;
        // In TLS 1.3 a refusal of the client's certificate arrives only now. It is the better
        // error, so the read goes first also if the write has failed.
        let answer = read_frame(stream).await.and_then(|answer| written.map(|()| answer));
        answer.map_err(|error| self.broken(error))
    }

    pub(super) fn broken(&self, error: io::Error) -> ClientError {
        ClientError::Network { address: self.address(), error }
    }

    pub(super) fn login_failed(&self, reason: impl ToString) -> ClientError {
        ClientError::Login { address: self.address(), reason: reason.to_string() }
    }
}

/// A listener without TLS only closes. So does a broker that stops, so the error stays retriable.
fn explain_handshake(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => io::Error::other(
            "the broker closed the connection during the TLS handshake; if this listener has no \
             TLS, set security.protocol to PLAINTEXT or SASL_PLAINTEXT",
        ),
        _ => error,
    }
}
