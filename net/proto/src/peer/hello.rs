//! The first message on an election connection: the id of the connecting member, and its addresses. There is
//! no reply.
//!
//! **Not here**: the choice between two connections of the same pair of members.

use crate::ids::ServerId;
use crate::jute::{Decoder, Jute, JuteError};
use crate::peer::Parsed;
use bytes::BufMut;

/// The version with one address. Apache sends it unless `multiAddress.enabled` is set.
const ONE_ADDRESS: i64 = -65_536;
/// The version with several addresses, joined by `|`.
const ADDRESSES: i64 = -65_535;
/// The upper bound for the list of addresses, in bytes.
const ADDRESSES_MAX: usize = 2048;

/// The first message of the member that opened the connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello<'a> {
    pub sid: ServerId,
    /// Its election addresses, `host:port`. Empty from servers before 3.5, which send only their id.
    pub addresses: Vec<&'a str>,
}

impl<'a> Hello<'a> {
    /// Parses the message at the start of `bytes`. After an error, close the connection.
    pub fn parse(bytes: &'a [u8]) -> Result<Parsed<Hello<'a>>, JuteError> {
        Parsed::of(Hello::decode(bytes))
    }

    /// Decodes the message, and returns it with its length.
    fn decode(bytes: &'a [u8]) -> Result<(Hello<'a>, usize), JuteError> {
        let mut d = Decoder::new(bytes);
        let version = d.long()?;
        if version >= 0 {
            return Ok((Hello { sid: ServerId(version), addresses: Vec::new() }, 8));
        }
        if version != ONE_ADDRESS && version != ADDRESSES {
            return Err(JuteError::Unknown { what: "election protocol version", value: version as i32 });
        }

        let sid = ServerId::introduced(d.long()?)?;
        let len = d.int()?;
        if !usize::try_from(len).is_ok_and(|len| (1..=ADDRESSES_MAX).contains(&len)) {
            return Err(JuteError::BadLength(len));
        }

        let list = str::from_utf8(d.bytes(len as usize)?).map_err(|_| JuteError::NotUtf8)?;
        let addresses = if version == ADDRESSES { list.split('|').collect() } else { vec![list] };
        Ok((Hello { sid, addresses }, bytes.len() - d.rest().len()))
    }

    fn list_len(&self) -> usize {
        self.addresses.iter().map(|address| address.len() + 1).sum::<usize>().saturating_sub(1)
    }
}

impl Jute for Hello<'_> {
    fn encoded_len(&self) -> usize {
        if self.addresses.is_empty() { 8 } else { 20 + self.list_len() }
    }

    /// Send the whole message with one write: Apache reads it with a single read.
    fn encode<B: BufMut>(&self, out: &mut B) {
        if self.addresses.is_empty() {
            out.put_i64(self.sid.0);
            return;
        }

        out.put_i64(if self.addresses.len() == 1 { ONE_ADDRESS } else { ADDRESSES });
        out.put_i64(self.sid.0);
        out.put_i32(self.list_len() as i32);
        for (index, address) in self.addresses.iter().enumerate() {
            if index > 0 {
                out.put_u8(b'|');
            }
            out.put_slice(address.as_bytes());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_version_survives_a_round_trip_and_a_part_is_incomplete() {
        for addresses in [vec![], vec!["127.0.0.1:3888"], vec!["10.0.0.1:3888", "[fe80::1]:3888"]] {
            let hello = Hello { sid: ServerId(2), addresses };
            let bytes = hello.to_vec();
            assert_eq!(bytes.len(), hello.encoded_len());
            assert_eq!(Hello::parse(&bytes), Ok(Parsed::Complete(hello, bytes.len())));
            for len in 0..bytes.len() {
                assert_eq!(Hello::parse(&bytes[..len]), Ok(Parsed::Incomplete), "{len}");
            }
        }
    }

    #[test]
    fn invalid_fields_are_refused_before_the_rest_arrives() {
        let hello = Hello { sid: ServerId(2), addresses: vec!["a:1"] }.to_vec();
        for (at, value) in [(7, 3), (8, 0xff), (16, 0x7f), (16, 0xff)] {
            let mut bytes = hello.clone();
            bytes[at] = value;
            assert!(Hello::parse(&bytes[..20]).is_err(), "byte {at}");
        }
    }
}
