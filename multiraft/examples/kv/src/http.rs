//! The HTTP API of the key-value service. Every node accepts every request.

use crate::GROUP;
use crate::machine::{Command, Kv, Query};
use axum::Router;
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::StatusCode;
use axum::routing::{delete, get, put};
use multiraft::NodeId;
use multiraft::node::{Error, Node};
use serde::Serialize;
use std::sync::Arc;

type Here = State<Arc<Node<Kv>>>;
type Response = (StatusCode, String);

pub(crate) fn routes(node: Arc<Node<Kv>>) -> Router {
    Router::new()
        .route("/keys/{key}", get(read).put(write).delete(remove))
        .route("/prefix/{prefix}", get(scan))
        .route("/members", get(members))
        .route("/members/{node}", put(add_member).delete(remove_member))
        .route("/nodes/{node}", delete(forget))
        .route("/status", get(status))
        .layer(DefaultBodyLimit::max(16 << 20))
        .with_state(node)
}

async fn read(node: Here, Path(key): Path<String>) -> Response {
    let found = node.raft(GROUP).read(Query::Get(key)).await;
    match found.map(|found| found.into_values().next()) {
        Ok(None) => (StatusCode::NOT_FOUND, "no such key\n".to_owned()),
        found => json(found),
    }
}

async fn scan(node: Here, Path(prefix): Path<String>) -> Response {
    json(node.raft(GROUP).read(Query::Prefix(prefix)).await)
}

async fn write(node: Here, Path(key): Path<String>, value: String) -> Response {
    json(node.raft(GROUP).write(Command::Put(key, value)).await)
}

async fn remove(node: Here, Path(key): Path<String>) -> Response {
    json(node.raft(GROUP).write(Command::Delete(key)).await)
}

async fn members(node: Here) -> Response {
    json(node.raft(GROUP).members().await)
}

async fn add_member(node: Here, Path(id): Path<NodeId>) -> Response {
    json(node.raft(GROUP).add_voter(id).await)
}

async fn remove_member(node: Here, Path(id): Path<NodeId>) -> Response {
    json(node.raft(GROUP).remove(id).await)
}

async fn forget(node: Here, Path(id): Path<NodeId>) -> Response {
    json(node.forget(id).await)
}

async fn status(node: Here) -> Response {
    json(Ok(node.raft(GROUP).status().await))
}

fn json(outcome: Result<impl Serialize, Error>) -> Response {
    let error = match outcome {
        Ok(answer) => return (StatusCode::OK, format!("{}\n", serde_json::json!(answer))),
        Err(error) => error,
    };
    let code = match error {
        Error::Unknown => StatusCode::GATEWAY_TIMEOUT,
        Error::TooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
        Error::NoSpace => StatusCode::INSUFFICIENT_STORAGE,
        Error::Invalid(_) => StatusCode::CONFLICT,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    (code, format!("{error}\n"))
}
