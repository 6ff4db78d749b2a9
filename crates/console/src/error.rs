//! Why a request fails, and the status that says so.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use millrace_client::ClientError;
use millrace_client::schemas::SchemaFailure;
use millrace_edge::Busy;
use millrace_model::ErrorCode;
use serde_json::json;

/// The result of a request or of a step in it.
pub type Result<T> = std::result::Result<T, Error>;

/// A failed request.
#[derive(Debug)]
pub struct Error {
    /// What a page can act on.
    pub kind: Kind,
    /// A sentence for the person.
    pub message: String,
}

/// The classes of failures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Invalid,
    /// There is no session, or a broker refuses its credential.
    Login,
    /// A broker's authorizer refuses.
    Denied,
    ReadOnly,
    /// The console refuses the request for where it comes from.
    Guard,
    NotFound,
    Conflict,
    NoAuthorizer,
    TooLarge,
    Busy,
    Unavailable,
    Timeout,
}

impl Kind {
    /// An error of this kind.
    pub fn because(self, message: impl Into<String>) -> Error {
        Error { kind: self, message: message.into() }
    }

    /// The status of the answer, and its field `error`.
    pub fn status(self) -> (StatusCode, &'static str) {
        match self {
            Kind::Invalid => (StatusCode::BAD_REQUEST, "invalid"),
            Kind::Login => (StatusCode::UNAUTHORIZED, "login"),
            Kind::Denied => (StatusCode::FORBIDDEN, "denied"),
            Kind::ReadOnly => (StatusCode::FORBIDDEN, "read_only"),
            Kind::Guard => (StatusCode::FORBIDDEN, "guard"),
            Kind::NotFound => (StatusCode::NOT_FOUND, "not_found"),
            Kind::Conflict => (StatusCode::CONFLICT, "conflict"),
            Kind::NoAuthorizer => (StatusCode::CONFLICT, "no_authorizer"),
            Kind::TooLarge => (StatusCode::PAYLOAD_TOO_LARGE, "too_large"),
            Kind::Busy => (StatusCode::TOO_MANY_REQUESTS, "busy"),
            Kind::Unavailable => (StatusCode::BAD_GATEWAY, "unavailable"),
            Kind::Timeout => (StatusCode::GATEWAY_TIMEOUT, "timeout"),
        }
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let (status, name) = self.kind.status();
        (status, Json(json!({"error": name, "message": self.message}))).into_response()
    }
}

impl From<Busy> for Error {
    fn from(_: Busy) -> Error {
        Kind::Busy.because("The console is busy; try again in a moment.")
    }
}

impl From<SchemaFailure> for Error {
    fn from(failure: SchemaFailure) -> Error {
        let kind = match &failure {
            SchemaFailure::Client(error) => return Error::from(&**error),
            SchemaFailure::Refused { status: 403, .. } => Kind::Denied,
            SchemaFailure::Refused { status: 404, .. } => Kind::NotFound,
            SchemaFailure::Refused { status: 409, .. } => Kind::Conflict,
            SchemaFailure::Refused { status: 429, .. } => Kind::Busy,
            SchemaFailure::Refused { status: 500.., .. } => Kind::Unavailable,
            _ => Kind::Invalid,
        };
        kind.because(format!("{failure}."))
    }
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Error {
        Error::from(&error)
    }
}

impl From<&ClientError> for Error {
    fn from(error: &ClientError) -> Error {
        let kind = match error {
            // The client's own words name a property that the person does not have.
            ClientError::Login { .. } => {
                return Kind::Login.because("The broker rejected this name, password or token.");
            }
            ClientError::Broker { code: ErrorCode::RequestTimedOut, .. } => {
                return Kind::Unavailable.because(
                    "The request timed out. Replicas or a majority of the controllers may be down; \
                     the overview page shows the cause.",
                );
            }
            ClientError::Timeout { .. } => Kind::Timeout,
            ClientError::Broker { code, .. } => match code {
                ErrorCode::TopicAuthorizationFailed => return denied("topic"),
                ErrorCode::GroupAuthorizationFailed => return denied("group"),
                ErrorCode::ClusterAuthorizationFailed => return denied("cluster"),
                ErrorCode::TransactionalIdAuthorizationFailed => return denied("transactional id"),
                ErrorCode::UnknownTopicOrPartition
                | ErrorCode::UnknownTopicId
                | ErrorCode::GroupIdNotFound
                | ErrorCode::ResourceNotFound => Kind::NotFound,
                ErrorCode::TopicAlreadyExists
                | ErrorCode::NonEmptyGroup
                | ErrorCode::ReassignmentInProgress
                | ErrorCode::UnknownMemberId
                | ErrorCode::RebalanceInProgress => Kind::Conflict,
                ErrorCode::SecurityDisabled => Kind::NoAuthorizer,
                ErrorCode::MessageTooLarge => Kind::TooLarge,
                ErrorCode::ThrottlingQuotaExceeded => Kind::Busy,
                ErrorCode::UnknownServerError => Kind::Unavailable,
                _ if error.is_retriable() => Kind::Unavailable,
                _ => Kind::Invalid,
            },
            _ => Kind::Unavailable,
        };
        kind.because(error.to_string())
    }
}

fn denied(resource: &str) -> Error {
    Kind::Denied.because(format!(
        "You lack a permission on this {resource}; `millrace security check` shows which rule \
         applies."
    ))
}
