//! Classifies the failure of a request to S3, and explains it to the operator.

use crate::error::{Error, ErrorKind};
use std::time::Duration;

/// The codes with which S3, or a service behind it, reports a temporary problem under a status of 400 or 403.
const TRANSIENT_CODES: [&str; 16] = [
    // The request arrived too slowly, or was damaged on its way.
    "RequestTimeout",
    "RequestTimeoutException",
    "RequestTimeTooSkewed",
    "ConnectionClosedByRequester",
    "IncompleteBody",
    "BadDigest",
    "XAmzContentSHA256Mismatch",
    // The service is busy.
    "SlowDown",
    "PriorRequestNotComplete",
    "BandwidthLimitExceeded",
    "RequestLimitExceeded",
    "RequestThrottled",
    "Throttling",
    "ThrottlingException",
    "KMS.ThrottlingException",
    "IDPCommunicationError",
];

/// The text before the status in an error of `object_store`, which exposes neither the status nor the body.
const STATUS_PREFIX: &str = "Server returned non-2xx status code: ";

/// The operation that a request performs.
#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    List,
    Read,
    Write,
    Delete,
}

/// The reason why one request has failed.
#[derive(Debug)]
pub(super) enum Failure {
    /// The request got no complete response, for this reason.
    Transport(String),
    /// The server does not have the object.
    Missing,
    /// The server responded with an error. The code and the message are empty if the response has no XML body.
    Rejected {
        status: u16,
        code: String,
        message: String,
    },
    /// The response was malformed, or the request could not be built.
    Other(String),
}

impl From<object_store::Error> for Failure {
    fn from(error: object_store::Error) -> Failure {
        let outermost: &(dyn std::error::Error + 'static) = &error;
        let causes = || std::iter::successors(Some(outermost), |cause| cause.source());
        if causes().any(|cause| cause.is::<object_store::client::HttpError>()) {
            return Failure::Transport(causes().last().unwrap_or(outermost).to_string());
        }
        let text = error.to_string();
        let Some((status, body)) = text
            .split_once(STATUS_PREFIX)
            .and_then(|(_, rest)| Some((rest.get(..3)?.parse().ok()?, rest)))
        else {
            return Failure::Other(text);
        };
        let element = |name: &str| {
            let (_, rest) = body.split_once(&format!("<{name}>"))?;
            Some(rest.split_once('<')?.0.trim().trim_end_matches('.').to_owned())
        };
        let code = element("Code").unwrap_or_default();
        let message = element("Message").unwrap_or_default();
        match error {
            object_store::Error::NotFound { .. } if code != "NoSuchBucket" => Failure::Missing,
            _ => Failure::Rejected {
                status,
                code,
                message,
            },
        }
    }
}

impl Failure {
    /// Returns the failure of a request that has taken longer than `limit`.
    pub(super) fn timeout(limit: Duration) -> Failure {
        Failure::Transport(format!("the request timed out after {limit:.0?}"))
    }

    /// Returns `true` if the same request may succeed later.
    pub(super) fn is_transient(&self) -> bool {
        match self {
            Failure::Transport(_) => true,
            Failure::Rejected { status: 501, .. } | Failure::Missing | Failure::Other(_) => false,
            Failure::Rejected { status, code, .. } => {
                matches!(status, 408 | 429 | 500..)
                    || self.is_conflict()
                    || TRANSIENT_CODES.contains(&code.as_str())
            }
        }
    }

    /// Returns `true` if the object exists, or if another request was writing it at the same time.
    pub(super) fn is_conflict(&self) -> bool {
        matches!(
            self,
            Failure::Rejected {
                status: 304 | 409 | 412,
                ..
            }
        )
    }

    /// Returns `true` if the server does not accept a request of this form. A gateway that drops an unknown
    /// header makes the signature invalid, because the signature covers that header.
    pub(super) fn is_bad_request(&self) -> bool {
        match self {
            Failure::Rejected {
                status: 400 | 501, ..
            } => !self.is_transient(),
            Failure::Rejected { code, .. } => code == "SignatureDoesNotMatch",
            _ => false,
        }
    }

    /// Returns the error for an `action` on `target`, with the server's reason and a hint.
    pub(super) fn explain(&self, action: Action, target: &str) -> Error {
        let reason = match self {
            Failure::Transport(why) => format!("the connection to the server failed: {why}"),
            Failure::Missing => "the server responded with status 404".to_owned(),
            Failure::Rejected { status, code, .. } if code.is_empty() => {
                format!("the server responded with status {status}")
            }
            Failure::Rejected { code, message, .. } => format!("the server responded with {code}: {message}"),
            Failure::Other(why) => why.clone(),
        };
        let verb = match action {
            Action::List => "list",
            Action::Read => "read",
            Action::Write => "write",
            Action::Delete => "delete",
        };
        Error::new(
            ErrorKind::CannotConnect,
            format!("cannot {verb} {target}: {reason}"),
        )
        .with_hint(self.hint(action))
    }

    fn hint(&self, action: Action) -> &'static str {
        let (status, code) = match self {
            Failure::Rejected { status, code, .. } => (*status, code.as_str()),
            Failure::Transport(_) => {
                return "check that the server runs, and check --s3-endpoint, AWS_REGION, and --s3-ca or AWS_CA_BUNDLE";
            }
            Failure::Missing | Failure::Other(_) => {
                return "check --s3-endpoint, AWS_REGION and the credentials";
            }
        };
        match (status, code) {
            (_, "NoSuchBucket") => "check the bucket's name, or create the bucket",
            (_, "InvalidAccessKeyId" | "SignatureDoesNotMatch" | "ExpiredToken" | "InvalidToken") => {
                "check AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN, or the keys of the AWS profile"
            }
            (_, "RequestTimeTooSkewed") => "correct this machine's clock",
            (_, "BadDigest" | "XAmzContentSHA256Mismatch") => {
                "check the network for damaged uploads; if the server cannot handle checksum headers, set \
                 AWS_REQUEST_CHECKSUM_CALCULATION=when_required"
            }
            (_, "InvalidObjectState") => {
                "the object is archived, so restore it to a storage class that can be read"
            }
            (403, "AccessDenied" | "") => match action {
                Action::List => "the credentials need the permission s3:ListBucket for this bucket",
                Action::Read => "the credentials need the permissions s3:GetObject and s3:ListBucket",
                Action::Write => "the credentials need the permission s3:PutObject for this prefix",
                Action::Delete => {
                    "the credentials may not delete: `flotilla backup prune` needs the permission s3:DeleteObject for \
                     this prefix, but backups and restores work without it"
                }
            },
            _ if self.is_transient() => {
                "the error has outlasted all retries: try again later, or raise AWS_MAX_ATTEMPTS"
            }
            _ => "check --s3-endpoint, AWS_REGION and the server's log",
        }
    }
}
