//! A fence over one or all databases, behind which an import is the only writer.
//!
//! `node/kv/src/spans/mirror.rs` describes the steps in which such keys change. The caller numbers the steps,
//! and begins one only when the previous one has succeeded.

use crate::rows::{self, RowClient, member_bytes};

use flotilla_backup::cut::{Cluster, Scope};
use flotilla_backup::format::Purpose;
use flotilla_backup::{Error, ErrorKind, Result, pieces};
use flotilla_client::SpanError;
use flotilla_client::internal::protocol::spans::{KeySpan, SpanRefusal, SpanRequest};
use flotilla_kv::database::TenantId;
use flotilla_kv::spans::protocol::Action;
use flotilla_kv::{Change, CollectionChange, Content};

/// The number of steps that [`Mirror::install`] takes.
pub(crate) const INSTALL_STEPS: u64 = 2;

/// Returns the keys of the tenant's `database`, or of all its databases if that is `None`.
pub(crate) fn scope_of(tenant: TenantId, database: Option<u16>) -> Scope {
    match database {
        Some(number) => Scope::of_prefix(tenant.database(number), b""),
        None => Scope::of_tenant(tenant),
    }
}

/// The handle of one fence.
pub(crate) struct Mirror {
    pub(crate) rows: RowClient,
    name: String,
    spans: Vec<KeySpan>,
}

impl Mirror {
    pub(crate) fn new(cluster: &Cluster, name: String, database: Option<u16>) -> Mirror {
        Mirror {
            rows: RowClient::new(cluster),
            name,
            spans: scope_of(cluster.tenant(), database).spans(),
        }
    }

    /// Raises the fence, which records the path of a follower's `spool`. If a range refuses that, no part of the
    /// fence stays.
    pub(crate) async fn raise(&self, spool: Option<String>, may_have_keys: bool) -> Result<()> {
        rows::check_support(&self.rows.cluster).await.map_err(|error| {
            Error::from(error).context("cannot import behind a fence, so nothing was changed")
        })?;
        let purpose = Purpose::Import {
            spool,
            empty: !may_have_keys,
        };
        let cluster = &self.rows.cluster;
        let raised = cluster.raise_fence(&self.spans, &self.name, &purpose, 0, may_have_keys);
        let refusal = match raised.await {
            Err(SpanError::Refused(refusal)) => refusal,
            outcome => return Ok(outcome?),
        };
        self.lift().await?;
        let conflict = |message: String, hint| {
            Error::new(ErrorKind::Conflict, message).with_hint(format!("nothing was changed; {hint}"))
        };
        Err(match refusal {
            SpanRefusal::NotEmpty => conflict(
                "the target of the import has keys, or libraries of functions".to_owned(),
                "choose an empty database with --database, or delete the keys with --replace",
            ),
            SpanRefusal::Fenced(other) => conflict(
                format!("some keys are fenced ({other})"),
                "let that import or restore finish, or give it up with --abort",
            ),
            other => SpanError::Refused(other).into(),
        })
    }

    /// Removes the fence.
    pub(crate) async fn lift(&self) -> Result<()> {
        let unfence = |span| SpanRequest::Unfence(span, self.name.clone());
        // A follower that release 0.1.4 has begun has also fenced the room for other tenants.
        let is_whole_default = self.spans == Scope::of_tenant(TenantId::DEFAULT).spans();
        let spans = if is_whole_default {
            &Scope::All.spans()
        } else {
            &self.spans
        };
        Ok(self.rows.cluster.send_to_all(spans, unfence).await?)
    }

    /// Checks that all ranges still have the fence, and that none has seen a later step than `step`.
    pub(crate) async fn check(&self, step: u64) -> Result<()> {
        self.send(&self.spans, step, Some(Vec::new())).await
    }

    /// Deletes all fenced keys.
    pub(crate) async fn clear(&self, step: u64) -> Result<()> {
        self.send(&self.spans, step, None).await
    }

    /// Deletes the fenced keys that a flush of `database`, or of all databases, deletes.
    pub(crate) async fn flush(&self, step: u64, database: Option<u16>) -> Result<()> {
        let tenant = self.rows.cluster.tenant();
        let flushed = match database {
            Some(_) => scope_of(tenant, database).spans(),
            None => Scope::visible_spans(tenant),
        };
        let within =
            |fenced: &KeySpan| Vec::from_iter(flushed.iter().filter_map(|span| span.overlap(fenced)));
        let spans: Vec<KeySpan> = self.spans.iter().flat_map(within).collect();
        self.send(&spans, step, None).await
    }

    async fn send(&self, spans: &[KeySpan], step: u64, changes: Option<Vec<Change<'_>>>) -> Result<()> {
        let request = |span| {
            rows::request(
                &span,
                Action::Mirror {
                    fence: &self.name,
                    step,
                    changes: changes.clone(),
                },
            )
        };
        self.rows
            .cluster
            .send_to_all(spans, request)
            .await
            .map_err(explained)
    }

    /// Installs sorted `changes` of any size, in the `INSTALL_STEPS` steps that end with `last_step`.
    ///
    /// The first piece of a new collection discards the old members, so it goes into the first step. All
    /// other pieces can be applied in any order.
    pub(crate) async fn install(&self, last_step: u64, changes: Vec<Change<'_>>) -> Result<()> {
        let mut first = Vec::new();
        let mut second = Vec::new();
        for change in changes {
            let Content::Collection(CollectionChange {
                head,
                is_new,
                members,
            }) = change.content
            else {
                first.push(change);
                continue;
            };
            for (at, members) in pieces::divide(members, member_bytes).into_iter().enumerate() {
                let content = Content::Collection(CollectionChange {
                    head,
                    is_new: is_new && at == 0,
                    members,
                });
                let step = if is_new && at > 0 { &mut second } else { &mut first };
                step.push(Change { content, ..change });
            }
        }
        for (step, changes) in [(last_step - 1, first), (last_step, second)] {
            self.rows
                .write(Some((&self.name, step)), &changes)
                .await
                .map_err(explained)?;
        }
        Ok(())
    }
}

fn explained(error: SpanError) -> Error {
    match error {
        SpanError::Refused(SpanRefusal::NotFenced) => Error::new(
            ErrorKind::Conflict,
            "the import was aborted, or another process has continued it",
        )
        .with_hint("check the cluster and the spool, or begin again with --replace and a new --spool"),
        other => other.into(),
    }
}
