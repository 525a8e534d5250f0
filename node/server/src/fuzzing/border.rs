//! The fuzz target for the placeholders of borders, which clients send back to a node.

use flotilla_access::HiddenBorder;

/// Decodes a placeholder, and checks that it encodes to the same bytes and sorts after its base.
pub fn hidden_border(data: &[u8]) -> bool {
    let Some(border) = HiddenBorder::decode(data) else {
        return false;
    };
    assert_eq!(border.encode(), data);
    assert!(border.base < data);
    true
}

/// Returns valid inputs for [`hidden_border`].
pub fn hidden_border_seeds() -> Vec<Vec<u8>> {
    let border = HiddenBorder {
        base: b"shop:",
        rank: 1,
        range: 7,
    };
    vec![border.encode()]
}
