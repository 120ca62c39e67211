//! The wire protocol of a probe between hosts. Numbers are big-endian.
//!
//! ```text
//! each side           corral-probe, version (u16)
//! listening side      length (u32), the facts about its host as JSON
//! any number of times
//!   initiating side   length of what follows (u32), number (u64), filling
//!   listening side    the same number (u64), filling: 20 bytes, as long as an acknowledgement between servers
//! ```
//!
//! **Invariants**: nothing from the other side can make this one panic, or keep more than one message of limited
//! length. An error continues a sentence that begins with the address of the other side.
//!
//! **Not here**: sockets, time.

use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::{self, BufReader, ErrorKind, Read, Write};
use std::net::TcpStream;

const NAME: &[u8; 12] = b"corral-probe";
const VERSION: u16 = 1;
/// A host has a few hundred bytes of facts for each kind of core and each network card.
const FACTS_MAX: usize = 64 << 10;
/// The longest message, without its length.
pub const MESSAGE_MAX: usize = 64 << 10;
const ANSWER_BYTES: usize = 20;

/// Sends this side's handshake: the protocol name and version.
pub fn send_handshake(to: &mut impl Write) -> Result<(), String> {
    to.write_all(&[NAME.as_slice(), &VERSION.to_be_bytes()].concat()).map_err(|error| describe_error(&error))
}

pub fn read_handshake(from: &mut impl Read) -> Result<(), String> {
    let mut handshake = [0; NAME.len() + 2];
    from.read_exact(&mut handshake).map_err(|error| describe_error(&error))?;

    let (name, version) = handshake.split_at(NAME.len());
    if name != NAME {
        return Err("does not speak the protocol of `corral-bench probe`".to_owned());
    }
    match u16::from_be_bytes([version[0], version[1]]) {
        VERSION => Ok(()),
        other => Err(format!(
            "has version {other} of the protocol, but this corral-bench has version {VERSION}: use the same release \
             on both hosts"
        )),
    }
}

pub fn send_facts(to: &mut impl Write, facts: &impl Serialize) -> Result<(), String> {
    let json = serde_json::to_vec(facts).expect("facts are JSON");
    let message = [(json.len() as u32).to_be_bytes().as_slice(), &json].concat();
    to.write_all(&message).map_err(|error| describe_error(&error))
}

pub(super) fn read_facts<Facts: DeserializeOwned>(from: &mut impl Read) -> Result<Facts, String> {
    let mut length = [0; 4];
    from.read_exact(&mut length).map_err(|error| describe_error(&error))?;
    let length = u32::from_be_bytes(length) as usize;
    if length > FACTS_MAX {
        return Err(format!("sent a host description of {length} bytes, more than the limit of {FACTS_MAX}"));
    }

    let mut json = vec![0; length];
    from.read_exact(&mut json).map_err(|error| describe_error(&error))?;
    serde_json::from_slice(&json).map_err(|error| format!("sent a host description that cannot be read: {error}"))
}

/// A message that is sent again and again, with another number each time.
#[derive(Debug)]
pub struct Message(Vec<u8>);

impl Message {
    pub fn new(bytes: usize) -> Message {
        let mut message = vec![7; bytes];
        message[..4].copy_from_slice(&(bytes as u32 - 4).to_be_bytes());
        Message(message)
    }

    pub fn numbered(&mut self, number: u64) -> &[u8] {
        self.0[4..12].copy_from_slice(&number.to_be_bytes());
        &self.0
    }
}

pub(super) fn read_answer(from: &mut impl Read, number: u64) -> io::Result<()> {
    let mut answer = [0; ANSWER_BYTES];
    from.read_exact(&mut answer)?;
    if answer.starts_with(&number.to_be_bytes()) { Ok(()) } else { Err(ErrorKind::InvalidData.into()) }
}

/// Answers messages until the other side has closed the connection. Returns their number. `should_continue` is called
/// before each.
pub(super) fn answer(
    from: &mut impl Read,
    to: &mut impl Write,
    should_continue: impl Fn() -> bool,
) -> Result<u64, String> {
    let mut payload = vec![0; MESSAGE_MAX];
    let mut answer = [7; ANSWER_BYTES];
    let mut count = 0;
    loop {
        let mut length = [0; 4];
        match from.read_exact(&mut length) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(count),
            done => done.map_err(|error| describe_error(&error))?,
        }

        let length = u32::from_be_bytes(length) as usize;
        if !(8..=MESSAGE_MAX).contains(&length) {
            return Err(format!("sent a message of {length} bytes; the size must be between 8 and {MESSAGE_MAX}"));
        }
        if !should_continue() {
            return Err("exceeded the time limit for a measurement".to_owned());
        }

        from.read_exact(&mut payload[..length]).map_err(|error| describe_error(&error))?;
        answer[..8].copy_from_slice(&payload[..8]);
        to.write_all(&answer).map_err(|error| describe_error(&error))?;
        count += 1;
    }
}

/// Runs [`answer`] on a connection. The other side times this loop, so it is instantiated in this optimized crate.
pub fn answer_connection(mut reader: BufReader<&TcpStream>, should_continue: &dyn Fn() -> bool) -> Result<u64, String> {
    let mut writer = *reader.get_ref();
    answer(&mut reader, &mut writer, should_continue)
}

/// Describes an I/O error in terms of what the other side did.
pub fn describe_error(error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
            "has closed the connection".to_owned()
        }
        ErrorKind::WouldBlock | ErrorKind::TimedOut => "does not answer".to_owned(),
        ErrorKind::InvalidData => "sent a reply that does not match the last message".to_owned(),
        _ => format!("cannot be reached: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_sides_understand_each_other() {
        let mut sent = Vec::new();
        send_handshake(&mut sent).unwrap();
        send_facts(&mut sent, &"facts".to_owned()).unwrap();
        let mut from = sent.as_slice();
        read_handshake(&mut from).unwrap();
        assert_eq!((read_facts::<String>(&mut from), from.len()), (Ok("facts".to_owned()), 0));
        let mut first = Message::new(160);
        let mut second = Message::new(12);
        let sent = [first.numbered(5), second.numbered(6)].concat();
        assert_eq!(sent.len(), 172);
        let mut answers = Vec::new();
        assert_eq!(answer(&mut sent.as_slice(), &mut answers, || true), Ok(2));
        let mut from = answers.as_slice();
        assert_eq!(answers.len(), 2 * ANSWER_BYTES);
        assert!(read_answer(&mut from, 5).is_ok());
        assert!(read_answer(&mut from, 7).is_err());
    }

    #[test]
    fn each_kind_of_stranger_has_its_own_message() {
        let handshake = |bytes: &[u8]| read_handshake(&mut &*bytes).unwrap_err();
        assert!(handshake(b"HTTP/1.1 400 Bad Request").contains("does not speak"));
        assert!(handshake(b"corral-probe\x01\x02").starts_with("has version 258 "));
        assert_eq!(handshake(b"corral"), "has closed the connection");
        let facts = |bytes: &[u8]| read_facts::<String>(&mut &*bytes).unwrap_err();
        assert!(facts(&[0xff; 9]).contains("limit of 65536"));
        assert!(facts(b"\0\0\0\x02{]").contains("cannot be read"));
        assert_eq!(facts(b"\0\0\0\x09{}"), "has closed the connection");
        let answered =
            |bytes: &[u8], should_continue| answer(&mut &*bytes, &mut Vec::new(), || should_continue).unwrap_err();
        assert!(answered(&[0xff; 9], true).contains("a message of 4294967295 bytes"));
        assert!(answered(&[0; 9], true).contains("a message of 0 bytes"));
        assert_eq!(answered(b"\0\0\0\x0812345678", false), "exceeded the time limit for a measurement");
        assert_eq!(answered(b"\0\0\0\x08123", true), "has closed the connection");
    }
}
