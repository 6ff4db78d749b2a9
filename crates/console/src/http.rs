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
        port: state.settings.port.number,
        features: vec![
            ("allow_changes", state.settings.allow_changes.into()),
            ("schema_registry", state.registry.is_external().into()),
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
    let principal = person.principal().clone();
    let handle = |client| (route.handler)(Call { state, client, principal, params });
    person.with_client(handle).await.map(Json)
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

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::net::IpAddr;
    use std::time::Duration;

    use futures::future::BoxFuture;
    use millrace_client::ClusterClient;
    use millrace_host::http::HttpClient;
    use millrace_host::{Host, Tasks};
    use millrace_model::{BrokerId, Principal};
    use millrace_security::Mechanism;
    use serde_json::Value;

    use crate::activity::{ActivityQuery, ClusterActivity};
    use crate::{Broker, ConfigKind, Console, DoctorLimits, KafkaListener, LISTENER, Restriction};

    /// A broker that does not serve clients yet.
    struct Starting;

    impl Broker for Starting {
        fn id(&self) -> BrokerId {
            BrokerId(1)
        }

        fn address(&self) -> Option<(String, u16)> {
            None
        }

        fn bypassed_acl(&self, _: &Principal, _: Option<IpAddr>) -> Option<String> {
            None
        }

        fn restriction(&self, _: ConfigKind, _: &str) -> Option<Restriction> {
            None
        }

        fn partition_count(&self) -> usize {
            0
        }

        fn examine(
            &self,
            _: ClusterClient,
            _: DoctorLimits,
        ) -> BoxFuture<'_, Result<Value, String>> {
            Box::pin(pending())
        }

        fn activity(&self, _: ActivityQuery) -> BoxFuture<'_, ClusterActivity> {
            Box::pin(pending())
        }
    }

    #[tokio::test]
    async fn the_origin_is_checked_before_the_route_and_the_route_before_the_session() {
        let tasks = Tasks::on(tokio::runtime::Handle::current());
        let host = Host::real(tasks.clone(), tasks);
        let listener = KafkaListener {
            mechanisms: vec![Mechanism::Plain],
            subject_claim: String::new(),
            trust: None,
        };
        let settings = |name: &str| (name == LISTENER).then_some("http://127.0.0.1:0");
        let console = Console::new(host.clone(), &settings, listener, Box::new(Starting)).unwrap();
        let url = console.start().await.unwrap();
        let client = HttpClient::new(&host, &url, None, Duration::from_secs(30), 1 << 20).unwrap();
        let own_page = [("x-millrace-console", "1")];
        for (method, path, status_of_own_page, status_of_other_site) in [
            ("GET", "/", 200, 200),
            ("HEAD", "/", 200, 200),
            ("POST", "/", 404, 404),
            ("GET", "/api", 404, 404),
            ("GET", "/api/", 404, 403),
            ("GET", "/api/session", 200, 403),
            ("GET", "/api/login", 404, 403),
            ("POST", "/api/logout", 200, 403),
            ("GET", "/api/topics", 401, 403),
            ("GET", "/api/topics/", 404, 403),
            ("GET", "/%61pi/topics", 404, 404),
            ("HEAD", "/api/topics", 404, 403),
            ("POST", "/api/topics", 404, 403),
            ("POST", "/api/topics/create", 401, 403),
        ] {
            let status = async |headers: &[(&str, &str)]| {
                client.call(method, path, headers, "".into()).await.unwrap().0
            };
            assert_eq!(status(&own_page).await, status_of_own_page, "{method} {path}");
            assert_eq!(status(&[]).await, status_of_other_site, "{method} {path}");
        }
    }
}
