//! The witness: records the writes that a writer on another machine reports, and confirms them to the writer or reports
//! them to the verification after the power cut.
//!
//! Each connection has a thread. A writer that has lost power does not close its connection, so connections have an
//! idle timeout.
//!
//! **Invariants**: a write is confirmed to the writer only after the file is synced. Invalid input at most closes the
//! sender's connection.
//!
//! **Not here**: the file ([`super::ack_log`]), the other side ([`super::link`]).

#![expect(clippy::disallowed_methods, reason = "each connection has a thread")]

use super::ack_log::{AckLog, BeginError, RunRecord};
use super::progress::{Acknowledged, RunId};
use super::wire::{Incoming, Kind, Message};
use crate::cli::output::print;
use corral_measure::messages::print_stderr;
use parking_lot::Mutex;
use std::io::{self, ErrorKind, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::thread;
use std::time::Duration;

/// Further connections are closed at once.
const CONNECTIONS_MAX: usize = 256;
/// How long a connection may take for its first message.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a writer may be silent.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);

/// Serves until the process is ended.
pub(super) fn serve(address: &str, path: &Path) -> Result<(), String> {
    let failed = |error| format!("cannot listen on {address}: {error}");
    let ack_log = Arc::new(Mutex::new(AckLog::open(path)?));
    let listener = TcpListener::bind(address).map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    print(&format!("the witness listens on {address}\n"))?;

    let (fatal, first_error) = channel();
    let acceptor = move || {
        let error = accept(&listener, &ack_log, &fatal);
        let _ = fatal.send(format!("cannot listen on {address}: {error}"));
    };
    thread::Builder::new().spawn(acceptor).map_err(failed)?;
    Err(first_error.recv().unwrap_or_else(|_| "the witness has stopped accepting connections".to_owned()))
}

/// Accepts connections until that fails. An error of the notes goes to `fatal`.
fn accept(listener: &TcpListener, ack_log: &Arc<Mutex<AckLog>>, fatal: &Sender<String>) -> io::Error {
    loop {
        let (stream, peer) = match listener.accept() {
            Ok(connection) => connection,
            Err(error) if matches!(error.kind(), ErrorKind::ConnectionAborted | ErrorKind::Interrupted) => continue,
            Err(error) => return error,
        };
        if Arc::strong_count(ack_log) > CONNECTIONS_MAX {
            print_stderr(&format!("{peer}: refused, because {CONNECTIONS_MAX} connections are open"));
            continue;
        }

        let ack_log = ack_log.clone();
        let fatal = fatal.clone();
        let connection = move || match serve_connection(stream, &ack_log) {
            Ok(ended) => print_stderr(&format!("{peer}: {ended}")),
            Err(error) => drop(fatal.send(error)),
        };
        if let Err(error) = thread::Builder::new().spawn(connection) {
            print_stderr(&format!("{peer}: refused, because no thread can be started: {error}"));
        }
    }
}

/// Serves a connection to its end. Returns what happened. An error means that nothing can be recorded any more.
fn serve_connection(mut stream: TcpStream, ack_log: &Mutex<AckLog>) -> Result<String, String> {
    let ready = stream
        .set_nodelay(true)
        .and_then(|()| stream.set_write_timeout(Some(HANDSHAKE_TIMEOUT)))
        .and_then(|()| stream.set_read_timeout(Some(HANDSHAKE_TIMEOUT)));
    let mut incoming = Incoming::default();
    let first = match ready.and_then(|()| incoming.newest(&mut stream)) {
        Ok(Some(first)) => first,
        Ok(None) => return Ok("the connection ended without a message".to_owned()),
        Err(error) => {
            // The other side may have another version. It finds this one in the answer.
            let _ = send(&mut stream, record_message(RunRecord::default()));
            return Ok(why(&error));
        }
    };

    let answer = match first.kind {
        Kind::Query => record_message(ack_log.lock().runs().of(first.run)),
        Kind::Find => {
            let record = ack_log.lock().runs().find(first.location()).unwrap_or_default();
            let kind = if record.is_cancelled { Kind::Cancelled } else { Kind::Found };
            Message::with_location(kind, record.recorded.run, record.location)
        }
        Kind::Begin => {
            let begun = ack_log.lock().begin(first.run, first.location());
            return match begun {
                Ok(()) => record_run(stream, incoming, first.run, ack_log),
                Err(BeginError::Refused(why)) => Ok(format!("run {} is refused: {why}", first.run)),
                Err(BeginError::Write(error)) => Err(error),
            };
        }
        _ => return Ok("did not identify its run".to_owned()),
    };

    if let Err(why) = send(&mut stream, answer) {
        return Ok(why);
    }
    Ok(match answer.run {
        RunId(0) => "has no earlier run".to_owned(),
        run => format!("looked up run {run}"),
    })
}

/// Records the writes of a run that has begun, until its connection ends.
fn record_run(
    mut stream: TcpStream,
    mut incoming: Incoming,
    run: RunId,
    ack_log: &Mutex<AckLog>,
) -> Result<String, String> {
    print_stderr(&format!("run {run} started"));
    let mut recorded = RunRecord { run, writes: Acknowledged::default() };
    let mut sent = send(&mut stream, record_message(recorded))
        .and_then(|()| stream.set_read_timeout(Some(IDLE_TIMEOUT)).map_err(|error| error.to_string()));

    let end = loop {
        if let Err(end) = sent {
            break end;
        }
        match incoming.newest(&mut stream) {
            Ok(Some(Message { kind: Kind::Written, run: same, writes }))
                if same == run && recorded.writes.is_within(writes) =>
            {
                recorded.writes = writes;
                ack_log.lock().update(run, |record| record.recorded = recorded)?;
                sent = send(&mut stream, record_message(recorded));
            }
            Ok(Some(cancel @ Message { kind: Kind::Cancel, .. })) if cancel.run == run => {
                ack_log.lock().update(run, |record| record.is_cancelled = true)?;
                let _ = send(&mut stream, Message { kind: Kind::Cancelled, ..cancel });
                break "it was cancelled".to_owned();
            }
            Ok(Some(other)) => break format!("sent an unexpected message: {other:?}"),
            Ok(None) => break "the connection was closed".to_owned(),
            Err(error) => break why(&error),
        }
    };
    Ok(format!("run {run} ended after {} writes: {end}", recorded.writes.count()))
}

fn record_message(RunRecord { run, writes }: RunRecord) -> Message {
    Message { kind: Kind::RunRecord, run, writes }
}

fn send(stream: &mut TcpStream, message: Message) -> Result<(), String> {
    stream.write_all(&message.encode()).map_err(|error| error.to_string())
}

fn why(error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::WouldBlock | ErrorKind::TimedOut => "the connection timed out".to_owned(),
        _ => error.to_string(),
    }
}
