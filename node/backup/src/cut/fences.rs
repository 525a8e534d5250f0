//! Takes a cut while a restore or an import has fenced some keys.
//!
//! Fenced keys may be half loaded, so no cut contains them. A cut of a scope spans all keys from its first to its last,
//! which for database 0 includes the other databases. Fences outside the scope are therefore always skipped.

use super::Scope;
use crate::format::LeftOut;
use flotilla_client::protocol::spans::{Cut, KeySpan, Segment, SpanRefusal, SpanRequest, SpanResponse};
use flotilla_client::{Client, Error, SpanError};

/// A fenced span with the name of its restore.
type Fence = (KeySpan, String);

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
    let fences = joined(client.segments(&span).await?);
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
        fences: fences.clone(),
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
    let error = match client.segments(&span).await.map(joined) {
        Ok(later) if later == fences => return Ok((cut, left_out)),
        later => later.err().unwrap_or_else(changed),
    };
    if pin {
        // The nodes give the cut up by themselves if this request fails.
        let _ = client.span_call(SpanRequest::ReleaseCut(cut.id)).await;
    }
    Err(error)
}

/// Returns the name of a fence among `segments` if all keys of `scope` are fenced, so that a backup would have none.
pub(crate) fn covering(segments: Vec<Segment>, scope: &Scope) -> Option<String> {
    let left_out = within(&joined(segments), scope);
    Some(
        left_out
            .first()
            .filter(|_| covers(&left_out, scope))?
            .fence
            .clone(),
    )
}

/// Returns the fences of `segments`, each as one span, so that the result does not depend on the progress of a load.
fn joined(segments: Vec<Segment>) -> Vec<Fence> {
    let mut fences: Vec<Fence> = Vec::new();
    for Segment { span, fence, .. } in segments {
        match (fences.last_mut(), fence) {
            (Some(last), Some((name, _))) if last.1 == name && last.0.touches(&span) => last.0.end = span.end,
            (_, fence) => fences.extend(fence.map(|(name, _)| (span, name))),
        }
    }
    fences
}

/// Returns the parts of `fences` that lie within `scope`, in the order of its spans.
fn within(fences: &[Fence], scope: &Scope) -> Vec<LeftOut> {
    let part = |bounds: &KeySpan, (span, name): &Fence| {
        Some(LeftOut {
            span: span.overlap(bounds)?,
            fence: name.clone(),
        })
    };
    let spans = scope.spans();
    let parts = spans
        .iter()
        .flat_map(|bounds| fences.iter().filter_map(|fence| part(bounds, fence)));
    parts.collect()
}

/// Returns `true` if `left_out`, which is the result of [`within`], has all keys of `scope`.
fn covers(left_out: &[LeftOut], scope: &Scope) -> bool {
    scope.spans().into_iter().all(|span| {
        let rest = left_out.iter().try_fold(span, |rest, part| {
            if part.span.start == rest.start {
                rest.after(part.span.end.clone())
            } else {
                Some(rest)
            }
        });
        rest.is_none()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_client::protocol::spans::FenceState;

    fn segment(start: &'static str, end: &'static str, fence: Option<&str>) -> Segment {
        let start = start.into();
        let end = Some(end.into());
        Segment {
            span: KeySpan { start, end },
            feeds: Vec::new(),
            fence: fence.map(|name| (name.to_owned(), FenceState::Raised)),
        }
    }

    #[test]
    fn only_a_scope_without_any_open_key_is_covered() {
        let segments = vec![
            segment("a", "a5", Some("one")),
            segment("a5", "a7", Some("one")),
            segment("a7", "b3", Some("two")),
            segment("b3", "b4", None),
            segment("b4", "c", Some("two")),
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
