//! Why the gateway refuses a message or ends a connection, and the codes that say so.

/// A refusal. Its text is for the operator's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Reason {
    #[error("the packet is malformed; does the device speak MQTT, and agree with the port on TLS?")]
    Malformed,
    #[error("the packet is not allowed at this point")]
    ProtocolError,
    #[error("the gateway speaks MQTT 3.1, 3.1.1 and 5 only")]
    UnknownVersion,
    #[error("a device that wants to keep its session needs a client id")]
    NoClientId,
    #[error("the brokers refuse the name or the password")]
    BadLogin,
    #[error("the gateway takes a name and a password, and no other method of authentication")]
    BadLoginMethod,
    #[error("the user lacks a permission; `millrace security check` names the rule")]
    NotAuthorized,
    #[error("the cluster does not respond")]
    Unavailable,
    #[error("the device has been silent for too long")]
    Silent,
    #[error("another connection has the same user and client id")]
    TakenOver,
    #[error("no route matches the MQTT topic; add one to millrace.gateway.mqtt.routes")]
    NoRoute,
    #[error("the device does not release its messages of QoS 2")]
    TooManyUnreleased,
    #[error("the gateway takes no topic aliases")]
    TopicAlias,
    #[error(
        "the packet is above millrace.gateway.mqtt.max.packet.bytes, is a CONNECT above 8 KiB, or \
         has more than 60,000 filters or a will with more than 64 user properties"
    )]
    TooLarge,
    #[error("the topic does not take this record, because of its max.message.bytes or its schema")]
    Rejected,
    #[error(
        "the message is above millrace.gateway.mqtt.max.packet.bytes, or has more than 64 user properties"
    )]
    Oversized,
    #[error("the message is above the maximum packet size that this subscriber has asked for")]
    AboveDeviceLimit,
    #[error("the route's topic does not exist; create it")]
    NoTopic,
    #[error("the subscriber has not yet received messages that may have been erased or deleted")]
    Outdated,
    #[error("the routes of a subscription have changed, so the device must subscribe again")]
    RoutesChanged,
    #[error("the route's topic is missing or fails, and the message has QoS 0")]
    TopicFails,
    #[error(
        "the subscriber does not keep up with its messages; narrow its filters, or use a Kafka consumer"
    )]
    TooSlow,
    #[error("the filter is above 1,024 bytes, or the memory for the user's filters is used up")]
    TooManyFilters,
    #[error("the gateway has no shared subscriptions; use a consumer group or a queue")]
    SharedSubscription,
}

impl Reason {
    /// The reason code of version 5 (section 2.4).
    pub fn code(self) -> u8 {
        match self {
            Reason::Malformed => 0x81,
            Reason::ProtocolError => 0x82,
            Reason::Rejected | Reason::Oversized => 0x83,
            Reason::UnknownVersion => 0x84,
            Reason::NoClientId => 0x85,
            Reason::BadLogin => 0x86,
            Reason::NotAuthorized => 0x87,
            // "Server busy": unlike "Server unavailable", DISCONNECT may carry it too.
            Reason::Unavailable | Reason::TopicFails => 0x89,
            Reason::BadLoginMethod => 0x8C,
            Reason::Silent => 0x8D,
            Reason::TakenOver => 0x8E,
            Reason::NoRoute | Reason::NoTopic => 0x90,
            Reason::RoutesChanged => 0x98,
            Reason::TooManyUnreleased => 0x93,
            Reason::TopicAlias => 0x94,
            Reason::TooLarge | Reason::AboveDeviceLimit => 0x95,
            Reason::TooSlow | Reason::Outdated | Reason::TooManyFilters => 0x97,
            Reason::SharedSubscription => 0x9E,
        }
    }

    /// The return code of a CONNACK of version 3.1.1 (section 3.2.2.3), if there is one.
    pub fn return_code(self) -> Option<u8> {
        match self {
            Reason::UnknownVersion => Some(1),
            Reason::NoClientId => Some(2),
            Reason::Unavailable => Some(3),
            Reason::BadLogin => Some(4),
            Reason::NotAuthorized => Some(5),
            _ => None,
        }
    }
}
