//! Version 2 of the interface that Confluent's REST proxy, Redpanda, Karapace and Strimzi's bridge
//! share, with the formats `json`, `binary`, `avro`, `protobuf` and `jsonschema`.

mod consumers;
mod format;
mod instance;
mod instances;
mod metadata;
mod named;
mod produce;
mod records;

use std::sync::Arc;

use axum::routing::{delete, get, post};
use axum::{Extension, Router};

use super::call::Parameters;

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
        ("/records", get(records::of_instance)),
        ("/offsets", get(consumers::committed).post(consumers::commit)),
    ];
    let others = [
        ("/brokers", get(metadata::brokers)),
        ("/topics", get(metadata::topics)),
        ("/topics/{topic}", get(metadata::topic).post(produce::produce)),
        ("/topics/{topic}/partitions", get(metadata::partitions)),
        (partition, get(metadata::partition).post(produce::produce)),
        (&format!("{partition}/offsets"), get(metadata::offsets)),
        (&format!("{partition}/records"), get(records::of_partition)),
        ("/consumers/{group}", post(consumers::create)),
    ]
    .map(|(path, handlers)| (path.to_owned(), handlers));
    let of_instance = of_instance.map(|(rest, handlers)| (format!("{INSTANCE}{rest}"), handlers));
    let mut routes = Router::new().route("/", get(metadata::probe));
    for (path, handlers) in others.into_iter().chain(of_instance) {
        let handlers = handlers.layer(Extension(parameters_of(&path)));
        // Confluent's proxy ignores a slash at the end, and clients rely on that.
        routes = routes.route(&format!("{path}/"), handlers.clone()).route(&path, handlers);
    }
    routes.layer(Extension(Arc::new(instances::Instances::default())))
}

/// `async` allows an answer before the work is done. The gateway answers afterwards all the same.
fn parameters_of(path: &str) -> Parameters {
    let last = path.rsplit('/').next().unwrap_or_default();
    Parameters(match (last, path.starts_with(INSTANCE)) {
        ("records", true) => "timeout max_bytes",
        ("records", false) => "offset timeout max_bytes",
        ("offsets", true) | ("{topic}" | "{partition}", _) => "async",
        _ => "",
    })
}
