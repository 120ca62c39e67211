//! The listening side: serves one host at a time until it is interrupted.
//!
//! **Invariants**: only one host is served at a time, because two would distort each other's results. Every connection
//! has a maximum duration and an idle timeout.
//!
//! **Not here**: the protocol ([`corral_measure::probe::wire`]).

#![expect(clippy::disallowed_methods, reason = "a conversation has a time limit")]

use crate::cli::output::print;
use crate::host::NetworkInfo;
use corral_measure::messages::print_stderr;
use corral_measure::probe::wire::{MESSAGE_MAX, answer_connection, read_handshake, send_facts, send_handshake};
use std::io::{BufReader, ErrorKind};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

/// How long the other side may say nothing.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// Much longer than a measurement between the continents.
const SESSION_MAX: Duration = Duration::from_secs(120);

/// Answers at `address`. Returns only with an error, of one line.
pub(crate) fn listen(address: &str) -> Result<(), String> {
    let failed = |error| format!("cannot listen on {address}: {error}");
    let listener = TcpListener::bind(address).map_err(failed)?;
    let own = listener.local_addr().map_err(failed)?;
    print(&format!(
        "{own} is listening for `corral-bench probe --to` from other hosts. Press Ctrl-C when they are done\n"
    ))?;

    let facts = NetworkInfo::inspect();
    loop {
        match listener.accept() {
            Ok((stream, from)) => match serve_connection(&stream, &facts) {
                Ok(count) => print_stderr(&format!("{from} has measured {count} round trips")),
                Err(why) => print_stderr(&format!("{from} {why}")),
            },
            Err(error) if matches!(error.kind(), ErrorKind::ConnectionAborted | ErrorKind::Interrupted) => {}
            Err(error) => return Err(failed(error)),
        }
    }
}

/// Answers one host. Returns the number of its messages.
fn serve_connection(stream: &TcpStream, facts: &NetworkInfo) -> Result<u64, String> {
    let failed = |error| format!("cannot be answered: {error}");
    stream.set_read_timeout(Some(SILENCE_MAX)).map_err(failed)?;
    stream.set_write_timeout(Some(SILENCE_MAX)).map_err(failed)?;
    stream.set_nodelay(true).map_err(failed)?;

    let mut reader = BufReader::with_capacity(MESSAGE_MAX, stream);
    let mut writer = stream;
    let handshake = read_handshake(&mut reader);
    // The other side learns from it which version this one has.
    send_handshake(&mut writer)?;
    handshake?;
    send_facts(&mut writer, facts)?;

    let begin = Instant::now();
    answer_connection(reader, &|| begin.elapsed() < SESSION_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};

    #[test]
    fn a_stranger_is_answered_and_sent_away() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut stranger = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        stranger.write_all(b"corral-probe\0\x09").unwrap();
        let (stream, _) = listener.accept().unwrap();
        let why = serve_connection(&stream, &NetworkInfo::default()).unwrap_err();
        assert!(why.starts_with("has version 9 "), "{why}");
        drop(stream);
        let mut received = Vec::new();
        stranger.read_to_end(&mut received).unwrap();
        assert_eq!(received, b"corral-probe\0\x01");
    }
}
