//! Lists the fences of restores and imports, and takes a cut around them.
//!
//! Fenced keys may be half loaded, so no cut contains them. A cut of a scope spans all keys from its first to its last,
//! which for database 0 includes the other databases. Fences outside the scope are therefore always skipped.

use super::Scope;
use crate::ErrorKind;
use crate::format::{LeftOut, Purpose, legacy};
use crate::span_set::SpanSet;
use flotilla_client::internal::protocol::spans::{
    Cut, FenceState, FencedSpan, KeySpan, SpanRefusal, SpanRequest, SpanResponse,
};
use flotilla_client::{Client, Error, SpanError};
use flotilla_kv::database::TenantId;

/// Returns the error for a command that finds the fence of an import in its way.
pub fn unfinished_import(name: &str) -> crate::Error {
    crate::Error::new(ErrorKind::Conflict, format!("some keys are fenced by the {name}"))
        .with_hint("nothing was changed; let that import finish, repeat it, or run `flotilla import --abort`")
}

/// A part of a fence whose keys all have the same state.
#[derive(Clone, Debug)]
pub struct FencePart {
    pub span: KeySpan,
    /// The name that operators see, and by which requests refer to the fence.
    pub name: String,
    pub state: FenceState,
    pub purpose: Purpose,
}

impl From<FencedSpan> for FencePart {
    fn from(fenced: FencedSpan) -> FencePart {
        FencePart {
            purpose: Purpose::decode(&fenced.purpose)
                .unwrap_or_else(|| legacy::purpose_in_name(&fenced.name)),
            span: fenced.span,
            name: fenced.name,
            state: fenced.state,
        }
    }
}

/// Makes one attempt to list the parts of the fences within `span`, in key order.
pub(crate) async fn list(client: &Client, span: &KeySpan) -> Result<Vec<FencePart>, SpanError> {
    let fenced = client.fences(span).await?;
    Ok(fenced.into_iter().map(FencePart::from).collect())
}

/// Makes one attempt to take a cut of `scope`, and returns it with the keys of the scope that it lacks.
///
/// Fails with `Fenced` if all keys of the scope are fenced, or if some are and `may_leave_out` is `false`.
pub(crate) async fn attempt(
    client: &Client,
    scope: &Scope,
    pin: bool,
    may_leave_out: bool,
) -> Result<(Cut, Vec<LeftOut>), SpanError> {
    let span = scope.hull();
    match client.cut(span.clone(), pin).await {
        Err(SpanError::Refused(SpanRefusal::Fenced(_))) => {}
        outcome => return Ok((outcome?, Vec::new())),
    }
    let fences = joined(list(client, &span).await?);
    let left_out = within(&fences, scope);
    if let Some(first) = left_out
        .first()
        .filter(|_| !may_leave_out || covers(&left_out, scope))
    {
        return Err(SpanRefusal::Fenced(first.fence.clone()).into());
    }
    let request = SpanRequest::CutAround {
        span: span.clone(),
        pin,
        fences: fences
            .iter()
            .map(|one| (one.span.clone(), one.fence.clone()))
            .collect(),
    };
    let changed =
        || SpanRefusal::CutFailed("a restore or an import keeps changing its fence".to_owned()).into();
    let cut = match client.span_call(request).await {
        Ok(SpanResponse::Cut(cut)) => cut,
        Ok(_) => return Err(Error::Protocol("the response to CutAround is not a cut".to_owned()).into()),
        Err(SpanError::Refused(SpanRefusal::Fenced(_))) => return Err(changed()),
        Err(error) => return Err(error),
    };
    // If a fence has grown, the cut may have half-loaded keys. If it has shrunk, the cut may lack writes of clients.
    let error = match list(client, &span).await.map(joined) {
        Ok(later) if later == fences => return Ok((cut, left_out)),
        later => later.err().unwrap_or_else(changed),
    };
    if pin {
        // The nodes give the cut up by themselves if this request fails.
        let _ = client.span_call(SpanRequest::ReleaseCut(cut.id)).await;
    }
    Err(error)
}

/// Returns the name of a fence among `parts` if all keys of `scope` are fenced, so that a backup would have none.
pub(crate) fn covering(parts: Vec<FencePart>, scope: &Scope) -> Option<String> {
    let left_out = within(&joined(parts), scope);
    let first = left_out.first()?;
    covers(&left_out, scope).then(|| first.fence.clone())
}

/// Returns the fences of `parts`, each as one span, so that the result does not depend on the progress of a load.
fn joined(parts: Vec<FencePart>) -> Vec<LeftOut> {
    let mut fences: Vec<LeftOut> = Vec::new();
    for part in parts {
        match fences.last_mut() {
            Some(last) if last.fence == part.name && last.span.touches(&part.span) => {
                last.span.end = part.span.end
            }
            _ => fences.push(LeftOut {
                span: part.span,
                fence: part.name,
                purpose: Some(part.purpose),
            }),
        }
    }
    fences
}

/// Returns the parts of `fences` that lie within `scope`, in the order of its spans.
fn within(fences: &[LeftOut], scope: &Scope) -> Vec<LeftOut> {
    let part = |bounds: &KeySpan, fence: &LeftOut| {
        Some(LeftOut {
            span: fence.span.overlap(bounds)?,
            ..fence.clone()
        })
    };
    let spans = scope.spans();
    let parts = spans
        .iter()
        .flat_map(|bounds| fences.iter().filter_map(|fence| part(bounds, fence)));
    parts.collect()
}

/// Returns `true` if `left_out` has all keys of `scope`.
fn covers(left_out: &[LeftOut], scope: &Scope) -> bool {
    let fenced: SpanSet = left_out.iter().map(|part| part.span.clone()).collect();
    match scope {
        // A backup has this scope only in a cluster without tenants, whose imports do not fence the room for them.
        Scope::All => fenced.covers(&Scope::of_tenant(TenantId::DEFAULT).spans()),
        _ => fenced.covers(&scope.spans()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn segment(start: &'static str, end: &'static str, name: &str) -> FencePart {
        let start = start.into();
        let end = Some(end.into());
        FencePart {
            span: KeySpan { start, end },
            name: name.to_owned(),
            state: FenceState::Raised,
            purpose: Purpose::Unknown,
        }
    }

    #[test]
    fn the_name_is_parsed_only_if_the_fence_has_no_purpose() {
        let import = |spool: &str| Purpose::Import {
            spool: Some(spool.to_owned()),
            empty: false,
        };
        for (purpose, expected) in [
            ("", import("/a, b")),
            (r#"{"kind":"import","spool":"/c"}"#, import("/c")),
            (r#"{"kind":"later","field":1}"#, Purpose::Unknown),
            ("?", Purpose::Unknown),
        ] {
            let part = FencePart::from(FencedSpan {
                span: KeySpan::ALL,
                name: "import of Redis h:1 with the spool /a, b, run 0000000a".to_owned(),
                state: FenceState::Raised,
                purpose: purpose.into(),
            });
            assert_eq!(part.purpose, expected);
        }
    }

    #[test]
    fn only_a_scope_without_any_open_key_is_covered() {
        let segments = vec![
            segment("a", "a5", "one"),
            segment("a5", "a7", "one"),
            segment("a7", "b3", "two"),
            segment("b4", "c", "two"),
        ];
        let fences = joined(segments.clone());
        let database = 0;
        assert_eq!(fences.len(), 3);
        for (prefix, parts, name) in [
            ("a", 2, Some("one")),
            ("b", 2, None),
            ("c", 0, None),
            ("", 3, None),
        ] {
            let scope = Scope::Prefix {
                database,
                prefix: prefix.into(),
            };
            assert_eq!(within(&fences, &scope).len(), parts, "{prefix}");
            assert_eq!(covering(segments.clone(), &scope).as_deref(), name, "{prefix}");
        }
    }
}
