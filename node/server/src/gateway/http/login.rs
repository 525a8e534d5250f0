//! Assigns a right to every path of the HTTP port, and checks the logins that `http.login` requires.
//!
//! A path that [`routes`] does not list is never served, so a new route cannot be left unprotected by mistake.

use super::connections::LoggedIn;
use crate::admin::page::Visitor;
use crate::gateway::page;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flotilla_access::{Actor, EventKind, Guard, Port, Right, User};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The delay of the response to a failed login, which slows down guessing.
const FAILURE_DELAY: Duration = Duration::from_millis(100);
/// The right that a client needs to see why a health check fails.
const REASONS: Right = Right::Inspect;

/// The paths outside the status page, each with the right that it requires. A path without a right is open to anonymous clients.
const ROUTES: &[(&str, Option<Right>)] = &[
    ("/", None),
    ("/livez", None),
    ("/readyz", None),
    ("/metrics", Some(Right::Inspect)),
];

/// Returns all paths, each with the right that it requires.
fn routes() -> impl Iterator<Item = (&'static str, Option<Right>)> {
    let of_page = page::paths().map(|path| (path, Some(Right::Inspect)));
    ROUTES.iter().copied().chain(of_page)
}

/// Whether the HTTP port requires a login, and the users who can log in.
#[derive(Clone, Debug)]
pub enum Login {
    /// Every client has all rights.
    Off,
    /// A login is required, but the node belongs to no cluster and therefore knows no users.
    NoUsers,
    /// A login is required, and is checked against this guard's users.
    Users(Arc<Guard>),
}

/// A request extension that says how much a health check may reveal to the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Detail {
    /// The client sees only the names of the checks that fail.
    Names,
    /// The client also sees their reasons, which can name files, ranges and nodes.
    Reasons,
}

/// The reason why a request does not have a right.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rejection {
    NoUsers,
    NoCredentials,
    WrongCredentials,
    Lacks(Right),
}

/// Passes a request on if its path is open, or if its user has the path's right.
pub(super) async fn check(
    State(login): State<Login>,
    ConnectInfo(client): ConnectInfo<SocketAddr>,
    mut request: Request,
    next: Next,
) -> Response {
    let Some((path, right)) = routes().find(|(path, _)| *path == request.uri().path()) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let credentials = request.headers_mut().remove(header::AUTHORIZATION);
    let outcome = match (&login, credentials) {
        (Login::Off, _) => Ok(None),
        (Login::NoUsers, _) => Err(Rejection::NoUsers),
        (Login::Users(_), None) => Err(Rejection::NoCredentials),
        (Login::Users(guard), Some(header)) => {
            authorize(guard, client, header.as_bytes(), path, right).map(Some)
        }
    };
    if matches!(outcome, Err(Rejection::WrongCredentials)) {
        // pace: The delay slows down guessing. It applies to open paths too, because they reveal a valid login.
        tokio::time::sleep(FAILURE_DELAY).await;
    }
    let detail = match (&outcome, right) {
        (Ok(_), _) => Detail::Reasons,
        (Err(_), None) => Detail::Names,
        (Err(rejection), Some(_)) => return rejection.into_response(),
    };
    request.extensions_mut().insert(detail);
    let user = outcome.ok().flatten();
    let is_logged_in = user.is_some();
    let visitor = user.map_or(Visitor::Anonymous(client.ip()), Visitor::User);
    request.extensions_mut().insert(visitor);
    let mut response = next.run(request).await;
    if is_logged_in {
        response.extensions_mut().insert(LoggedIn);
    }
    response
}

/// Checks the value of an `Authorization` header, and records a failure in the security log. Returns the
/// user.
fn authorize(
    guard: &Guard,
    address: SocketAddr,
    header: &[u8],
    path: &str,
    right: Option<Right>,
) -> Result<Arc<User>, Rejection> {
    let policy = guard.policy();
    let (name, password) = basic_credentials(header).unwrap_or_default();
    let record = |kind, result: &str| {
        let actor = Actor {
            port: Port::Http,
            address,
            // An unknown name may be a password that was typed into the wrong field.
            user: policy.user(&name).map(|_| name.clone()).unwrap_or_default(),
            certificate: None,
        };
        guard.record(kind, actor, path, result);
    };
    // No connection counts as trusted, so a user with `nopass` cannot log in. A proxy makes every client look local.
    let Some(user) = policy.login(&name, &password, false) else {
        record(EventKind::LoginFailed, "wrong user or password");
        return Err(Rejection::WrongCredentials);
    };
    let needed = right.unwrap_or(REASONS);
    if user.has(needed) {
        return Ok(user.clone());
    }
    if right.is_some() {
        record(EventKind::Denied, &format!("needs the role {}", needed.roles()));
    }
    Err(Rejection::Lacks(needed))
}

/// Returns the user name and the password in the value of an `Authorization` header (RFC 7617).
pub(crate) fn basic_credentials(header: &[u8]) -> Option<(String, Vec<u8>)> {
    let (scheme, encoded) = std::str::from_utf8(header).ok()?.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let decoded = STANDARD.decode(encoded.trim()).ok()?;
    let colon = decoded.iter().position(|byte| *byte == b':')?;
    let name = std::str::from_utf8(&decoded[..colon]).ok()?;
    Some((name.to_owned(), decoded[colon + 1..].to_vec()))
}

impl IntoResponse for Rejection {
    fn into_response(self) -> Response {
        let challenge = |text: &'static str| {
            let header = (
                header::WWW_AUTHENTICATE,
                r#"Basic realm="Flotilla", charset="UTF-8""#,
            );
            (StatusCode::UNAUTHORIZED, [header], text).into_response()
        };
        match self {
            Rejection::NoUsers => {
                let text = "nobody can log in, because this node belongs to no cluster yet\n";
                (StatusCode::SERVICE_UNAVAILABLE, text).into_response()
            }
            Rejection::NoCredentials => {
                challenge("log in with the name and password of a user with a role\n")
            }
            Rejection::WrongCredentials => {
                challenge("the user or the password is wrong, or the user is disabled\n")
            }
            Rejection::Lacks(right) => {
                let text = format!(
                    "this user needs the role {}: an admin can give it with `flotilla user set NAME --role ROLE`\n",
                    right.roles()
                );
                (StatusCode::FORBIDDEN, text).into_response()
            }
        }
    }
}

#[cfg(test)]
mod tests;
