//! The connection to the witness, used by the writer and by the verification after a power cut.
//!
//! **Invariant**: every call to the witness has a timeout.
//!
//! **Not here**: the messages ([`super::wire`]), the witness itself ([`super::witness`]).

use super::notes::Noted;
use super::progress::{Acknowledged, RunId};
use super::wire::{Incoming, Kind, Message};
use std::io::{self, ErrorKind, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

const CONNECT: Duration = Duration::from_secs(5);
/// The witness may still wait for a writer that has lost its power.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A connection to a witness.
#[derive(Debug)]
pub(super) struct Link {
    witness: String,
    stream: TcpStream,
    incoming: Incoming,
    run: RunId,
}

impl Link {
    /// Tells the witness that a run begins.
    ///
    /// # Errors
    /// One line, as for all calls here.
    pub(super) fn begin(witness: &str, run: RunId) -> Result<Link, String> {
        let (link, noted) = Link::open(witness, Kind::Begin, run)?;
        if noted == (Noted { run, ..Noted::default() }) {
            Ok(link)
        } else {
            Err(link.failed("it did not start recording the new run"))
        }
    }

    /// Asks the witness what it has noted last.
    pub(super) fn ask(witness: &str, run: RunId) -> Result<Noted, String> {
        Link::open(witness, Kind::Ask, run).map(|(_, noted)| noted)
    }

    fn open(witness: &str, kind: Kind, run: RunId) -> Result<(Link, Noted), String> {
        let failed =
            |error: io::Error| format!("cannot reach the witness at {witness}: {error}; check that it is running");
        let mut refused = io::Error::other("the host name resolves to no address");
        for address in witness.to_socket_addrs().map_err(failed)? {
            match TcpStream::connect_timeout(&address, CONNECT) {
                Ok(stream) => {
                    let ready = stream
                        .set_nodelay(true)
                        .and_then(|()| stream.set_write_timeout(Some(TIMEOUT)))
                        .and_then(|()| stream.set_read_timeout(Some(TIMEOUT)));
                    ready.map_err(failed)?;
                    let mut link = Link { witness: witness.to_owned(), stream, incoming: Incoming::default(), run };
                    link.send(kind, Acknowledged::default())?;
                    let noted = link.wait()?;
                    return Ok((link, noted));
                }
                Err(error) => refused = error,
            }
        }
        Err(failed(refused))
    }

    fn failed(&self, why: impl std::fmt::Display) -> String {
        format!("lost the witness at {}: {why}", self.witness)
    }

    fn send(&mut self, kind: Kind, writes: Acknowledged) -> Result<(), String> {
        let message = Message { kind, run: self.run, writes };
        self.stream.write_all(&message.encode()).map_err(|error| self.failed(error))
    }

    /// Tells the witness what the disk has acknowledged.
    pub(super) fn report(&mut self, writes: Acknowledged) -> Result<(), String> {
        self.send(Kind::Written, writes)
    }

    /// Waits until the witness has noted something.
    pub(super) fn wait(&mut self) -> Result<Noted, String> {
        match self.incoming.newest(&mut self.stream) {
            Ok(Some(Message { kind: Kind::Noted, run, writes })) => Ok(Noted { run, writes }),
            Ok(Some(_)) => Err(self.failed("another program is listening on that port")),
            Ok(None) => Err(self.failed("it has closed the connection")),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                Err(self.failed(format!("it has not answered for {} s", TIMEOUT.as_secs())))
            }
            Err(error) => Err(self.failed(error)),
        }
    }

    /// What the witness has noted since the last call, if anything.
    pub(super) fn poll(&mut self) -> Result<Option<Noted>, String> {
        let mut byte = [0];
        self.stream.set_nonblocking(true).map_err(|error| self.failed(error))?;
        let seen = self.stream.peek(&mut byte);
        self.stream.set_nonblocking(false).map_err(|error| self.failed(error))?;
        match seen {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(None),
            _ => self.wait().map(Some),
        }
    }
}
