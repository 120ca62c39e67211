//! A stream that may be encrypted. Callers use it in the same way in both cases.
//!
//! It behaves like a socket, with or without blocking. A short read has emptied the socket. Written bytes count as
//! written when the kernel has them, encrypted. Until then the caller keeps them, and passes them again. So nothing
//! waits here for an event that nobody expects, and the code that limits a slow client's unsent bytes need not account
//! for this layer.
//!
//! **Invariants**: a plain stream has no state of its own, and its calls go straight to the socket; nothing is
//! read or written in plain text on an encrypted stream; memory is bounded by what the TLS library buffers, which
//! is 64 kB for writing and about 32 kB for reading. An idle connection takes 10 KiB.
//!
//! **Not here**: when a handshake takes too long (the caller has the clock).

use super::explain::as_io_error;
use super::provider::TLS12_BYTES_MAX;
use super::server_config::ServerConfig;
use rustls::pki_types::ServerName;
use rustls::server::Acceptor;
use rustls::{ClientConfig, ClientConnection, Connection, ProtocolVersion, ServerConnection};
use std::fmt;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::sync::Arc;

/// Upper bound for reads from the socket that bring nothing, one after the other. Records may have no content, and who
/// sends nothing else must not keep a thread for itself.
const IDLE_READS_MAX: usize = 64;

/// A plain or an encrypted stream over a socket.
#[derive(Debug)]
pub enum Stream<T> {
    Plain(T),
    Secure(Box<Secure<T>>),
}

#[derive(Debug)]
pub struct Secure<T> {
    socket: T,
    connection: Connection,
    /// On a server, until the client's hello has arrived and `connection` is made for it.
    hello: Option<Box<AwaitedHello>>,
    /// The plaintext that was encrypted, in bytes.
    encrypted: u64,
    /// Bytes that are encrypted, but of which the caller believes that they are not written.
    owed: usize,
    /// Bytes that are not encrypted yet of the frame that [`Stream::write_frames`] has begun.
    frame_rest: usize,
    /// The socket blocks, so a read must return what there is.
    blocks: bool,
    /// The last read from the socket was short.
    is_emptied: bool,
    /// Another read has something, although no event will announce it.
    has_more: bool,
    /// An error of the other side. The caller gets the bytes before it first.
    failure: Option<io::Error>,
}

/// The first bytes of a client, which decide on the server's configuration.
struct AwaitedHello {
    acceptor: Acceptor,
    config: Arc<ServerConfig>,
}

impl fmt::Debug for AwaitedHello {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AwaitedHello")
    }
}

/// Records whether a read has emptied the socket.
struct DrainTracker<'a, T> {
    socket: &'a mut T,
    is_emptied: &'a mut bool,
}

impl<T: Read> Read for DrainTracker<'_, T> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let size = self.socket.read(buffer)?;
        *self.is_emptied = size < buffer.len();
        Ok(size)
    }
}

impl<T: Read + Write> Stream<T> {
    /// Begins the client's side of a handshake, which the first reads and writes carry out. `blocks` says how the
    /// socket behaves.
    pub fn client(
        socket: T,
        config: Arc<ClientConfig>,
        name: ServerName<'static>,
        blocks: bool,
    ) -> io::Result<Stream<T>> {
        let connection = ClientConnection::new(config, name).map_err(|error| as_io_error(&error))?;
        Ok(Stream::secure(socket, connection.into(), None, blocks))
    }

    /// Begins the server's side of a handshake, on a socket that does not block.
    pub fn server(socket: T, config: Arc<ServerConfig>) -> io::Result<Stream<T>> {
        let connection = ServerConnection::new(config.usual.clone()).map_err(|error| as_io_error(&error))?;
        let hello = Box::new(AwaitedHello { acceptor: Acceptor::default(), config });
        Ok(Stream::secure(socket, connection.into(), Some(hello), false))
    }

    fn secure(socket: T, connection: Connection, hello: Option<Box<AwaitedHello>>, blocks: bool) -> Stream<T> {
        Stream::Secure(Box::new(Secure {
            socket,
            connection,
            hello,
            encrypted: 0,
            owed: 0,
            frame_rest: 0,
            blocks,
            is_emptied: false,
            has_more: false,
            failure: None,
        }))
    }

    /// The socket below. What is read or written there is not decrypted or encrypted.
    pub fn socket(&self) -> &T {
        match self {
            Stream::Plain(socket) => socket,
            Stream::Secure(secure) => &secure.socket,
        }
    }

    /// The socket below, to register it with a poll.
    pub fn socket_mut(&mut self) -> &mut T {
        match self {
            Stream::Plain(socket) => socket,
            Stream::Secure(secure) => &mut secure.socket,
        }
    }

    pub fn is_secure(&self) -> bool {
        matches!(self, Stream::Secure(_))
    }

    /// Returns true with TLS until the handshake is over.
    pub fn is_handshaking(&self) -> bool {
        matches!(self, Stream::Secure(secure) if secure.connection.is_handshaking())
    }

    /// The certificate that the other side has shown.
    pub fn certificate(&self) -> Option<&[u8]> {
        match self {
            Stream::Plain(_) => None,
            Stream::Secure(secure) => secure.connection.peer_certificates()?.first().map(|certificate| &**certificate),
        }
    }

    /// Carries the handshake on. Returns [`ErrorKind::WouldBlock`] if the other side has to go on first.
    pub fn handshake(&mut self) -> io::Result<()> {
        match self {
            Stream::Plain(_) => Ok(()),
            Stream::Secure(secure) => secure.handshake(),
        }
    }

    /// After [`ErrorKind::WouldBlock`]: returns true if this side waits for space in the socket, and not for the other
    /// side.
    pub fn wants_write(&self) -> bool {
        matches!(self, Stream::Secure(secure) if secure.connection.wants_write())
    }

    /// Returns true if another read returns something although the last one was short and there is no event.
    pub fn has_more(&self) -> bool {
        matches!(self, Stream::Secure(secure) if secure.has_more)
    }

    /// Writes frames, each in a record of its own. ZooKeeper's C client takes one frame from a record, and finds the
    /// others only when more bytes come. With 16 connections and 64 requests in flight on each, this costs a third of
    /// the reads/s.
    ///
    /// The calls must pass all frames in order, and nothing else before a frame.
    pub fn write_frames(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Stream::Plain(socket) => socket.write(bytes),
            Stream::Secure(secure) => secure.write_with(bytes.len(), |secure| secure.encrypt_frames(bytes)),
        }
    }

    /// Tells the other side that nothing more comes, so that it can tell the end from a broken connection. The
    /// socket stays open.
    pub fn say_goodbye(&mut self) {
        if let Stream::Secure(secure) = self {
            secure.connection.send_close_notify();
            let _ = secure.send();
        }
    }
}

impl<T: Read + Write> Secure<T> {
    fn handshake(&mut self) -> io::Result<()> {
        while self.connection.is_handshaking() {
            self.send()?;
            self.receive()?;
        }
        self.send()
    }

    /// Passes encrypted bytes on to the socket, until there are none.
    fn send(&mut self) -> io::Result<()> {
        while self.connection.wants_write() {
            match self.connection.write_tls(&mut self.socket) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Reads from the socket once, and decrypts what came.
    fn receive(&mut self) -> io::Result<()> {
        let was_handshaking = self.connection.is_handshaking();
        let size = loop {
            let mut socket = DrainTracker { socket: &mut self.socket, is_emptied: &mut self.is_emptied };
            let read = match &mut self.hello {
                Some(hello) => hello.acceptor.read_tls(&mut socket),
                None => self.connection.read_tls(&mut socket),
            };
            match read {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                read => break read?,
            }
        };

        self.take_hello()?;
        if let Err(error) = self.connection.process_new_packets() {
            // Usually there is a message that tells the other side why.
            let _ = self.send();
            return Err(as_io_error(&error));
        }

        if size == 0 && was_handshaking {
            let why = match self.connection {
                Connection::Client(_) => "it closed the connection during the TLS handshake; is this its TLS port?",
                Connection::Server(_) => "it closed the connection during the TLS handshake",
            };
            return Err(io::Error::new(ErrorKind::InvalidData, why));
        }
        Ok(())
    }

    /// Makes the server's connection, if the client's hello has just arrived.
    fn take_hello(&mut self) -> io::Result<()> {
        let Some(AwaitedHello { acceptor, config }) = self.hello.as_deref_mut() else { return Ok(()) };
        let Some(accepted) = acceptor.accept().transpose() else { return Ok(()) };
        let connection = accepted.and_then(|accepted| {
            let config = config.choose(&accepted.client_hello());
            accepted.into_connection(config)
        });

        match connection {
            Ok(connection) => {
                self.connection = connection.into();
                self.hello = None;
                Ok(())
            }
            // After an error the acceptor stays, and refuses every further read.
            Err((error, mut alert)) => {
                let _ = alert.write_all(&mut self.socket);
                Err(as_io_error(&error))
            }
        }
    }

    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.is_emptied = false;
        self.has_more = false;
        if self.connection.is_handshaking() {
            self.handshake()?;
        }

        let mut filled = 0;
        let mut idle_reads = 0;
        while filled < buffer.len() {
            match self.read_plaintext(&mut buffer[filled..]) {
                Ok(0) => {
                    self.has_more = filled > 0;
                    break;
                }
                Ok(size) => {
                    filled += size;
                    idle_reads = 0;
                    continue;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return self.end_read(filled, error),
            }

            // No plaintext is buffered, so either return or read from the socket.
            if filled == 0
                && let Some(failure) = self.failure.take()
            {
                return Err(failure);
            }
            if self.failure.is_some() {
                self.has_more = true;
                break;
            }
            if filled > 0 && (self.blocks || self.is_emptied) {
                break;
            }

            idle_reads += 1;
            if idle_reads > IDLE_READS_MAX && !self.blocks {
                self.has_more = true;
                return if filled > 0 { Ok(filled) } else { Err(ErrorKind::WouldBlock.into()) };
            }

            match self.receive() {
                Ok(()) => {}
                // What has come before it counts.
                Err(error) if error.kind() == ErrorKind::InvalidData => self.failure = Some(error),
                Err(error) => return self.end_read(filled, error),
            }
        }
        Ok(filled)
    }

    /// Reads what is already decrypted.
    fn read_plaintext(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.connection.reader().read(buffer) {
            // Many clients close the connection without a close_notify alert.
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(0),
            result => result,
        }
    }

    /// Ends a read that has failed after `filled` bytes. The caller gets those bytes first.
    fn end_read(&mut self, filled: usize, error: io::Error) -> io::Result<usize> {
        if filled == 0 {
            return Err(error);
        }
        self.has_more = error.kind() != ErrorKind::WouldBlock;
        Ok(filled)
    }

    /// Writes several parts together, so that small ones share a record and a system call.
    fn write(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let passed = parts.iter().map(|part| part.len()).sum();
        self.write_with(passed, |secure| secure.connection.writer().write_vectored(parts))
    }

    /// Writes some of the `passed` bytes. `encrypt` returns how many it has taken.
    fn write_with(&mut self, passed: usize, encrypt: impl FnOnce(&mut Self) -> io::Result<usize>) -> io::Result<usize> {
        if self.connection.is_handshaking() {
            self.handshake()?;
        }
        self.send()?;

        if self.owed == 0 {
            if self.encrypted >= TLS12_BYTES_MAX && self.connection.protocol_version() == Some(ProtocolVersion::TLSv1_2)
            {
                let why = "the connection has carried 2 PiB, which is the limit for one TLS 1.2 key; TLS 1.3 has \
                           no such limit";
                return Err(io::Error::new(ErrorKind::InvalidData, why));
            }
            self.owed = encrypt(self)?;
            self.encrypted += self.owed as u64;
            self.send()?;
        }

        debug_assert!(self.owed <= passed, "the caller must pass the same bytes again");
        Ok(std::mem::take(&mut self.owed))
    }

    fn encrypt_frames(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut taken = 0;
        while taken < bytes.len() {
            let rest = &bytes[taken..];
            if self.frame_rest == 0 {
                self.frame_rest = rest.first_chunk().map_or(rest.len(), |len| 4 + u32::from_be_bytes(*len) as usize);
            }

            let part = &rest[..rest.len().min(self.frame_rest)];
            let size = self.connection.writer().write(part)?;
            taken += size;
            self.frame_rest -= size;
            if size < part.len() {
                break;
            }
        }
        Ok(taken)
    }
}

impl<T: Read + Write> Read for Stream<T> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Stream::Plain(socket) => socket.read(buffer),
            Stream::Secure(secure) => secure.read(buffer),
        }
    }
}

impl<T: Read + Write> Write for Stream<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Stream::Plain(socket) => socket.write(bytes),
            Stream::Secure(secure) => secure.write(&[IoSlice::new(bytes)]),
        }
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        match self {
            Stream::Plain(socket) => socket.write_vectored(parts),
            Stream::Secure(secure) => secure.write(parts),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Stream::Plain(socket) => socket.flush(),
            Stream::Secure(_) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;
