//! JSON messages over a byte stream, one on each line, with heartbeats in both directions.
//!
//! A heartbeat is an empty line. It reveals a connection that hangs without being closed.
//!
//! **Invariants**: sending never blocks. The end of the stream or a silent peer sets the `stop` flag, even while the
//! owner is busy. Dropping the channel closes the stream towards the peer.

#![expect(clippy::disallowed_methods, reason = "pipes have no timeouts, so threads read and write them")]

use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::{BufRead, BufReader, Read, Write};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

/// The longest line. A longer one arrives in pieces, which are no valid messages.
const LINE_BYTES_MAX: u64 = 64 << 20;
const HEARTBEATS_PER_TIMEOUT: u32 = 10;
/// How often a wait checks whether it is still wanted.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    Closed,
    Silent,
}

#[derive(Debug)]
pub(super) struct Channel {
    outgoing: Sender<Vec<u8>>,
    incoming: Receiver<Vec<u8>>,
    loss: Arc<OnceLock<Loss>>,
}

impl Channel {
    /// Takes over both directions of a stream. `lines` is the result of [`read_lines`].
    pub(super) fn open(
        lines: Receiver<Vec<u8>>,
        mut output: impl Write + Send + 'static,
        timeout: Duration,
        stop: Arc<AtomicBool>,
    ) -> Result<Channel, String> {
        let (outgoing, unsent) = mpsc::channel::<Vec<u8>>();
        spawn(move || {
            loop {
                let mut line = match unsent.recv_timeout(timeout / HEARTBEATS_PER_TIMEOUT) {
                    Ok(line) => line,
                    Err(RecvTimeoutError::Timeout) => Vec::new(),
                    Err(RecvTimeoutError::Disconnected) => return,
                };
                line.push(b'\n');
                if output.write_all(&line).and_then(|()| output.flush()).is_err() {
                    return;
                }
            }
        })?;

        let (received, incoming) = mpsc::channel();
        let loss = Arc::new(OnceLock::new());
        let detected = loss.clone();
        spawn(move || {
            let loss = loop {
                match lines.recv_timeout(timeout) {
                    Ok(line) if line.is_empty() => {}
                    Ok(line) => drop(received.send(line)),
                    Err(RecvTimeoutError::Timeout) => break Loss::Silent,
                    Err(RecvTimeoutError::Disconnected) => break Loss::Closed,
                }
            };
            let _ = detected.set(loss);
            stop.store(true, Relaxed);
        })?;

        Ok(Channel { outgoing, incoming, loss })
    }

    /// Queues a message. If the connection is lost, [`Channel::receive`] reports that.
    pub(super) fn send(&self, message: &impl Serialize) {
        let _ = self.outgoing.send(serde_json::to_vec(message).expect("the options allow only UTF-8 paths"));
    }

    /// Waits for the next message. Returns `None` if the connection is lost, or as soon as `gives_up` returns true.
    pub(super) fn receive<T: DeserializeOwned>(
        &self,
        mut gives_up: impl FnMut() -> bool,
    ) -> Option<Result<T, serde_json::Error>> {
        loop {
            match self.incoming.recv_timeout(POLL_INTERVAL) {
                Ok(line) => return Some(serde_json::from_slice(&line)),
                Err(RecvTimeoutError::Timeout) if !gives_up() => {}
                Err(_) => return None,
            }
        }
    }

    /// A cell that is set when the connection is lost. It outlives the channel.
    pub(super) fn loss(&self) -> Arc<OnceLock<Loss>> {
        self.loss.clone()
    }
}

/// Reads the lines of a stream in a thread, without their line feeds.
pub(super) fn read_lines(input: impl Read + Send + 'static) -> Result<Receiver<Vec<u8>>, String> {
    let (sender, lines) = mpsc::channel();
    let mut input = BufReader::new(input);
    spawn(move || {
        let mut line = Vec::new();
        while (&mut input).take(LINE_BYTES_MAX).read_until(b'\n', &mut line).is_ok_and(|bytes| bytes > 0) {
            // The stream is drained even if nobody listens, so that the peer's writes do not fail while it cleans up.
            let _ = sender.send(line.trim_ascii_end().to_vec());
            line.clear();
        }
    })?;
    Ok(lines)
}

/// Starts a thread that nobody joins, because it may be blocked on a pipe.
pub(super) fn spawn(work: impl FnOnce() + Send + 'static) -> Result<(), String> {
    let thread = thread::Builder::new().name("remote".to_owned()).spawn(work);
    thread.map(drop).map_err(|error| format!("cannot start a thread: {error}"))
}
