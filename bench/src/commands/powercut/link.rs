//! The connection to the witness, used by the writer and by the verification after a power cut.
//!
//! **Invariant**: every call to the witness has a timeout.
//!
//! **Not here**: the messages ([`super::wire`]), the witness itself ([`super::witness`]).

use super::ack_log::{Record, RunRecord};
use super::location::Location;
use super::progress::{AHEAD, Acknowledged, RunId};
use super::wire::{Incoming, Kind, Message};
use std::io::{self, ErrorKind, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

const CONNECT: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(30);
const NOT_A_WITNESS: &str = "another program is listening on that port";

#[derive(Debug)]
pub(super) struct Link {
    witness: String,
    stream: TcpStream,
    incoming: Incoming,
    run: RunId,
}

impl Link {
    /// Tells the witness that a run begins.
    pub(super) fn begin(witness: &str, run: RunId, location: Location) -> Result<Link, String> {
        let mut link = Link::open(witness, Message::with_location(Kind::Begin, run, location))?;
        if link.wait()? == (RunRecord { run, ..RunRecord::default() }) {
            Ok(link)
        } else {
            Err(link.failed("it did not start recording the new run"))
        }
    }

    /// Requests the notes of this run. A witness that does not know it answers with those of its latest run.
    pub(super) fn query(witness: &str, run: RunId) -> Result<RunRecord, String> {
        Link::open(witness, Message { kind: Kind::Query, run, writes: Acknowledged::default() })?.wait()
    }

    /// Requests the latest run at a location.
    pub(super) fn find(witness: &str, location: Location) -> Result<Option<Record>, String> {
        let mut link = Link::open(witness, Message::with_location(Kind::Find, RunId::default(), location))?;
        let answer @ Message { kind, run, .. } = link.receive()?;
        match kind {
            Kind::Found if run == RunId::default() => Ok(None),
            Kind::Found | Kind::Cancelled => {
                let recorded = Link::query(witness, run)?;
                Ok(Some(Record { recorded, location: answer.location(), is_cancelled: kind == Kind::Cancelled }))
            }
            Kind::RunRecord => Err(link.failed("it is older than 0.5.0; use the same corral-bench on both machines")),
            _ => Err(link.failed(NOT_A_WITNESS)),
        }
    }

    fn open(witness: &str, first: Message) -> Result<Link, String> {
        let Message { kind, run, writes } = first;
        let failed =
            |error: io::Error| format!("cannot reach the witness at {witness}: {error}; check that it is running");

        let mut refused = io::Error::other("the host name resolves to no address");
        for address in witness.to_socket_addrs().map_err(failed)? {
            match TcpStream::connect_timeout(&address, CONNECT) {
                Ok(stream) => {
                    stream.set_nodelay(true).map_err(failed)?;
                    stream.set_write_timeout(Some(TIMEOUT)).map_err(failed)?;
                    stream.set_read_timeout(Some(TIMEOUT)).map_err(failed)?;

                    let mut link = Link { witness: witness.to_owned(), stream, incoming: Incoming::default(), run };
                    link.send(kind, writes)?;
                    return Ok(link);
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

    /// Tells the witness that the files of the run will be removed, and waits until it has recorded that.
    pub(super) fn cancel(mut self) -> Result<(), String> {
        self.send(Kind::Cancel, Acknowledged::default())?;
        // Each report in flight may still get its answer.
        for _ in 0..=AHEAD {
            if self.receive()?.kind == Kind::Cancelled {
                return Ok(());
            }
        }
        Err(self.failed("it did not confirm the end of the run"))
    }

    /// Waits until the witness has recorded something.
    pub(super) fn wait(&mut self) -> Result<RunRecord, String> {
        match self.receive()? {
            Message { kind: Kind::RunRecord, run, writes } => Ok(RunRecord { run, writes }),
            _ => Err(self.failed(NOT_A_WITNESS)),
        }
    }

    fn receive(&mut self) -> Result<Message, String> {
        match self.incoming.newest(&mut self.stream) {
            Ok(Some(message)) => Ok(message),
            Ok(None) => Err(self.failed("it has closed the connection")),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                Err(self.failed(format!("it has not answered for {} s", TIMEOUT.as_secs())))
            }
            Err(error) => Err(self.failed(error)),
        }
    }

    /// What the witness has recorded since the last call, if anything.
    pub(super) fn poll(&mut self) -> Result<Option<RunRecord>, String> {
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
