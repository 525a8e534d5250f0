//! Fuzz targets for the server's decoders.
//!
//! Each target takes arbitrary bytes, returns `true` if it could decode them, and panics if an invariant is
//! violated.

mod access;
mod border;
mod catch_up;
mod heartbeat;
mod http;
mod spans;

pub use crate::admin::documents::fuzzing::{documents, documents_seeds};
pub use access::{access_exchange, access_exchange_seeds, access_request, access_request_seeds};
pub use border::{hidden_border, hidden_border_seeds};
pub use catch_up::{catch_up, catch_up_seeds};
pub use heartbeat::{heartbeat, heartbeat_seeds};
pub use http::{http_login, http_login_seeds, page_key, page_key_seeds};
pub use spans::{span, span_seeds};
