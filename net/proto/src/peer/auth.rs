//! The SASL packets with which members authenticate each other on a new connection. They have no length prefix.
//!
//! **Not here**: the tokens in them, and who is accepted.

use crate::jute::{Decoder, Jute, JuteError, buffer_len, put_buffer};
use crate::peer::Parsed;
use bytes::BufMut;

/// Upper bound for a token, in bytes. A Kerberos ticket that lists all groups of a user may have up to 48,000.
const TOKEN_MAX: usize = 64 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthStatus {
    /// The other side has to go on.
    InProgress,
    /// The side that has connected is accepted.
    Success,
    /// It is not.
    Failed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuthPacket<'a> {
    pub status: AuthStatus,
    /// What the mechanism has to say.
    pub token: Option<&'a [u8]>,
}

impl<'a> AuthPacket<'a> {
    /// The first bytes of each packet. No other message between members begins with them.
    pub const MAGIC: [u8; 8] = [0x5f, 0x24, 0x35, 0x01, 0x35, 0x01, 0xed, 0xcc];

    /// Parses the packet at the start of `bytes`.
    pub fn parse(bytes: &'a [u8]) -> Result<Parsed<AuthPacket<'a>>, JuteError> {
        Parsed::of(AuthPacket::decode(bytes))
    }

    /// Decodes a packet, and returns it with its length.
    fn decode(bytes: &'a [u8]) -> Result<(AuthPacket<'a>, usize), JuteError> {
        let mut d = Decoder::new(bytes);
        if d.bytes(AuthPacket::MAGIC.len())? != AuthPacket::MAGIC {
            return Err(JuteError::Unknown { what: "begin of a packet for SASL", value: 0 });
        }

        let status = match d.int()? {
            0 => AuthStatus::InProgress,
            1 => AuthStatus::Success,
            -1 => AuthStatus::Failed,
            value => return Err(JuteError::Unknown { what: "status of SASL", value }),
        };

        let len = Decoder::new(d.rest()).int()?;
        if usize::try_from(len).is_ok_and(|len| len > TOKEN_MAX) {
            return Err(JuteError::BadLength(len));
        }
        let token = d.buffer()?;
        Ok((AuthPacket { status, token }, bytes.len() - d.rest().len()))
    }
}

impl Jute for AuthPacket<'_> {
    fn encoded_len(&self) -> usize {
        AuthPacket::MAGIC.len() + 4 + buffer_len(self.token)
    }

    fn encode<B: BufMut>(&self, out: &mut B) {
        out.put_slice(&AuthPacket::MAGIC);
        out.put_i32(match self.status {
            AuthStatus::InProgress => 0,
            AuthStatus::Success => 1,
            AuthStatus::Failed => -1,
        });
        put_buffer(out, self.token);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Recorded from Apache ZooKeeper 3.9.5 ("result" of a Kerberos login, and of a login that has failed).
    #[test]
    fn packets_are_those_of_a_java_member() {
        for (status, token, end) in [
            (AuthStatus::Success, None, [0, 0, 0, 1, 0xff, 0xff, 0xff, 0xff]),
            (AuthStatus::Failed, Some(&b""[..]), [0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0]),
            (AuthStatus::InProgress, Some(b""), [0; 8]),
        ] {
            let packet = AuthPacket { status, token };
            let bytes = packet.to_vec();
            assert_eq!(bytes, [AuthPacket::MAGIC, end].concat());
            assert_eq!((AuthPacket::parse(&bytes), packet.encoded_len()), (Ok(Parsed::Complete(packet, 16)), 16));
        }
    }

    #[test]
    fn a_part_is_incomplete_and_other_bytes_are_refused() {
        let packet = AuthPacket { status: AuthStatus::InProgress, token: Some(b"token") };
        let bytes = [packet.to_vec(), b"more".to_vec()].concat();
        assert_eq!(AuthPacket::parse(&bytes), Ok(Parsed::Complete(packet, 21)));
        for len in 0..21 {
            assert_eq!(AuthPacket::parse(&bytes[..len]), Ok(Parsed::Incomplete), "{len}");
        }
        for (at, value) in [(0, 0), (11, 7), (12, 0x7f), (12, 0xff)] {
            let mut other = bytes[..16].to_vec();
            other[at] = value;
            assert!(AuthPacket::parse(&other).is_err(), "byte {at}");
        }
    }
}
