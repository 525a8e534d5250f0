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
use crate::admin::space::{PREFIXES_MAX, SpaceQuery};
use axum::extract::{ConnectInfo, Request, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use axum::{Extension, Router};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use flotilla_access::KeyNames;
use flotilla_config::exit::{Code, Failure};
use flotilla_config::options::PageAccess;
use serde_json::json;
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

/// The static files, each with its path.
const FILES: &[(&str, &str)] = &[
    ("/ui/", include_str!("page/index.html")),
    ("/ui/app.js", include_str!("page/app.js")),
    ("/ui/commands.js", include_str!("page/commands.js")),
    ("/ui/connection.js", include_str!("page/connection.js")),
    ("/ui/elements.js", include_str!("page/elements.js")),
    ("/ui/fetch.js", include_str!("page/fetch.js")),
    ("/ui/format.js", include_str!("page/format.js")),
    ("/ui/health.js", include_str!("page/health.js")),
    ("/ui/requests.js", include_str!("page/requests.js")),
    ("/ui/space.js", include_str!("page/space.js")),
    ("/ui/tenants.js", include_str!("page/tenants.js")),
    ("/ui/timeline.js", include_str!("page/timeline.js")),
    ("/ui/style.css", include_str!("page/style.css")),
];

/// The paths that [`document`] serves.
const DOCUMENTS: &[&str] = &[
    "/ui/commands.json",
    "/ui/connection.json",
    "/ui/heat.json",
    "/ui/locate.json",
    "/ui/nodes.json",
    "/ui/ranges.json",
    "/ui/slow.json",
    "/ui/space.json",
    "/ui/stats.json",
    "/ui/status.json",
    "/ui/tenants.json",
    "/ui/timeline.json",
    "/ui/top.json",
];

/// The number of hot keys, and of slow requests, that the page lists.
const LISTED: u32 = 10;

/// The status and the text of a response that has no document.
type Refusal = (StatusCode, &'static str);

const NO_CLUSTER: Refusal = (
    StatusCode::SERVICE_UNAVAILABLE,
    "this node belongs to no cluster yet\n",
);

/// Returns all paths of the page.
pub(super) fn paths() -> impl Iterator<Item = &'static str> {
    let files = FILES.iter().map(|(path, _)| *path);
    files.chain(DOCUMENTS.iter().copied()).chain(["/ui"])
}

pub(super) fn routes(page: Page) -> Router {
    let mut router = Router::new().route("/ui", get(async || Redirect::temporary("ui/")));
    for &(path, text) in FILES {
        let kind = match path.rsplit('.').next() {
            Some("js") => "text/javascript; charset=utf-8",
            Some("css") => "text/css; charset=utf-8",
            _ => "text/html; charset=utf-8",
        };
        router = router.route(path, get(async move || ([(header::CONTENT_TYPE, kind)], text)));
    }
    for path in DOCUMENTS {
        router = router.route(path, get(document));
    }
    let guarded = router.route_layer(from_fn_with_state(page.access, guard));
    guarded.with_state(page.source)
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

/// Responds with the document that `uri` names.
async fn document(
    State(source): State<Option<Arc<Overview>>>,
    Extension(visitor): Extension<Visitor>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Refusal> {
    let source = source.ok_or(NO_CLUSTER)?;
    let names = source.key_names(&visitor);
    let parameters = uri.query().unwrap_or_default();
    let json = match uri.path() {
        "/ui/commands.json" => Some(source.commands_json().await.to_string()),
        "/ui/connection.json" => Some(source.connection_json().await.to_string()),
        "/ui/heat.json" => heat(source, parameters, names).await?,
        "/ui/locate.json" => locate(source, parameters, names).await?,
        "/ui/ranges.json" => source.ranges_json(names).await,
        "/ui/timeline.json" => Some(source.timeline_json(names).await.to_string()),
        path => {
            let query = match path {
                "/ui/nodes.json" => Query::Nodes,
                "/ui/slow.json" => Query::Slow {
                    limit: LISTED,
                    slowest: false,
                    reset: false,
                },
                "/ui/space.json" => space(parameters, &headers, &names)?,
                "/ui/stats.json" => Query::NodeStats,
                "/ui/tenants.json" => Query::Tenants { only: None },
                "/ui/top.json" => Query::Top { limit: LISTED },
                "/ui/status.json" => Query::Status,
                _ => return Err((StatusCode::NOT_FOUND, "there is no such document\n")),
            };
            answer(source, query, names).await.and_then(Result::ok)
        }
    };
    Ok((
        [(header::CONTENT_TYPE, "application/json")],
        json.ok_or(NO_CLUSTER)?,
    )
        .into_response())
}

/// Builds a document off the gateways' thread, as `-o json` prints it. Returns `None` if the node is stopping.
async fn answer(source: Arc<Overview>, query: Query, names: KeyNames) -> Option<Result<String, Failure>> {
    let runtime = source.runtime.clone();
    let document = runtime.spawn(source.document(query, names, None)).await.ok()?;
    Some(document.map(|document| document.json.to_string()))
}

/// Decodes a key in a query, which is its escaped text in URL-safe Base64.
fn key_text(parameter: &str) -> Option<String> {
    String::from_utf8(URL_SAFE_NO_PAD.decode(parameter).ok()?).ok()
}

async fn locate(source: Arc<Overview>, parameters: &str, names: KeyNames) -> Result<Option<String>, Refusal> {
    let usage = "invalid query: use ?key= with the key in URL-safe Base64\n";
    let text = parameters.strip_prefix("key=").and_then(key_text);
    let located = match stored_key(&text.ok_or((StatusCode::BAD_REQUEST, usage))?, unescape) {
        Ok(key) => answer(source, Query::Locate { keys: vec![key] }, names).await,
        Err(reason) => Some(Err(Failure::new(Code::Usage, reason))),
    };
    // A search that is still being typed is often malformed, so its reason is a result and not a failed request.
    let reason = |failure: Failure| json!({ "reason": failure.message }).to_string();
    Ok(located.map(|located| located.unwrap_or_else(reason)))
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

/// Returns the query of `space.json` for a visitor who may see `names`.
fn space(parameters: &str, headers: &HeaderMap, names: &KeyNames) -> Result<Query, Refusal> {
    // Another site cannot read the response, but its requests would keep all nodes measuring.
    let site = headers.get("sec-fetch-site");
    if site.is_some_and(|site| site == "cross-site" || site == "same-site") {
        return Err((
            StatusCode::FORBIDDEN,
            "only the status page may request a measurement\n",
        ));
    }
    let usage = "invalid query: use prefix= with a prefix in URL-safe Base64, maxAgeMs=N and exact=true\n";
    let mut query = space_query(parameters).ok_or((StatusCode::BAD_REQUEST, usage))?;
    query.is_paced = true;
    query.with_keys = names.shows_all();
    if !query.with_keys {
        // The size of a prefix would reveal whether its keys exist.
        query.within.clear();
        // A visitor without a login must not keep all nodes reading every key.
        query.is_exact = false;
    }
    let prefixes = PREFIXES_MAX;
    Ok(Query::Space { query, prefixes })
}

async fn heat(source: Arc<Overview>, parameters: &str, names: KeyNames) -> Result<Option<String>, Refusal> {
    let usage = "invalid query: use ?span=minutes or ?span=hours\n";
    let of_hours = match parameters {
        "" | "span=minutes" => false,
        "span=hours" => true,
        _ => return Err((StatusCode::BAD_REQUEST, usage)),
    };
    let write = move || source.heat_json(of_hours, &names).to_string();
    Ok(tokio::task::spawn_blocking(write).await.ok())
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
