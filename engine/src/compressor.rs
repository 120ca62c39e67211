//! Compresses with zstd in short steps, so that background work can yield the CPU between them.
//!
//! **Invariant**: each input becomes one ordinary frame that states its size. Its blocks share one window, so the steps
//! cost little compression.

use crate::yielding::{STEP_BYTES, Yielder};
use std::io::{self, Write};
use zstd::stream::write::Encoder;
use zstd::zstd_safe::{CCtx, CParameter};

/// A compressor of the fastest level, which reuses its context. It must not be used after an error.
#[derive(Default)]
pub(crate) struct Compressor {
    context: CCtx<'static>,
}

impl Compressor {
    pub(crate) fn compress(&mut self, input: &[u8], yielder: &mut Yielder) -> io::Result<Vec<u8>> {
        let mut encoder = Encoder::with_context(Vec::with_capacity(input.len()), &mut self.context);
        encoder.set_parameter(CParameter::CompressionLevel(1))?;
        // A window that holds a whole snapshot block never wraps around, which would select a slower search.
        encoder.set_parameter(CParameter::WindowLog(21))?;
        encoder.set_pledged_src_size(Some(input.len() as u64))?;

        for (number, step) in input.chunks(STEP_BYTES).enumerate() {
            // Without the flush, zstd would collect 128 KiB and compress them at once.
            if number > 0 {
                encoder.flush()?;
                yielder.yield_if_due();
            }
            encoder.write_all(step)?;
        }
        encoder.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_decompresses_and_is_nearly_as_small_as_one_made_at_once() {
        let text: String = (0..50_000u64).map(|number| format!("/tables/{}/parts/", number * number)).collect();
        let mut compressor = Compressor::default();

        for len in [0, 1, STEP_BYTES, STEP_BYTES + 1, 1 << 20] {
            let input = &text.as_bytes()[..len];
            let frame = compressor.compress(input, &mut Yielder::default()).unwrap();

            assert_eq!(zstd::bulk::decompress(&frame, len).unwrap(), input);
            assert!(frame.len() <= zstd::bulk::compress(input, 1).unwrap().len() * 11 / 10, "{len} bytes");
        }
    }
}
