//! What can go wrong between a client and a cluster.

use std::io;

use millrace_model::ErrorCode;
use millrace_protocol::TaggedFields;
use millrace_protocol::report::Omissions;

/// Why a call of the client failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// No connection, or it broke. Asking again, perhaps elsewhere, may help.
    #[error("{}", explain_network(address, error))]
    Network {
        /// The broker, as host and port.
        address: String,
        /// What the system said.
        error: io::Error,
    },
    /// The login failed. Asking again with the same credential does not help.
    #[error("cannot log in at {address}: {reason}")]
    Login {
        /// The broker, as host and port.
        address: String,
        /// What is wrong, and which property to check.
        reason: String,
    },
    /// The time for the call ran out.
    #[error("no answer within {limit_ms} ms while {doing}")]
    Timeout {
        /// The time that was allowed, in milliseconds.
        limit_ms: u128,
        /// What was being done.
        doing: String,
    },
    /// The broker answered with an error.
    #[error("{code}{}", explain(*code, message.as_deref()))]
    Broker {
        /// The code of the protocol.
        code: ErrorCode,
        /// The broker's own words, if it had any.
        message: Option<String>,
    },
    /// The address is that of a controller's listener, which serves few requests.
    #[error(
        "{address} is the port of a controller; connect to the port of a broker's listener, which \
         often is 9092"
    )]
    ControllerPort {
        /// The controller, as host and port.
        address: String,
    },
    /// The other side does not speak a version this client knows.
    #[error("the broker does not support {api}, which this needs; it may be too old")]
    NoCommonVersion {
        /// The name of the API.
        api: &'static str,
    },
    /// The broker lacks one of Millrace's own APIs.
    #[error(
        "this needs Millrace: the broker has no {api} request, so it is Kafka or an older release \
         of Millrace"
    )]
    NeedsMillrace {
        /// The name of the API.
        api: &'static str,
    },
    /// The broker has the API, but in no version that can do this.
    #[error("the broker is too old for {what}")]
    TooOld {
        /// What was asked for.
        what: String,
    },
    /// The broker left entries out of a list, because its policy service gave no verdict on them.
    #[error(
        "the list of {what} is incomplete, because the broker's policy service does not answer; \
         check the service at opa.authorizer.url, and try again"
    )]
    IncompleteList {
        /// What is listed, in the plural.
        what: &'static str,
    },
    /// A record needs more than a whole [`ReadMemory`](crate::ReadMemory).
    #[error(
        "the record at {place} needs more than the {limit} bytes of memory that one record may take here; \
         read it with a Kafka client, or give this process more memory"
    )]
    RecordTooLarge {
        /// The offset and the partition.
        place: String,
        /// The partition's number.
        partition: i32,
        /// The largest record, in bytes.
        limit: usize,
    },
    /// The other side sent what cannot be read, or this client was asked to send what cannot be written.
    #[error("{0}")]
    Codec(String),
}

fn explain_network(address: &str, error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => {
            format!("no broker listens at {address} (connection refused)")
        }
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => {
            format!("{address} closed the connection without an answer")
        }
        _ => format!("{address}: {error}"),
    }
}

/// The broker's own words, or what a code means that people meet while a cluster is not well.
fn explain(code: ErrorCode, message: Option<&str>) -> String {
    let known = match code {
        ErrorCode::UnknownTopicOrPartition => "the topic or partition does not exist",
        ErrorCode::LeaderNotAvailable => {
            "a partition has no leader; are the brokers running that hold its replicas?"
        }
        ErrorCode::KafkaStorageError => {
            "the broker's disk is full or has failed, or its store of tiered records is unavailable"
        }
        ErrorCode::NotEnoughReplicas | ErrorCode::NotEnoughReplicasAfterAppend => {
            "fewer replicas are in sync than min.insync.replicas asks for"
        }
        ErrorCode::TopicAuthorizationFailed
        | ErrorCode::GroupAuthorizationFailed
        | ErrorCode::ClusterAuthorizationFailed
        | ErrorCode::TransactionalIdAuthorizationFailed => {
            "this client lacks a permission; `millrace security check` shows which"
        }
        // Only the answer to an automatic creation has no message.
        ErrorCode::PolicyViolation => {
            "the topic does not exist, and a policy forbids creating it with the default settings; \
             `millrace policies list --topic NAME` shows the rules"
        }
        // The broker's message only repeats the code.
        ErrorCode::CoordinatorNotAvailable => {
            return ": the group or transactional id has no coordinator yet; it needs a majority of \
                    the controllers, and offsets.topic.replication.factor brokers (for \
                    transactions, transaction.state.log.replication.factor)".to_owned();
        }
        _ => "",
    };
    match message.unwrap_or(known) {
        "" => String::new(),
        text => format!(": {text}"),
    }
}

impl ClientError {
    /// An error code of an answer, or `Ok` for none.
    pub fn check(code: i16, message: Option<String>) -> Result<(), ClientError> {
        match ErrorCode::from_code(code) {
            Some(ErrorCode::None) => Ok(()),
            Some(code) => Err(ClientError::Broker { code, message }),
            None => Err(ClientError::Codec(format!("unknown error code {code}"))),
        }
    }

    /// What a list of `what` lacks, by the tagged fields of the answer to [`Omissions::question`].
    ///
    /// # Errors
    /// [`ClientError::IncompleteList`] if it may lack entries that this client has a right to.
    pub fn check_list(fields: &TaggedFields, what: &'static str) -> Result<Omissions, ClientError> {
        let omissions = Omissions::of(fields);
        if omissions.lacks_verdict {
            Err(ClientError::IncompleteList { what })
        } else {
            Ok(omissions)
        }
    }

    /// A broker's error that has only a code and no message.
    pub(crate) fn of(code: ErrorCode) -> ClientError {
        ClientError::Broker { code, message: None }
    }

    pub(crate) fn too_old(what: impl Into<String>) -> ClientError {
        ClientError::TooOld { what: what.into() }
    }

    /// The broker's code, if a broker answered.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            ClientError::Broker { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Whether the connection failed on its login, its certificates or its protocol.
    pub(crate) fn is_refusal(&self) -> bool {
        matches!(self, ClientError::Login { .. } | ClientError::Network { .. })
            && !self.is_retriable()
    }

    /// Whether the same call may succeed later, after a look at fresh metadata.
    pub fn is_retriable(&self) -> bool {
        match self {
            // A peer that sent something other than a Kafka response is no broker, so no retry
            // helps.
            ClientError::Network { error, .. } => error.kind() != io::ErrorKind::InvalidData,
            ClientError::Broker { code, .. } => is_retriable(*code),
            _ => false,
        }
    }

    /// Whether the error is retriable or a timeout. After a timeout the request may have taken
    /// effect, so only a request that is safe to repeat may be sent again.
    pub fn is_temporary(&self) -> bool {
        self.is_retriable() || matches!(self, ClientError::Timeout { .. })
    }
}

/// Kafka's `RetriableException`s.
fn is_retriable(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::CorruptMessage
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::LeaderNotAvailable
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::RequestTimedOut
            | ErrorCode::ReplicaNotAvailable
            | ErrorCode::NetworkException
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::NotCoordinator
            | ErrorCode::NotEnoughReplicas
            | ErrorCode::NotEnoughReplicasAfterAppend
            | ErrorCode::NotController
            | ErrorCode::KafkaStorageError
            | ErrorCode::FetchSessionIdNotFound
            | ErrorCode::InvalidFetchSessionEpoch
            | ErrorCode::ListenerNotFound
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::UnknownLeaderEpoch
            | ErrorCode::OffsetNotAvailable
            | ErrorCode::PreferredLeaderNotAvailable
            | ErrorCode::ThrottlingQuotaExceeded
            | ErrorCode::UnknownTopicId
            | ErrorCode::InconsistentTopicId
            | ErrorCode::FetchSessionTopicIdError
            | ErrorCode::BrokerNotAvailable
            | ErrorCode::ShareSessionNotFound
            | ErrorCode::InvalidShareSessionEpoch
            | ErrorCode::ShareSessionLimitReached
            | ErrorCode::UnstableOffsetCommit
            | ErrorCode::ConcurrentTransactions
    )
}
