//! The fuzz target for the request that asks whether a replica has applied an entry.

use crate::cluster::catch_up::Request;
use multiraft::{GroupId, Index};

/// Decodes a leader's request, and checks that it has only one encoding.
pub fn catch_up(data: &[u8]) -> bool {
    let request = Request::decode(data);
    assert!(request.is_none_or(|request| request.encode() == data));
    request.is_some()
}

/// Returns a valid input for [`catch_up`].
pub fn catch_up_seeds() -> Vec<Vec<u8>> {
    let group = GroupId(2);
    let index = Index(700);
    vec![Request { group, index }.encode()]
}
