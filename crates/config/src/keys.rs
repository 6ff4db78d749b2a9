//! One [`Key`](crate::Key) for each row of `properties.tsv` that is obeyed, made by the build.

/// The settings of a node.
pub mod broker {
    include!(concat!(env!("OUT_DIR"), "/broker.rs"));
}

/// The settings of a topic.
pub mod topic {
    include!(concat!(env!("OUT_DIR"), "/topic.rs"));
}

/// The settings of one group.
pub mod one_group {
    include!(concat!(env!("OUT_DIR"), "/group.rs"));
}

/// The settings of a subscription to the metrics of clients.
pub mod client_metrics {
    include!(concat!(env!("OUT_DIR"), "/client-metrics.rs"));
}
