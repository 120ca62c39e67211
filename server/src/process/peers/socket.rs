//! A connection to another member as votes and links see it: a byte stream that hides both the encryption and the
//! preceding handshake ([`super::handshake`]).
//!
//! **Invariant**: as with a plain socket, a short read means that it is drained, and any later data raises a readiness
//! event.
//!
//! **Not here**: encryption ([`corral_net::tls`]).

use super::warnings::PeerWarnings;
use corral_machine::event_loop::PeerStream;
use corral_net::tls::Stream;
use mio::net::TcpStream;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::{Shutdown, SocketAddr};
use std::sync::{Arc, Weak};

pub(crate) struct PeerSocket {
    stream: Stream<TcpStream>,
    /// Bytes that were read before this connection was used. They come first.
    unread: Vec<u8>,
    is_hello_sent: bool,
    /// Where an error of an encrypted stream is reported, and whose it is.
    warnings: Option<(Arc<PeerWarnings>, SocketAddr)>,
    /// Set if a ring may watch the socket.
    ring_owner: Option<Arc<()>>,
}

impl PeerSocket {
    /// A connection on which nothing was sent yet.
    pub(crate) fn plain(socket: TcpStream) -> PeerSocket {
        PeerSocket {
            stream: Stream::Plain(socket),
            unread: Vec::new(),
            is_hello_sent: false,
            warnings: None,
            ring_owner: None,
        }
    }

    /// Wraps a connection whose TLS and SASL handshake is complete: `unread` are the bytes that came too early, and
    /// `is_hello_sent` says that the other side has heard who this member is.
    pub(crate) fn after_handshake(
        stream: Stream<TcpStream>,
        unread: Vec<u8>,
        is_hello_sent: bool,
        warnings: Arc<PeerWarnings>,
        remote: SocketAddr,
    ) -> PeerSocket {
        PeerSocket { stream, unread, is_hello_sent, warnings: Some((warnings, remote)), ring_owner: None }
    }

    pub(crate) fn socket(&self) -> &TcpStream {
        self.stream.socket()
    }

    pub(crate) fn socket_mut(&mut self) -> &mut TcpStream {
        self.stream.socket_mut()
    }

    /// Allows a ring to watch the socket. The result is alive until the socket is closed.
    pub(crate) fn share_with_ring(&mut self) -> Weak<()> {
        Arc::downgrade(self.ring_owner.get_or_insert_default())
    }

    fn read_on(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.stream.read(buffer);
        if self.stream.has_more() {
            // Behind these bytes, an encrypted stream has ended or failed, and no event says so. Nothing good can
            // follow, and this makes an event.
            let _ = self.stream.socket().shutdown(Shutdown::Read);
        }
        self.reported(read)
    }

    /// Tells the operator of an error of TLS. With TLS 1.3, a member that connects learns only at a read that its
    /// certificate is refused.
    fn reported(&self, result: io::Result<usize>) -> io::Result<usize> {
        if let Err(error) = &result
            && let Some((warnings, remote)) = &self.warnings
            && error.kind() == ErrorKind::InvalidData
        {
            warnings.warn(*remote, error);
        }
        result
    }
}

impl Read for PeerSocket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let early = self.unread.len().min(buffer.len());
        if early == 0 {
            return self.read_on(buffer);
        }

        buffer[..early].copy_from_slice(&self.unread[..early]);
        self.unread.drain(..early);
        // A short read must have emptied the socket. An end or an error is there for the next read, too.
        let more = if early < buffer.len() { self.read_on(&mut buffer[early..]).unwrap_or(0) } else { 0 };
        Ok(early + more)
    }
}

impl Write for PeerSocket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.stream.write(bytes);
        self.reported(written)
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let written = self.stream.write_vectored(parts);
        self.reported(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

impl PeerStream for PeerSocket {
    fn is_open(&self) -> io::Result<bool> {
        let socket = self.stream.socket();
        let remote = match socket.take_error()? {
            Some(error) => Err(error),
            None => socket.peer_addr(),
        };

        match remote {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == ErrorKind::NotConnected => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn introduce(&mut self, hello: &[u8]) -> io::Result<()> {
        if self.is_hello_sent { Ok(()) } else { self.write_all(hello) }
    }
}

impl Drop for PeerSocket {
    fn drop(&mut self) {
        self.stream.say_goodbye();
        // A ring keeps the socket open until the core's next wait, which may come only after a reload of the tree.
        if self.ring_owner.is_some() {
            let _ = self.stream.socket().shutdown(Shutdown::Both);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mio::{Events, Interest, Poll, Token};
    use std::time::Duration;

    fn pair() -> (std::net::TcpStream, TcpStream) {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let theirs = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let ours = listener.accept().unwrap().0;
        ours.set_nonblocking(true).unwrap();
        (theirs, TcpStream::from_std(ours))
    }

    #[test]
    fn what_was_read_before_comes_first() {
        let (mut theirs, ours) = pair();
        let mut ours = PeerSocket::plain(ours);
        ours.unread = b"abcd".to_vec();
        theirs.write_all(b"efgh").unwrap();
        while ours.socket().peek(&mut [0; 4]).is_err() {}
        let mut buffer = [0; 10];
        assert_eq!((ours.read(&mut buffer[..3]).unwrap(), &buffer[..3]), (3, &b"abc"[..]));
        assert_eq!((ours.read(&mut buffer).unwrap(), &buffer[..5]), (5, &b"defgh"[..]));
        assert_eq!(ours.read(&mut buffer).unwrap_err().kind(), ErrorKind::WouldBlock);
    }

    #[test]
    fn a_link_ends_although_a_ring_still_refers_to_its_socket() {
        let (mut theirs, ours) = pair();
        let _reference = rustix::io::dup(&ours).unwrap();
        let mut ours = PeerSocket::plain(ours);
        let owner = ours.share_with_ring();

        drop(ours);
        assert_eq!(owner.strong_count(), 0);
        theirs.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        assert_eq!(theirs.read(&mut [0]).unwrap(), 0);
    }

    /// The last bytes of an encrypted stream come with its end, and nothing else follows. `PeerSocket::read_on` counts
    /// on this to hear of it.
    #[test]
    fn shutting_a_socket_for_reading_makes_an_event() {
        let (_theirs, mut ours) = pair();
        let mut poll = Poll::new().unwrap();
        let both = Interest::READABLE | Interest::WRITABLE;
        poll.registry().register(&mut ours, Token(1), both).unwrap();
        let mut events = Events::with_capacity(8);
        poll.poll(&mut events, Some(Duration::from_secs(10))).unwrap();
        assert!(events.iter().all(|event| !event.is_read_closed()));
        ours.shutdown(Shutdown::Read).unwrap();
        poll.poll(&mut events, Some(Duration::from_secs(10))).unwrap();
        assert!(events.iter().any(|event| event.is_read_closed()));
    }
}
