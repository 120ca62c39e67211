//! Discards a forwarded request that exceeds the size limit of its link.
//!
//! A client of Apache's learners can add any number of identities, which accompany each of its requests, and a learner
//! may have a larger `jute.maxbuffer`. Closing the link would disconnect all other clients of that learner.
//!
//! **Invariants**: the packet is discarded as it arrives, so it takes no memory. A small substitute takes its place,
//! because the learner waits for an answer.

use crate::replica::failing_substitute;
use crate::requests::identity::Identities;
use bytes::{Buf, BytesMut};
use corral_proto::jute::{Decoder, JuteError};
use corral_proto::peer::PacketKind;
use corral_proto::peer::learner::ForwardedRequest;
use corral_proto::{Jute, OpCode, Zxid};
use corral_zab::message::Message;

/// The bytes of a packet's data that are kept: the request's header, and the timeout of a new session.
const KEPT: usize = 20;

/// The progress through an oversized `REQUEST` packet.
#[derive(Default)]
pub(super) struct OversizedRequest {
    /// `None` until the request's header has arrived.
    substitute: Option<Message>,
    /// The bytes that are left of the current field.
    bytes_left: usize,
    /// The schemes and ids that follow it. `None` until their count has arrived.
    strings_left: Option<u64>,
}

impl OversizedRequest {
    /// Removes what has arrived of the packet from `inbound`. Returns the substitute at the end of the packet.
    pub(super) fn discard(&mut self, inbound: &mut BytesMut) -> Result<Option<Message>, JuteError> {
        loop {
            let arrived = self.bytes_left.min(inbound.len());
            inbound.advance(arrived);
            self.bytes_left -= arrived;
            if self.bytes_left > 0 {
                return Ok(None);
            }
            if self.strings_left == Some(0) {
                return Ok(self.substitute.take());
            }

            match self.begin_field(inbound) {
                Ok(bytes) => self.bytes_left = bytes,
                Err(JuteError::Truncated { .. }) => return Ok(None),
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads the start of the next field, and returns its encoded size. An error changes nothing.
    fn begin_field(&mut self, inbound: &[u8]) -> Result<usize, JuteError> {
        let mut decoder = Decoder::new(inbound);
        let mut unread = 0;

        if self.substitute.is_none() {
            let _kind = decoder.int()?;
            let zxid = Zxid(decoder.long()?);
            let len = length(&mut decoder)?;
            let kept = decoder.bytes(len.min(KEPT))?;
            let request = ForwardedRequest::decode(kept).map_err(|_| JuteError::BadLength(len as i32))?;
            self.substitute = Some(substitute(zxid, request));
            unread = len - kept.len();
        } else if let Some(strings_left) = &mut self.strings_left {
            unread = length(&mut decoder)?;
            *strings_left -= 1;
        } else {
            self.strings_left = Some(2 * u64::from(decoder.count()?.unwrap_or(0)));
        }
        Ok(inbound.len() - decoder.rest().len() + unread)
    }
}

/// Reads the length of a buffer or a string, which may be null.
fn length(decoder: &mut Decoder<'_>) -> Result<usize, JuteError> {
    match decoder.int()? {
        -1 => Ok(0),
        len => usize::try_from(len).map_err(|_| JuteError::BadLength(len)),
    }
}

/// A request that needs nothing of what is discarded stays valid. All others fail.
fn substitute(zxid: Zxid, request: ForwardedRequest<'_>) -> Message {
    let data = match OpCode::from_code(request.op) {
        Some(OpCode::Sync | OpCode::CreateSession | OpCode::CloseSession) => request.to_vec(),
        _ => failing_substitute(request),
    };
    let nobody = Identities::NOBODY;
    Message { auth: Some(nobody.encoded().clone()), ..Message::with(PacketKind::Request, zxid, data) }
}
