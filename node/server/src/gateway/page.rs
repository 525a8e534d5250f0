//! Serves the read-only web page at `/ui/`, which consists of embedded static files and the JSON documents
//! that they display.
//!
//! The page shows addresses, users and keys. By default it is therefore served only to the node's own machine,
//! even if the port is open for Prometheus. The `Host` header is checked too, because any web site can make its
//! own name resolve to a loopback address (DNS rebinding).

use crate::admin::Overview;
use crate::admin::documents::Query;
use crate::admin::key_text::{stored_key, unescape};
use crate::admin::page::Visitor;
use crate::admin::space::SpaceQuery;
use axum::extract::{ConnectInfo, RawQuery, Request, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{MethodRouter, get};
use axum::{Extension, Router};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use flotilla_config::exit::{Code, Failure};
use flotilla_config::options::PageAccess;
use serde_json::{Value, json};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self' data:; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// The data source and the access setting of the web page. The default value has no data source.
#[derive(Clone, Default)]
pub struct Page {
    pub(crate) access: PageAccess,
    /// The source of the JSON documents. `None` while the node does not belong to a cluster.
    pub(crate) source: Option<Arc<Overview>>,
}

pub(super) fn routes(page: Page) -> Router {
    let file =
        |kind: &'static str, text: &'static str| get(async move || ([(header::CONTENT_TYPE, kind)], text));
    let script = |text| file("text/javascript; charset=utf-8", text);
    Router::new()
        .route("/ui", get(async || Redirect::temporary("ui/")))
        .route(
            "/ui/",
            file("text/html; charset=utf-8", include_str!("page/index.html")),
        )
        .route("/ui/app.js", script(include_str!("page/app.js")))
        .route("/ui/commands.js", script(include_str!("page/commands.js")))
        .route("/ui/connection.js", script(include_str!("page/connection.js")))
        .route("/ui/elements.js", script(include_str!("page/elements.js")))
        .route("/ui/fetch.js", script(include_str!("page/fetch.js")))
        .route("/ui/format.js", script(include_str!("page/format.js")))
        .route("/ui/health.js", script(include_str!("page/health.js")))
        .route("/ui/requests.js", script(include_str!("page/requests.js")))
        .route("/ui/space.js", script(include_str!("page/space.js")))
        .route("/ui/timeline.js", script(include_str!("page/timeline.js")))
        .route(
            "/ui/style.css",
            file("text/css; charset=utf-8", include_str!("page/style.css")),
        )
        .route("/ui/nodes.json", document(Query::Nodes))
        .route("/ui/stats.json", document(Query::NodeStats))
        .route("/ui/ranges.json", get(ranges))
        .route("/ui/connection.json", get(connection))
        .route("/ui/locate.json", get(locate))
        .route("/ui/heat.json", get(heat))
        .route("/ui/requests.json", get(requests))
        .route("/ui/space.json", get(space))
        .route("/ui/timeline.json", get(timeline))
        .route("/ui/status.json", document(Query::Status))
        .route_layer(from_fn_with_state(page.access, guard))
        .with_state(page.source)
}

async fn guard(
    State(access): State<PageAccess>,
    ConnectInfo(caller): ConnectInfo<SocketAddr>,
    request: Request,
    next: Next,
) -> Response {
    let host = request
        .headers()
        .get(header::HOST)
        .and_then(|host| host.to_str().ok());
    let mut response = match refusal(access, caller.ip(), host) {
        Some(why) => (StatusCode::FORBIDDEN, why).into_response(),
        None => next.run(request).await,
    };
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "no-store"),
    ] {
        response
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
    }
    response
}

fn refusal(access: PageAccess, caller: IpAddr, host: Option<&str>) -> Option<&'static str> {
    let is_loopback = |address: IpAddr| address.to_canonical().is_loopback();
    let host = host.and_then(|host| host.parse::<Authority>().ok());
    let is_local = host.is_some_and(|host| {
        let name = host.host().trim_matches(['[', ']']);
        name.eq_ignore_ascii_case("localhost") || name.parse().is_ok_and(is_loopback)
    });
    match access {
        PageAccess::Any => None,
        PageAccess::Loopback if is_local && is_loopback(caller) => None,
        PageAccess::Loopback => Some(
            "this page is served only to the node's own machine, as localhost: forward the port with \
             `ssh -L`, or set page.access to `any`\n",
        ),
        PageAccess::None => Some("this page is disabled because page.access is `none`\n"),
    }
}

type PageState = State<Option<Arc<Overview>>>;

/// Returns a route that serves the document of `query`, as `-o json` prints it.
fn document(query: Query) -> MethodRouter<Option<Arc<Overview>>> {
    get(
        async move |State(source): PageState, Extension(visitor): Extension<Visitor>| {
            json(source, async |source| {
                Some(answer(source, query, visitor).await?.ok()?.to_string())
            })
            .await
        },
    )
}

/// Builds a document off the gateways' thread. Returns `None` if the node is stopping.
async fn answer(source: Arc<Overview>, query: Query, visitor: Visitor) -> Option<Result<Value, Failure>> {
    let runtime = source.runtime.clone();
    runtime.spawn(source.page_document(query, visitor)).await.ok()
}

async fn ranges(State(source): PageState, Extension(visitor): Extension<Visitor>) -> Response {
    json(source, |source| source.ranges_json(visitor)).await
}

async fn requests(State(source): PageState, Extension(visitor): Extension<Visitor>) -> Response {
    json(source, async |source| Some(source.requests_json(visitor).await)).await
}

async fn connection(State(source): PageState) -> Response {
    json(source, async |source| {
        Some(source.connection_json().await.to_string())
    })
    .await
}

/// Decodes a key in a query, which is its escaped text in URL-safe Base64.
fn key_text(parameter: &str) -> Option<String> {
    String::from_utf8(URL_SAFE_NO_PAD.decode(parameter).ok()?).ok()
}

async fn locate(
    State(source): PageState,
    Extension(visitor): Extension<Visitor>,
    RawQuery(query): RawQuery,
) -> Response {
    let Some(text) = query.and_then(|query| key_text(query.strip_prefix("key=")?)) else {
        let text = "invalid query: use ?key= with the key in URL-safe Base64\n";
        return (StatusCode::BAD_REQUEST, text).into_response();
    };
    let locate = async |source| {
        let located = match stored_key(&text, unescape) {
            Ok(key) => answer(source, Query::Locate { keys: vec![key] }, visitor).await?,
            Err(reason) => Err(Failure::new(Code::Usage, reason)),
        };
        // A search that is still being typed is often malformed, so its reason is a result and not a failed request.
        Some(
            located
                .unwrap_or_else(|failure| json!({ "reason": failure.message }))
                .to_string(),
        )
    };
    json(source, locate).await
}

/// Parses the query of `space.json`. Returns `None` if it is malformed.
pub(crate) fn space_query(query: &str) -> Option<SpaceQuery> {
    let mut parsed = SpaceQuery::default();
    for parameter in query.split_terminator('&') {
        match parameter.split_once('=')? {
            ("prefix", prefix) => parsed.within = stored_key(&key_text(prefix)?, unescape).ok()?,
            ("maxAgeMs", age) => parsed.max_age_ms = Some(age.parse().ok()?),
            ("exact", is_exact) => parsed.is_exact = is_exact.parse().ok()?,
            _ => return None,
        }
    }
    Some(parsed)
}

async fn space(
    State(source): PageState,
    Extension(visitor): Extension<Visitor>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Response {
    // Another site cannot read the response, but its requests would keep all nodes measuring.
    let site = headers.get("sec-fetch-site");
    if site.is_some_and(|site| site == "cross-site" || site == "same-site") {
        return (
            StatusCode::FORBIDDEN,
            "only the status page may request a measurement\n",
        )
            .into_response();
    }
    let Some(query) = space_query(&query.unwrap_or_default()) else {
        let text = "invalid query: use prefix= with a prefix in URL-safe Base64, maxAgeMs=N and exact=true\n";
        return (StatusCode::BAD_REQUEST, text).into_response();
    };
    json(source, async |source| {
        Some(source.space_json(query, visitor).await.to_string())
    })
    .await
}

async fn timeline(State(source): PageState, Extension(visitor): Extension<Visitor>) -> Response {
    json(source, async |source| {
        let names = source.key_names(&visitor);
        Some(source.timeline_json(names).await.to_string())
    })
    .await
}

async fn heat(
    State(source): PageState,
    Extension(visitor): Extension<Visitor>,
    RawQuery(query): RawQuery,
) -> Response {
    let of_hours = match query.as_deref() {
        None | Some("span=minutes") => false,
        Some("span=hours") => true,
        Some(_) => {
            let text = "invalid query: use ?span=minutes or ?span=hours\n";
            return (StatusCode::BAD_REQUEST, text).into_response();
        }
    };
    json(source, |source| source.heat_json(of_hours, visitor)).await
}

/// Responds with the document that `write` returns, or with an error if the node cannot provide it.
async fn json<F>(source: Option<Arc<Overview>>, write: impl FnOnce(Arc<Overview>) -> F) -> Response
where
    F: Future<Output = Option<String>>,
{
    if let Some(source) = source
        && let Some(text) = write(source).await
    {
        return ([(header::CONTENT_TYPE, "application/json")], text).into_response();
    }
    let text = "this node belongs to no cluster yet\n";
    (StatusCode::SERVICE_UNAVAILABLE, text).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn by_default_both_the_caller_and_the_host_it_names_must_be_this_machine() {
        let is_shown = |access, caller: &str, host| refusal(access, caller.parse().unwrap(), host).is_none();
        for (caller, host) in [
            ("127.0.0.1", "localhost:7401"),
            ("::1", "[::1]:9"),
            ("::ffff:127.0.0.1", "127.0.0.1"),
        ] {
            assert!(
                is_shown(PageAccess::Loopback, caller, Some(host)),
                "{caller} {host}"
            );
            assert!(!is_shown(PageAccess::None, caller, Some(host)));
        }
        for (caller, host) in [
            ("192.0.2.1", Some("localhost")),
            ("127.0.0.1", Some("localhost.example:7401")),
            ("127.0.0.1", None),
        ] {
            assert!(!is_shown(PageAccess::Loopback, caller, host), "{caller} {host:?}");
            assert!(is_shown(PageAccess::Any, caller, host));
        }
    }
}
