//! Blocking I/O with a deadline on a connection between members during its handshake.
//!
//! **Invariants**: no operation outlasts its deadline, however slowly the peer sends, or continues for long after it is
//! cancelled; the peer cannot make this side buffer more than the caller requests.
//!
//! **Not here**: the handshake protocol ([`super::handshake`], [`super::sasl`]).

use crate::process::state::DRAIN;
use corral_net::tls::{Stream, begins_tls};
use mio::net::TcpStream;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::io::{self, ErrorKind, Read, Write};
use std::net::Shutdown;
use std::time::{Duration, Instant};

/// How often a waiting connection checks whether it is still wanted.
const CHECK_EVERY: Duration = Duration::from_millis(100);
/// The pause before the next peek, if too few bytes have arrived to detect TLS.
const PEEK_INTERVAL: Duration = Duration::from_millis(5);

const STREAM: &str = "it is missing only after an error";

/// An error that is logged as a warning for the operator.
pub(crate) fn invalid(why: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why.into())
}

pub(crate) struct HandshakeStream<'a> {
    /// `None` if it could not be encrypted.
    stream: Option<Stream<TcpStream>>,
    /// Bytes that were read and not taken yet.
    received: Vec<u8>,
    deadline: Instant,
    is_wanted: &'a dyn Fn() -> bool,
}

impl<'a> HandshakeStream<'a> {
    /// `timeout` applies to all operations until [`HandshakeStream::reset_deadline`]. `is_wanted` returns false to
    /// cancel the handshake.
    pub(crate) fn new(socket: TcpStream, timeout: Duration, is_wanted: &'a dyn Fn() -> bool) -> HandshakeStream<'a> {
        let stream = Some(Stream::Plain(socket));
        HandshakeStream { stream, received: Vec::new(), deadline: Instant::now() + timeout, is_wanted }
    }

    pub(crate) fn reset_deadline(&mut self, timeout: Duration) {
        self.deadline = Instant::now() + timeout;
    }

    /// The stream, and the bytes that came too early.
    pub(crate) fn end(self) -> (Stream<TcpStream>, Vec<u8>) {
        (self.stream.expect(STREAM), self.received)
    }

    /// Fails if nobody waits for the result any more.
    fn check_wanted(&self) -> io::Result<()> {
        if !(self.is_wanted)() {
            return Err(io::Error::new(ErrorKind::TimedOut, "too many handshakes are pending"));
        }
        Ok(())
    }

    /// Waits until the socket is ready for reading or writing.
    fn wait(&self, needs: PollFlags) -> io::Result<()> {
        let socket = self.stream.as_ref().expect(STREAM).socket();
        loop {
            let left = self.deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(io::Error::new(ErrorKind::TimedOut, "the handshake timed out"));
            }
            self.check_wanted()?;

            let timeout = Timespec::try_from(left.min(CHECK_EVERY)).unwrap_or_default();
            match poll(&mut [PollFd::new(socket, needs)], Some(&timeout)) {
                Ok(0) | Err(rustix::io::Errno::INTR) => {}
                Ok(_) => return Ok(()),
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Repeats a step until the socket is ready for it.
    fn block_on<T>(
        &mut self,
        needs: PollFlags,
        mut step: impl FnMut(&mut Stream<TcpStream>) -> io::Result<T>,
    ) -> io::Result<T> {
        loop {
            let stream = self.stream.as_mut().expect(STREAM);
            match step(stream) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    let needs = if stream.wants_write() { PollFlags::OUT } else { needs };
                    self.wait(needs)?;
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                result => return result,
            }
        }
    }

    /// Returns true if the other side begins with TLS. A member that sends nothing before the deadline does not.
    pub(crate) fn begins_tls(&mut self) -> io::Result<bool> {
        loop {
            let mut start = [0; 5];
            let size = match self.block_on(PollFlags::IN, |stream| stream.socket().peek(&mut start)) {
                Err(error) if error.kind() == ErrorKind::TimedOut && (self.is_wanted)() => return Ok(false),
                size => size?,
            };
            if size == 0 {
                return Err(io::Error::new(
                    ErrorKind::UnexpectedEof,
                    "it closed the connection without sending anything",
                ));
            }

            if let Some(is_tls) = begins_tls(&start[..size]) {
                return Ok(is_tls);
            }
            if Instant::now() >= self.deadline {
                return Ok(false);
            }

            // The bytes that are there stay unread, so the socket is always ready, and nothing above waits.
            self.check_wanted()?;
            std::thread::sleep(PEEK_INTERVAL);
        }
    }

    pub(crate) fn upgrade_to_tls(
        &mut self,
        begin: impl FnOnce(TcpStream) -> io::Result<Stream<TcpStream>>,
    ) -> io::Result<()> {
        let Some(Stream::Plain(socket)) = self.stream.take() else { unreachable!("TLS comes first") };
        self.stream = Some(begin(socket)?);
        self.block_on(PollFlags::IN, Stream::handshake).map_err(|error| match error.kind() {
            ErrorKind::TimedOut => invalid(format!("it did not complete the TLS handshake: {error}")),
            _ => error,
        })
    }

    /// Sends bytes. In one chunk, if they are few.
    pub(crate) fn send(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let size = self.block_on(PollFlags::OUT, |stream| stream.write(bytes))?;
            bytes = &bytes[size..];
        }
        Ok(())
    }

    /// Waits for more bytes. Returns [`ErrorKind::UnexpectedEof`] if none will come.
    pub(crate) fn receive(&mut self) -> io::Result<()> {
        let mut chunk = [0; 4096];
        let size = self.block_on(PollFlags::IN, |stream| stream.read(&mut chunk))?;
        if size == 0 {
            return Err(io::Error::new(ErrorKind::UnexpectedEof, "it has closed the connection"));
        }
        self.received.extend_from_slice(&chunk[..size]);
        Ok(())
    }

    /// The bytes that were received and not taken.
    pub(crate) fn received(&self) -> &[u8] {
        &self.received
    }

    /// Takes the first bytes that were received.
    pub(crate) fn take(&mut self, size: usize) -> Vec<u8> {
        self.received.drain(..size).collect()
    }

    /// Lets the other side read why it is refused. With unread bytes, the kernel would send a reset instead.
    pub(crate) fn close_gracefully(mut self) {
        let Some(stream) = &mut self.stream else { return };
        stream.say_goodbye();
        let _ = stream.socket().shutdown(Shutdown::Write);

        self.reset_deadline(DRAIN);
        // What comes now has no meaning, so it is not decrypted.
        let discard = |stream: &mut Stream<TcpStream>| stream.socket_mut().read(&mut [0; 4096]);
        while let Ok(size) = self.block_on(PollFlags::IN, discard) {
            if size == 0 || Instant::now() >= self.deadline {
                break;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOON: Duration = Duration::from_millis(300);
    const LONG: Duration = Duration::from_secs(20);

    /// Lets the other side act, and returns what this side thinks of it.
    fn begins_tls(timeout: Duration, act: impl FnOnce(std::net::TcpStream) + Send) -> io::Result<bool> {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let theirs = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let ours = listener.accept().unwrap().0;
        ours.set_nonblocking(true).unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| act(theirs));
            HandshakeStream::new(TcpStream::from_std(ours), timeout, &|| true).begins_tls()
        })
    }

    #[test]
    fn the_first_bytes_may_come_one_by_one() {
        let hello = b"\x16\x03\x01\x02\0";
        let slowly = |mut stream: std::net::TcpStream| {
            for byte in hello {
                stream.write_all(&[*byte]).unwrap();
                std::thread::sleep(Duration::from_millis(20));
            }
        };
        assert!(begins_tls(LONG, slowly).unwrap());
        assert!(!begins_tls(LONG, |mut stream| stream.write_all(b"\xff\xff").unwrap()).unwrap());
    }

    #[test]
    fn whoever_says_too_little_does_not_use_tls() {
        for sent in [&b""[..], b"\x16\x03"] {
            let waits = |mut stream: std::net::TcpStream| {
                stream.write_all(sent).unwrap();
                // The read returns when the other side closes the connection.
                let _ = std::io::Read::read(&mut stream, &mut [0]);
            };
            assert!(!begins_tls(SOON, waits).unwrap());
        }
        assert_eq!(begins_tls(LONG, drop).unwrap_err().kind(), ErrorKind::UnexpectedEof);
    }

    #[test]
    fn nobody_waits_for_what_nobody_wants() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let mut theirs = listener.accept().unwrap().0;
        let mut stream = HandshakeStream::new(socket, LONG, &|| false);
        assert_eq!(stream.receive().unwrap_err().to_string(), "too many handshakes are pending");
        // Regression: whoever began like TLS and then sent nothing kept its slot.
        theirs.write_all(b"\x16").unwrap();
        while stream.stream.as_ref().unwrap().socket().peek(&mut [0]).is_err() {}
        assert_eq!(stream.begins_tls().unwrap_err().to_string(), "too many handshakes are pending");
    }
}
