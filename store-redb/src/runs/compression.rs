//! Compresses blocks and large values with zstd, which format 4 added.
//!
//! zstd stores text such as JSON in about half of the space that lz4 needs, but takes several times as long to
//! decode. The store therefore uses it only for data that will stay where it is, and only if it saves enough.

use std::cell::RefCell;
use zstd::zstd_safe::{CCtx, CompressionLevel, DCtx, compress_bound, get_frame_content_size};

/// The fastest ordinary level. On inputs as short as a block, the next levels save almost nothing more.
const LEVEL: CompressionLevel = 1;

thread_local! {
    // Each thread keeps its contexts, because creating one takes about as long as using it for a block.
    static COMPRESSOR: RefCell<CCtx<'static>> = RefCell::new(CCtx::create());
    static DECOMPRESSOR: RefCell<DCtx<'static>> = RefCell::new(DCtx::create());
}

/// Returns `bytes` as one frame of zstd, or `None` if that is longer than `length_max`.
pub(super) fn compress(bytes: &[u8], length_max: usize) -> Option<Vec<u8>> {
    let mut frame: Vec<u8> = Vec::with_capacity(compress_bound(bytes.len()));
    let length = COMPRESSOR.with_borrow_mut(|context| context.compress(&mut frame, bytes, LEVEL));
    (length.ok()? <= length_max).then_some(frame)
}

/// Returns `prefix`, followed by the content of `frame`. Returns `None` if the frame is malformed, or if its
/// content does not have exactly this `length`.
pub(super) fn decompress_after(prefix: &[u8], frame: &[u8], length: usize) -> Option<Vec<u8>> {
    if get_frame_content_size(frame).ok()? != Some(length as u64) {
        return None;
    }
    let mut bytes = vec![0_u8; prefix.len().checked_add(length)?];
    let (start, content) = bytes.split_at_mut(prefix.len());
    start.copy_from_slice(prefix);
    let written = DECOMPRESSOR.with_borrow_mut(|context| context.decompress(content, frame));
    (written.ok()? == length).then_some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_is_accepted_only_whole_and_with_its_length() {
        let frame = compress(&[7; 1000], 100).unwrap();
        assert_eq!(compress(&[7; 1000], frame.len() - 1), None);
        assert_eq!(decompress_after(b"", &frame, 999), None);
        assert_eq!(decompress_after(b"", &frame[..frame.len() - 1], 1000), None);
        assert_eq!(decompress_after(&[7; 24], &frame, 1000), Some(vec![7; 1024]));
    }
}
