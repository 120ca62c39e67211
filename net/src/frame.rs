//! Frames: a length of four bytes, then that many bytes. Client connections carry nothing else.
//!
//! A thread reads its sockets into one scratch buffer and feeds each chunk to the connection's [`Frames`]. A
//! frame that is complete within the chunk is passed on without a copy. Only an incomplete frame is buffered,
//! so an idle connection holds no buffer.
//!
//! **Invariants**: a length is checked before anything is buffered; the buffer grows with the bytes received,
//! never with a claimed length; after an error no further frame is read from the stream.
//!
//! **Not here**: sockets, the content of frames, the four-letter words (the server looks at a connection's
//! first four bytes itself).

use std::ops::ControlFlow;

/// A negative frame length, or one above the limit. The connection must be closed, because the start of the
/// next frame is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid frame length {len}: at most {limit} bytes are allowed (jute.maxbuffer)")]
pub struct FrameError {
    /// The length as read from the stream.
    pub len: i32,
    /// The upper bound of a frame's length, in bytes.
    pub limit: usize,
}

#[derive(Debug)]
pub struct Frames {
    limit: usize,
    /// Bytes not passed on yet: less than one frame, unless the consumer stopped early.
    kept: Vec<u8>,
}

impl Frames {
    /// Accepts frames of at most `limit` bytes, without the four bytes of the length.
    pub fn new(limit: usize) -> Frames {
        assert!(limit <= i32::MAX as usize, "a frame's length is a signed 32-bit number");
        Frames { limit, kept: Vec::new() }
    }

    /// Accepts frames of at most `limit` bytes from now on.
    pub fn set_limit(&mut self, limit: usize) {
        self.limit = limit;
    }

    /// Accepts frames of any valid length from now on.
    pub(crate) fn remove_limit(&mut self) {
        self.limit = i32::MAX as usize;
    }

    pub fn kept(&self) -> &[u8] {
        &self.kept
    }

    /// The length of the frame of which only a part has arrived. `None` if there is none, or if its length is not known
    /// yet. Call this only when the consumer has taken all complete frames.
    pub fn incoming(&self) -> Option<usize> {
        self.kept.first_chunk::<4>().map(|head| u32::from_be_bytes(*head) as usize)
    }

    /// Reads the next `chunk` of the stream and passes every complete frame to `each`, in order. If `each` breaks, the
    /// rest is buffered. Feed an empty chunk to continue. The frames before an invalid length have been passed on.
    pub fn feed(
        &mut self,
        chunk: &[u8],
        mut each: impl FnMut(&[u8]) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, FrameError> {
        self.feed_with_lookahead(chunk, |frame, _| each(frame))
    }

    /// Like [`Frames::feed`], but `each` also gets the bytes that follow the frame. They are unchecked, and may end in
    /// a frame.
    pub fn feed_with_lookahead(
        &mut self,
        chunk: &[u8],
        mut each: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, FrameError> {
        if self.kept.is_empty() {
            let (used, flow) = split(chunk, self.limit, &mut each)?;
            self.kept.extend_from_slice(&chunk[used..]);
            return Ok(flow);
        }

        self.kept.extend_from_slice(chunk);
        let (used, flow) = split(&self.kept, self.limit, &mut each)?;
        if used == self.kept.len() {
            self.kept = Vec::new();
        } else if used > self.kept.len() / 2 {
            // The beginning of the next frame must not keep the buffer of a large one.
            self.kept = self.kept[used..].to_vec();
        } else {
            self.kept.drain(..used);
        }
        Ok(flow)
    }
}

/// Passes on the complete frames at the start of `bytes`. Returns how many bytes they take.
fn split(
    bytes: &[u8],
    limit: usize,
    each: &mut impl FnMut(&[u8], &[u8]) -> ControlFlow<()>,
) -> Result<(usize, ControlFlow<()>), FrameError> {
    let mut used = 0;
    while let Some((head, rest)) = bytes[used..].split_first_chunk::<4>() {
        let len = i32::from_be_bytes(*head);
        let size = usize::try_from(len).ok().filter(|size| *size <= limit).ok_or(FrameError { len, limit })?;
        let Some((frame, following)) = rest.split_at_checked(size) else { break };
        used += 4 + size;
        if each(frame, following).is_break() {
            return Ok((used, ControlFlow::Break(())));
        }
    }
    Ok((used, ControlFlow::Continue(())))
}

/// Iterates over consecutive frames written by [`put_frame`].
pub fn split_frames(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (head, rest) = bytes.split_first_chunk::<4>()?;
        let (frame, rest) = rest.split_at(u32::from_be_bytes(*head) as usize);
        bytes = rest;
        Some(frame)
    })
}

/// Appends a frame to `out`: `body` writes the content, then the length in front of it is filled in.
pub fn put_frame(out: &mut Vec<u8>, body: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    body(out);
    end_frame(&mut out[start..]);
}

/// Fills in the length at the beginning of a frame, for example after more was appended to it.
#[inline]
pub fn end_frame(frame: &mut [u8]) {
    let len = i32::try_from(frame.len() - 4).expect("a frame is shorter than 2 GiB");
    frame[..4].copy_from_slice(&len.to_be_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn collect(frames: &mut Frames, chunk: &[u8], into: &mut Vec<Vec<u8>>) -> Result<ControlFlow<()>, FrameError> {
        frames.feed(chunk, |frame| {
            into.push(frame.to_vec());
            ControlFlow::Continue(())
        })
    }

    #[test]
    fn invalid_lengths_are_errors_before_anything_is_buffered() {
        for len in [-1, i32::MIN, 11] {
            let mut frames = Frames::new(10);
            assert_eq!(collect(&mut frames, &len.to_be_bytes(), &mut vec![]), Err(FrameError { len, limit: 10 }));
            assert!(frames.kept().is_empty());
        }
    }

    #[test]
    fn a_consumer_may_stop_and_continue() {
        let mut stream = Vec::new();
        for n in 0..5u8 {
            put_frame(&mut stream, |out| out.extend_from_slice(&[n; 3]));
        }
        let mut frames = Frames::new(10);
        let mut seen = 0;
        let mut stop_at = |limit: usize, chunk: &[u8], frames: &mut Frames| {
            let flow = frames.feed(chunk, |frame| {
                assert_eq!(frame, [seen as u8; 3]);
                seen += 1;
                if seen == limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            });
            assert_eq!(flow, Ok(ControlFlow::Break(())));
        };
        stop_at(2, &stream, &mut frames);
        stop_at(4, &[], &mut frames);
        stop_at(5, &[], &mut frames);
        assert!(frames.kept().is_empty());
    }

    proptest! {
        #[test]
        fn chunk_boundaries_do_not_matter(
            bodies in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..40), 0..20),
            cuts in prop::collection::vec(1usize..30, 1..50),
        ) {
            let mut stream = Vec::new();
            for body in bodies.iter() { put_frame(&mut stream, |out| out.extend_from_slice(body)); }
            let mut frames = Frames::new(40);
            let mut seen = vec![];
            let mut rest = &stream[..];
            for cut in cuts.iter().cycle() {
                if rest.is_empty() { break }
                let (chunk, tail) = rest.split_at((*cut).min(rest.len()));
                prop_assert_eq!(collect(&mut frames, chunk, &mut seen), Ok(ControlFlow::Continue(())));
                prop_assert!(frames.kept().len() < 44);
                rest = tail;
            }
            prop_assert_eq!(seen, bodies);
        }
    }
}
