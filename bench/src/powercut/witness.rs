//! The witness: records the writes that a writer on another machine reports, and confirms them to the writer or reports them to
//! the verification after the power cut.
//!
//! It serves one connection at a time. A writer that has lost power does not close its connection, so connections have an idle
//! timeout.
//!
//! **Invariants**: a write is confirmed to the writer only after the file is synced. Invalid input at most closes the sender's
//! connection.
//!
//! **Not here**: the file ([`super::notes`]), the other side ([`super::link`]).

use super::notes::{Noted, Notes};
use super::wire::{Incoming, Kind, Message};
use crate::terminal::output::{print, print_stderr};
use std::io::{self, ErrorKind, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::time::Duration;

/// How long a connection may take for its first message.
const HELLO: Duration = Duration::from_secs(5);
/// How long a writer may be silent.
const SILENCE: Duration = Duration::from_secs(20);

/// Serves until the process is ended.
///
/// # Errors
/// One line: the address or the file cannot be used.
pub(super) fn serve(address: &str, path: &Path) -> Result<(), String> {
    let failed = |error| format!("cannot listen on {address}: {error}");
    let mut notes = Notes::open(path)?;
    let listener = TcpListener::bind(address).map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    print(&format!("the witness listens on {address}\n"))?;
    loop {
        match listener.accept() {
            Ok((stream, peer)) => {
                let ended = attend(stream, &mut notes)?;
                print_stderr(&format!("{peer}: {ended}"));
            }
            Err(error) if matches!(error.kind(), ErrorKind::ConnectionAborted | ErrorKind::Interrupted) => {}
            Err(error) => return Err(failed(error)),
        }
    }
}

/// Serves a connection to its end. Returns what happened.
///
/// # Errors
/// One line: nothing can be noted any more.
fn attend(mut stream: TcpStream, notes: &mut Notes) -> Result<String, String> {
    let ready = stream
        .set_nodelay(true)
        .and_then(|()| stream.set_write_timeout(Some(HELLO)))
        .and_then(|()| stream.set_read_timeout(Some(HELLO)));
    let mut incoming = Incoming::default();
    let first = match ready.and_then(|()| incoming.newest(&mut stream)) {
        Ok(Some(first)) => first,
        Ok(None) => return Ok("the connection ended without a message".to_owned()),
        Err(error) => {
            // The other side may have another version. It finds this one in the answer.
            let _ = reply(&mut stream, notes.last);
            return Ok(why(&error));
        }
    };
    let run = first.run;
    match first.kind {
        Kind::Ask => {
            let sent = reply(&mut stream, notes.last);
            return Ok(sent.map_or_else(|error| error, |()| format!("fetched the notes of run {}", notes.last.run)));
        }
        Kind::Begin => notes.note(Noted { run, ..Noted::default() })?,
        Kind::Written | Kind::Noted => return Ok("did not identify its run".to_owned()),
    }
    print_stderr(&format!("run {run} started"));
    let mut sent = reply(&mut stream, notes.last)
        .and_then(|()| stream.set_read_timeout(Some(SILENCE)).map_err(|error| error.to_string()));
    let end = loop {
        if let Err(end) = sent {
            break end;
        }
        match incoming.newest(&mut stream) {
            Ok(Some(Message { kind: Kind::Written, run: same, writes }))
                if same == run && notes.last.writes.is_within(writes) =>
            {
                notes.note(Noted { run, writes })?;
                sent = reply(&mut stream, notes.last);
            }
            Ok(Some(other)) => break format!("sent an unexpected message: {other:?}"),
            Ok(None) => break "the connection was closed".to_owned(),
            Err(error) => break why(&error),
        }
    };
    Ok(format!("run {run} ended after {} writes: {end}", notes.last.writes.count()))
}

fn reply(stream: &mut TcpStream, Noted { run, writes }: Noted) -> Result<(), String> {
    stream.write_all(&Message { kind: Kind::Noted, run, writes }.encode()).map_err(|error| error.to_string())
}

fn why(error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::WouldBlock | ErrorKind::TimedOut => "the connection timed out".to_owned(),
        _ => error.to_string(),
    }
}
