//! Why a request fails. `guard` writes the error in the form that its route's interface has.

use axum::Extension;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use millrace_client::ClientError;
use millrace_model::ErrorCode;
use serde::Serialize;
use utoipa::ToSchema;

use crate::logins::LoginError;

/// The result of a request or of a step in it.
pub type Result<T> = std::result::Result<T, Error>;

/// A failed request.
#[derive(Clone, Debug)]
pub struct Error {
    pub status: StatusCode,
    /// The `error_code` of the REST proxy's interface.
    pub proxy_code: u32,
    /// A sentence for the caller.
    pub message: String,
}

/// An error, as RFC 9457 has it.
#[derive(Serialize, ToSchema)]
pub struct Problem {
    /// The name of the status.
    title: String,
    /// The HTTP status.
    status: u16,
    /// What is wrong, and what to do.
    detail: String,
}

impl Error {
    /// An error with a code of the REST proxy: an HTTP status, perhaps with two further digits.
    pub fn new(proxy_code: u32, message: impl Into<String>) -> Error {
        let status = if proxy_code < 1000 { proxy_code } else { proxy_code / 100 };
        let status = u16::try_from(status).ok().and_then(|code| StatusCode::from_u16(code).ok());
        let status = status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        Error { status, proxy_code, message: message.into() }
    }

    /// The request is malformed.
    pub fn invalid(message: impl Into<String>) -> Error {
        Error::new(400, message)
    }

    /// The gateway has too many of `what`.
    pub fn busy(what: &str) -> Error {
        Error::new(429, format!("The gateway has too many {what}; try again in a moment."))
    }

    /// Whether the same request may succeed a moment later.
    pub fn is_temporary(&self) -> bool {
        matches!(self.status.as_u16(), 429 | 503 | 504)
    }

    /// The error as the REST proxy's interface has it.
    pub fn proxy_text(&self) -> String {
        serde_json::json!({"error_code": self.proxy_code, "message": self.message}).to_string()
    }

    /// The error as the body of an answer of `/v1`.
    pub fn problem(&self) -> String {
        let title = self.status.canonical_reason().unwrap_or_default().to_owned();
        let problem = Problem { title, status: self.status.as_u16(), detail: self.message.clone() };
        serde_json::to_string(&problem).expect("a problem has only texts and numbers")
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        (self.status, Extension(self)).into_response()
    }
}

impl From<LoginError> for Error {
    fn from(error: LoginError) -> Error {
        let code = match error {
            LoginError::Missing | LoginError::Refused => 40101,
            LoginError::NeedsTls | LoginError::HostAcl => 40301,
            LoginError::Busy => 429,
            LoginError::Unavailable(_) => 503,
        };
        Error::new(code, error.to_string())
    }
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Error {
        Error::from(&error)
    }
}

impl From<&ClientError> for Error {
    fn from(error: &ClientError) -> Error {
        let unavailable =
            || Error { proxy_code: 50003, ..Error::new(503, format!("{error}; try again.")) };
        let code = match error {
            // The client's own words name a property that the caller does not have.
            ClientError::Login { .. } => return LoginError::Refused.into(),
            ClientError::NeedsMillrace { .. } => 501,
            ClientError::RecordTooLarge { .. } => 422,
            ClientError::Broker { code, .. } => match code {
                ErrorCode::TopicAuthorizationFailed
                | ErrorCode::GroupAuthorizationFailed
                | ErrorCode::ClusterAuthorizationFailed => 40301,
                ErrorCode::UnknownTopicOrPartition => 40401,
                ErrorCode::UnknownTopicId => return Error::new(40401, "The topic does not exist."),
                ErrorCode::InvalidSessionTimeout => {
                    return Error::invalid(format!(
                        "{code}: create the consumer with a session.timeout.ms between the brokers' \
                         group.min.session.timeout.ms and group.max.session.timeout.ms."
                    ));
                }
                ErrorCode::OffsetOutOfRange => 410,
                ErrorCode::PolicyViolation => 422,
                ErrorCode::MessageTooLarge
                | ErrorCode::RecordListTooLarge
                | ErrorCode::OffsetMetadataTooLarge => 413,
                ErrorCode::InvalidTopicException
                | ErrorCode::InvalidRecord
                | ErrorCode::InvalidTimestamp
                | ErrorCode::InvalidGroupId
                | ErrorCode::InvalidRequest => 400,
                ErrorCode::GroupIdNotFound | ErrorCode::InconsistentGroupProtocol => 409,
                ErrorCode::RebalanceInProgress
                | ErrorCode::IllegalGeneration
                | ErrorCode::UnknownMemberId => 40903,
                _ if error.is_retriable() => return unavailable(),
                _ => 50002,
            },
            _ if error.is_temporary() => return unavailable(),
            _ => 50002,
        };
        Error::new(code, format!("{}.", error.to_string().trim_end_matches('.')))
    }
}
