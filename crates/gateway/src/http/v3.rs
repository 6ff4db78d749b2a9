//! Version 3 of the interface of Confluent's REST proxy, as far as producers need it.

mod clusters;
mod produce;
mod record;
mod splitter;

use axum::routing::{get, post};
use axum::{Extension, Router};

use super::call::Parameters;

/// The proxy has the first prefix; Confluent's brokers and its cloud have the second.
pub const PREFIXES: [&str; 2] = ["/v3/", "/kafka/v3/"];

/// All routes of the interface.
pub fn routes() -> Router {
    let mut routes = Router::new();
    for prefix in PREFIXES {
        for (path, handlers) in [
            ("clusters", get(clusters::list)),
            ("clusters/{cluster}", get(clusters::one)),
            ("clusters/{cluster}/topics/{topic}/records", post(produce::produce)),
        ] {
            routes = routes
                .route(&format!("{prefix}{path}/"), handlers.clone())
                .route(&format!("{prefix}{path}"), handlers);
        }
    }
    routes.layer(Extension(Parameters("")))
}
