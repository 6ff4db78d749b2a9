//! The reasons by which refused clients are counted.

/// Why a client was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalReason {
    /// The version of the client's request is older than any that is served.
    OldVersion,
    /// The listener does not serve the API, or not in so new a version.
    UnsupportedApi,
    /// The client speaks TLS to a listener without TLS.
    Tls,
    /// A frame exceeds `socket.request.max.bytes`.
    FrameSize,
    /// An array or a whole request has too many elements.
    Elements,
    /// A text is too long.
    TextLength,
    /// A frame is not a request.
    Malformed,
    /// There are too many connections.
    Connections,
    /// The client's address connects too often.
    ConnectionRate,
    /// A budget of memory had no room for the client's request.
    Memory,
    /// The client's group is full.
    GroupSize,
}

impl RefusalReason {
    /// Every reason.
    pub const ALL: [RefusalReason; 11] = [
        RefusalReason::OldVersion,
        RefusalReason::UnsupportedApi,
        RefusalReason::Tls,
        RefusalReason::FrameSize,
        RefusalReason::Elements,
        RefusalReason::TextLength,
        RefusalReason::Malformed,
        RefusalReason::Connections,
        RefusalReason::ConnectionRate,
        RefusalReason::Memory,
        RefusalReason::GroupSize,
    ];

    /// The reason's name in the metric and in the log.
    pub fn label(self) -> &'static str {
        match self {
            RefusalReason::OldVersion => "old_version",
            RefusalReason::UnsupportedApi => "unsupported_api",
            RefusalReason::Tls => "tls",
            RefusalReason::FrameSize => "frame_size",
            RefusalReason::Elements => "elements",
            RefusalReason::TextLength => "text_length",
            RefusalReason::Malformed => "malformed",
            RefusalReason::Connections => "connections",
            RefusalReason::ConnectionRate => "connection_rate",
            RefusalReason::Memory => "memory",
            RefusalReason::GroupSize => "group_size",
        }
    }
}
