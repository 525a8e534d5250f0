//! Asks the connected node for documents and for the facts behind them, and prints documents. The server side is in
//! `admin/documents.rs`.

use super::connect::{ConnectArguments, failure, with_client};
use super::layout::{Layout, Style};
use super::output;
use flotilla_client::{Client, Tls};
use flotilla_config::exit::Failure;
use flotilla_server::admin::documents::{
    Document, DocumentRequest, Query, RemoteSource, Source, not_understood,
};

/// Returns the source of the facts that the connected node knows.
pub(super) fn source(client: &Client) -> Source {
    remote(client, None)
}

fn remote(client: &Client, tls: Option<Tls>) -> Source {
    let client = client.clone();
    Source::Remote(RemoteSource { client, failure, tls })
}

/// Returns the connected node's answer to `query`.
pub(super) async fn fetch(
    client: &Client,
    connection: &ConnectArguments,
    query: &Query,
) -> Result<Document, Failure> {
    let request = DocumentRequest {
        document: query.clone(),
        timeout: connection.timeout,
    };
    let json = serde_json::to_vec(&request).expect("plain data always has a JSON form");
    let patient = client.with_timeout(request.response_timeout());
    match patient.inquire(&json).await {
        Ok(response) => serde_json::from_slice(&response).map_err(|_| not_understood())?,
        // During a rolling upgrade, the node may be older than this command, and still provide all the facts.
        Err(error) if error.is_unsupported() => {
            let source = remote(client, Some(connection.resolve()?.tls));
            request.document.answer(&source).await
        }
        Err(error) => Err(failure(error)),
    }
}

impl ConnectArguments {
    /// Connects, and prints the answer to `query`.
    pub(super) fn show(&self, query: &Query, layout: Layout, style: impl Into<Style>) -> Result<(), Failure> {
        let document = with_client(self, async |client| fetch(client, self, query).await)?;
        print(document, layout, style)
    }
}

/// Prints `document` with its remarks, and returns its failure if it has one.
pub(super) fn print(document: Document, layout: Layout, style: impl Into<Style>) -> Result<(), Failure> {
    let style = style.into();
    let text = style.render(&document.json, layout);
    if !text.is_empty() {
        output::print(&text);
    }
    document
        .remarks
        .iter()
        .for_each(|remark| style.format.remark(remark));
    document.failure.map_or(Ok(()), Err)
}
