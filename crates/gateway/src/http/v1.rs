//! Our own routes. Their description is generated from the handlers.

mod cursor;
mod keys;
mod page;
mod produce;
mod queues;
mod reader;
mod record;
mod tail;

use axum::Router;
use axum::http::header::CONTENT_TYPE;
use axum::routing::get;
use bytes::Bytes;
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityRequirement, SecurityScheme};
use utoipa::openapi::{Info, OpenApi, Paths};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// All routes below `/v1`. The description needs no login; it says nothing of the cluster.
pub fn routes() -> Router {
    let (routes, description) = described();
    let text = Bytes::from(description.to_json().expect("all keys of the description are texts"));
    let serve = move || std::future::ready(([(CONTENT_TYPE, "application/json")], text.clone()));
    routes.route("/v1/openapi.json", get(serve))
}

fn described() -> (Router, OpenApi) {
    let info = Info::new("Millrace", env!("CARGO_PKG_VERSION"));
    let (routes, mut description) = OpenApiRouter::with_openapi(OpenApi::new(info, Paths::new()))
        .routes(routes!(produce::produce))
        .routes(routes!(page::read))
        .routes(routes!(keys::look_up))
        .routes(routes!(queues::receive))
        .routes(routes!(queues::acknowledge))
        .split_for_parts();
    // The router's wildcard is no notation of OpenAPI.
    let paths = std::mem::take(&mut description.paths.paths).into_iter();
    description.paths.paths = paths.map(|(path, item)| (path.replace("{*", "{"), item)).collect();
    for (name, scheme) in [("password", HttpAuthScheme::Basic), ("token", HttpAuthScheme::Bearer)] {
        let components = description.components.get_or_insert_default();
        components.add_security_scheme(name, SecurityScheme::Http(Http::new(scheme)));
        let required = SecurityRequirement::new(name, Vec::<String>::new());
        description.security.get_or_insert_default().push(required);
    }
    (routes, description)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_description_defines_every_schema_that_it_names() {
        let (_, description) = described();
        let text = description.to_json().unwrap();
        let schemas = description.components.unwrap().schemas;
        let named = Vec::from_iter(text.split("#/components/schemas/").skip(1));
        assert!(!named.is_empty());
        for name in named.iter().filter_map(|rest| rest.split('"').next()) {
            assert!(schemas.contains_key(name), "{name}");
        }
    }
}
