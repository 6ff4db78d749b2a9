//! The port of the schema registry. It passes each call to a broker, with the login of its caller (SCHEMA-1).

use axum::Router;
use axum::extract::{FromRequest, Request};
use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::any;

use super::call::{Call, check_text};
use super::error::{Error, Result};

/// The media type of the registry's answers.
pub const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";

/// All paths. Health checks ask for `/`, which needs no login.
pub fn routes() -> Router {
    let probe = any(async || ([(CONTENT_TYPE, MEDIA_TYPE)], "{}"));
    Router::new().route("/", probe).route("/{*path}", any(pass_on))
}

async fn pass_on(mut request: Request) -> Result<Response> {
    // The registry reads the path and the query by its own rules. A token is for the login alone.
    let pairs = request.uri().query().unwrap_or_default().split('&');
    let (tokens, query): (Vec<_>, Vec<_>) =
        pairs.partition(|pair| pair.starts_with("access_token="));
    let [login, path] =
        [tokens, query].map(|pairs| format!("{}?{}", request.uri().path(), pairs.join("&")));
    *request.uri_mut() = login.parse().map_err(|_| Error::invalid("The URL is malformed."))?;
    if i16::try_from(path.len().max(request.method().as_str().len())).is_err() {
        return Err(Error::new(414, "The URL is too long."));
    }
    let mut call = Call::from_request(request, &()).await?;
    let body = call.body().await.map_err(|error| match error.status {
        StatusCode::PAYLOAD_TOO_LARGE => Error::new(42209, error.message),
        _ => error,
    })?;
    check_text(&body)?;
    call.state.check_answer_memory(&call.caller)?;
    let method = if call.head.method == Method::HEAD { "GET" } else { call.head.method.as_str() };
    let answer = call.session.client.call_registry(method, &path, &body).await?;
    let status = StatusCode::from_u16(answer.status).unwrap_or(StatusCode::BAD_GATEWAY);
    let media_type = if call.header("accept") == Some("application/json") {
        "application/json"
    } else {
        MEDIA_TYPE
    };
    Ok((status, [(CONTENT_TYPE, media_type)], call.charged_answer(answer.body.into()))
        .into_response())
}
