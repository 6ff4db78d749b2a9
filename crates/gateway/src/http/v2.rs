//! Version 2 of the interface that Confluent's REST proxy, Redpanda, Karapace and Strimzi's bridge
//! share, with the formats `json` and `binary`. Formats that need a schema registry are refused.

mod consumers;
mod format;
mod instance;
mod instances;
mod metadata;
mod produce;

use std::sync::Arc;

use axum::routing::{delete, get, post};
use axum::{Extension, Router};

const INSTANCE: &str = "/consumers/{group}/instances/{consumer}";

/// All routes of the interface.
pub fn routes() -> Router {
    let partition = "/topics/{topic}/partitions/{partition}";
    let subscription = get(consumers::subscription).post(consumers::subscribe);
    let of_instance = [
        ("", delete(consumers::delete)),
        ("/subscription", subscription.delete(consumers::unsubscribe)),
        ("/assignments", get(consumers::assignments).post(consumers::assign)),
        ("/positions", post(consumers::seek)),
        ("/positions/{end}", post(consumers::seek_to_end)),
        ("/records", get(consumers::records)),
        ("/offsets", get(consumers::committed).post(consumers::commit)),
    ];
    let others = [
        ("/brokers", get(metadata::brokers)),
        ("/topics", get(metadata::topics)),
        ("/topics/{topic}", get(metadata::topic).post(produce::produce)),
        ("/topics/{topic}/partitions", get(metadata::partitions)),
        (partition, get(metadata::partition).post(produce::produce)),
        (&format!("{partition}/offsets"), get(metadata::offsets)),
        ("/consumers/{group}", post(consumers::create)),
    ]
    .map(|(path, handlers)| (path.to_owned(), handlers));
    let of_instance = of_instance.map(|(rest, handlers)| (format!("{INSTANCE}{rest}"), handlers));
    let mut routes = Router::new();
    for (path, handlers) in others.into_iter().chain(of_instance) {
        // Confluent's proxy ignores a slash at the end, and clients rely on that.
        routes = routes.route(&format!("{path}/"), handlers.clone()).route(&path, handlers);
    }
    routes.layer(Extension(Arc::new(instances::Instances::default())))
}
