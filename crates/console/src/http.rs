//! The console's routes behind the login layer: the files of the pages, and the API.

use std::sync::Arc;

use axum::extract::Request;
use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use axum::{Extension, Json, Router};
use serde_json::Value;

use crate::api::{Call, ROUTES, Route};
use crate::error::{Error, Kind, Result};
use crate::limits::MAX_BODY_BYTES;
use crate::login::{self, Site, Visitor};
use crate::params::Params;
use crate::state::State;

const API_PREFIX: &str = "/api/";

/// The path, media type and content of each file of the pages.
static FILES: &[(&str, &str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/files.rs"));

/// Everything that the console's port serves.
pub fn routes(state: &Arc<State>) -> Router {
    let mut routes = Router::new().fallback(file);
    for route in ROUTES {
        let state = state.clone();
        let handler = move |Extension(visitor): Extension<Arc<Visitor>>, request: Request| {
            call(state, route, visitor, request)
        };
        // With `get` or `post`, axum would serve HEAD too, and answer other methods with 405.
        routes = routes.route(&format!("{API_PREFIX}{}", route.path), any(handler));
    }
    let site = Site {
        api_prefix: API_PREFIX,
        allowed_hosts: state.settings.allowed_hosts.clone(),
        is_https: state.key.is_some(),
        port: state.settings.port,
        features: vec![
            ("allow_changes", state.settings.allow_changes.into()),
            ("schema_registry", state.registry.is_some().into()),
        ],
    };
    login::protect(routes, state.logins.clone(), site)
}

/// Makes the checks that every handler of the API relies on, and runs the handler.
async fn call(
    state: Arc<State>,
    route: &'static Route,
    visitor: Arc<Visitor>,
    request: Request,
) -> Result<Json<Value>> {
    let (head, body) = request.into_parts();
    if head.method != route.method {
        return Err(unknown(&head.method, &head.uri));
    }
    let person = visitor.logged_in()?;
    let is_change = head.method != Method::GET;
    if is_change && !state.settings.allow_changes {
        return Err(Kind::ReadOnly.because(
            "This console is read-only; millrace.console.allow.changes=true allows changes.",
        ));
    }
    let _turn = state.requests.take().await?;
    let params = if is_change {
        Params::receive(body, MAX_BODY_BYTES, route.fields).await?
    } else {
        Params::of_query(&head.uri, route.fields)?
    };
    person.with_client(|client| (route.handler)(Call { state, client, params })).await.map(Json)
}

async fn file(method: Method, uri: Uri) -> Result<Response> {
    let path = if uri.path() == "/" { "/index.html" } else { uri.path() };
    let reads = matches!(method, Method::GET | Method::HEAD);
    let found = FILES.iter().find(|(known, ..)| *known == path).filter(|_| reads);
    let (_, media_type, content) = found.ok_or_else(|| unknown(&method, &uri))?;
    Ok(([(CONTENT_TYPE, *media_type)], *content).into_response())
}

fn unknown(method: &Method, uri: &Uri) -> Error {
    Kind::NotFound.because(format!("The console has no {method} {}.", uri.path()))
}
