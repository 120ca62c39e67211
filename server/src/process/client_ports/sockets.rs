//! One client socket: reads bytes, writes replies, and closes without losing the last reply.
//!
//! Readiness is edge-triggered. A socket is read until it is empty or until the worker wants no more for now.
//! In the second case the socket stays marked as readable and is read again later. Bytes that were read but
//! not yet wanted stay in its [`Frames`].
//!
//! **Invariants**: a socket has the same slot number here and in the worker; all sockets of a core share one
//! read buffer; after an invalid frame nothing more is taken from that connection, and other connections are
//! not affected.
//!
//! **Not here**: what frames mean ([`corral_machine::clients::worker`]), encryption ([`corral_net::tls`]).

use crate::admin::words;
use corral_engine::disk::ring::WatchId;
use corral_net::Frames;
use corral_net::tls::Stream;
use mio::net::TcpStream;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::io::{self, ErrorKind, Read};
use std::net::{Shutdown, SocketAddr};
use std::time::Duration;

/// Upper bound in bytes for one read, so that no client delays the others.
pub(crate) const SCRATCH: usize = 64 << 10;
/// Output of more bytes than this is written in chunks, for the same reason. Less is written at once, so that its
/// memory serves the next connection: pipelined reads of 100 kB are four times as fast then.
const WRITE_AT_ONCE_MAX: usize = 2 << 20;
/// The size of those chunks in bytes.
const WRITE_CHUNK: usize = 256 << 10;
/// Upper bound for the reads in one call of [`Socket::drain`]. A client that keeps sending is cut off when
/// its drain time is over.
const DRAIN_READS: usize = 16;

pub(crate) struct Socket {
    pub(crate) stream: Stream<TcpStream>,
    /// The ring watches the socket. Otherwise its core's poll does.
    pub(crate) watch: Option<WatchId>,
    pub(crate) remote: SocketAddr,
    pub(crate) frames: Frames,
    pub(crate) since: Duration,
    pub(crate) since_ms: i64,
    /// The first four bytes are collected here, because they may be a four-letter word.
    prefix: Prefix,
    /// There may be something to read.
    pub(crate) readable: bool,
    /// The other side will send no more. Bytes that it sent before may still be unread.
    pub(crate) half_closed: bool,
    /// The end of the stream was read. The connection is closed once its requests are answered.
    pub(crate) ended: bool,
    /// The worker has taken every frame that was read.
    pub(crate) fed: bool,
    /// The connection is closing. The client has until this time to read the remaining bytes.
    pub(crate) close_by: Option<Duration>,
    /// The client sent a four-letter word. The reply goes out even if the client has already shut its sending
    /// side, as netcat does.
    pub(crate) has_sent_word: bool,
    /// The socket is on its core's list of sockets to read again.
    pub(crate) listed: bool,
    /// The bytes that were written since its buffers in the kernel were measured, and whether that is due again.
    pub(crate) unmeasured: usize,
    pub(crate) is_due: bool,
    pub(crate) state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Open,
    /// This side is shut. Received bytes are discarded until the other side shuts too, or until this time.
    Draining(Duration),
    /// Only the kernel's send buffer is left. The socket stays open until that is empty or until this time, because the
    /// memory of a closed socket cannot be measured or freed.
    Lingering(Duration),
}

enum Prefix {
    Wanted { bytes: [u8; 4], have: usize },
    Done,
}

pub(crate) enum ReadOutcome {
    /// Bytes in the read buffer: their start and their number.
    Bytes(usize, usize),
    /// Nothing for the worker yet.
    Nothing,
    /// The other side has shut down, or the connection broke.
    End,
    /// A four-letter word instead of a handshake.
    Word(&'static str),
}

impl Socket {
    pub(crate) fn new(
        stream: Stream<TcpStream>,
        remote: SocketAddr,
        frame_max: usize,
        since: Duration,
        since_ms: i64,
    ) -> Socket {
        Socket {
            stream,
            watch: None,
            remote,
            frames: Frames::new(frame_max),
            since,
            since_ms,
            prefix: Prefix::Wanted { bytes: [0; 4], have: 0 },
            readable: true,
            half_closed: false,
            ended: false,
            fed: true,
            close_by: None,
            has_sent_word: false,
            listed: false,
            unmeasured: 0,
            is_due: false,
            state: State::Open,
        }
    }

    /// Returns true if the client has closed its side, even if no event has said so yet.
    pub(crate) fn is_abandoned(&self) -> bool {
        let mut socket = [PollFd::new(self.stream.socket(), PollFlags::RDHUP)];
        poll(&mut socket, Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
    }

    /// Reads once. The first four bytes of `scratch` are left free, so that the start of a split prefix can
    /// be put back there.
    pub(crate) fn read(&mut self, scratch: &mut [u8]) -> ReadOutcome {
        loop {
            return match self.stream.read(&mut scratch[4..]) {
                Ok(0) => ReadOutcome::End,
                Ok(n) => {
                    // A short read has emptied the socket, and the poll announces new bytes. The end of the
                    // stream may already have been announced, so read on in that case.
                    self.readable = self.half_closed || n == scratch.len() - 4 || self.stream.has_more();
                    self.read_prefix(scratch, n)
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.readable = self.stream.has_more();
                    ReadOutcome::Nothing
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(_) => ReadOutcome::End,
            };
        }
    }

    fn read_prefix(&mut self, scratch: &mut [u8], n: usize) -> ReadOutcome {
        let Prefix::Wanted { bytes, have } = &mut self.prefix else { return ReadOutcome::Bytes(4, n) };
        let missing = (4 - *have).min(n);
        bytes[*have..*have + missing].copy_from_slice(&scratch[4..4 + missing]);
        let had = *have;
        *have += missing;
        if *have < 4 {
            return ReadOutcome::Nothing;
        }

        let bytes = *bytes;
        self.prefix = Prefix::Done;
        match words::parse(bytes) {
            Some(word) => ReadOutcome::Word(word),
            None => {
                // Put the bytes of earlier reads directly in front of the new ones.
                scratch[4 - had..4].copy_from_slice(&bytes[..had]);
                ReadOutcome::Bytes(4 - had, n + had)
            }
        }
    }

    /// Discards received bytes, with a bounded number of reads. Returns true when the other side has shut
    /// down or the connection broke.
    pub(crate) fn drain(&mut self, scratch: &mut [u8]) -> bool {
        // Nobody wants to know what the bytes mean, so they are not decrypted.
        let mut socket = self.stream.socket();
        for _ in 0..DRAIN_READS {
            match socket.read(scratch) {
                Ok(0) => return true,
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.readable = false;
                    return false;
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => return true,
            }
        }
        false
    }

    /// Writes as much of `bytes` as the socket takes, or one [`WRITE_CHUNK`]. Returns how much that was, and whether
    /// the socket may take more of them: no event says that.
    pub(crate) fn write(&mut self, bytes: &[u8]) -> io::Result<(usize, bool)> {
        let total = bytes.len();
        let end = if total > WRITE_AT_ONCE_MAX { WRITE_CHUNK } else { total };
        // TLS takes little at a time anyway, and must see the whole length of each frame.
        let bytes = if self.stream.is_secure() { bytes } else { &bytes[..end] };

        let mut written = 0;
        while written < end {
            match self.stream.write_frames(&bytes[written..]) {
                Ok(n) => written += n,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::InvalidData => {
                    tracing::warn!("a client's TLS connection is closed: {error}");
                    return Err(error);
                }
                Err(error) => return Err(error),
            }
        }

        let takes_more = (end..total).contains(&written);
        Ok((written, takes_more))
    }

    /// Shuts this side. The client still receives what was written, then the end of the stream.
    pub(crate) fn shut(&mut self, until: Duration) {
        self.stream.say_goodbye();
        let _ = self.stream.socket().shutdown(Shutdown::Write);
        self.state = State::Draining(until);
        self.readable = true;
    }
}
