//! The reasons by which refused clients are counted.

/// Why a client was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalReason {
    /// The version of its request is older than any that is served.
    OldVersion,
    /// The listener does not serve the API, or not in so new a version.
    UnsupportedApi,
    /// It speaks TLS to a listener without TLS.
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
    /// Its address connects too often.
    ConnectionRate,
    /// There was no memory for its request.
    Memory,
    /// Its group is full.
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

    /// Its name in the metric and in the log.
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
