//! The handshake: the first frame in each direction. These are the only frames without a header.

use crate::ids::{SessionId, Zxid};
use crate::jute::{Decoder, Jute, JuteError, buffer_len, put_buffer};
use bytes::BufMut;

/// The first frame of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectRequest<'a> {
    /// 0 from every client. The server ignores it.
    pub protocol_version: i32,
    /// The newest zxid that this client has seen. A server that is behind it must not serve the client.
    pub last_zxid_seen: Zxid,
    /// The requested session timeout in ms. The server limits it to its own range.
    pub timeout_ms: i32,
    /// The session to continue, or [`SessionId::NONE`] for a new one.
    pub session_id: SessionId,
    /// The password of that session. Ignored for a new session.
    pub password: Option<&'a [u8]>,
    /// Whether the client accepts a read-only server. `None` from old clients that do not send this flag. The
    /// reply to them has no flag either.
    pub read_only: Option<bool>,
}

impl<'a> ConnectRequest<'a> {
    /// Decodes the frame. The flag at the end may be missing.
    pub fn decode(bytes: &'a [u8]) -> Result<ConnectRequest<'a>, JuteError> {
        let mut d = Decoder::new(bytes);
        Ok(ConnectRequest {
            protocol_version: d.int()?,
            last_zxid_seen: Zxid(d.long()?),
            timeout_ms: d.int()?,
            session_id: SessionId(d.long()?),
            password: d.buffer()?,
            read_only: if d.is_empty() { None } else { Some(d.bool()?) },
        })
    }
}

impl Jute for ConnectRequest<'_> {
    fn encoded_len(&self) -> usize {
        24 + buffer_len(self.password) + usize::from(self.read_only.is_some())
    }

    fn encode<B: BufMut>(&self, out: &mut B) {
        out.put_i32(self.protocol_version);
        out.put_i64(self.last_zxid_seen.0);
        out.put_i32(self.timeout_ms);
        out.put_i64(self.session_id.0);
        put_buffer(out, self.password);
        if let Some(flag) = self.read_only {
            out.put_u8(flag.into());
        }
    }
}

/// The server's reply to a [`ConnectRequest`]. For an expired or refused session it is
/// [`ConnectResponse::REFUSED`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectResponse {
    /// The granted session timeout in ms. 0 means that the session has expired.
    pub timeout_ms: i32,
    pub session_id: SessionId,
    /// The password of the session. It is valid on every server of the ensemble.
    pub password: [u8; 16],
    /// Whether this server is read-only. Sent only to clients that sent the flag themselves: the C client
    /// needs it, go-zookeeper fails on it (ZOOKEEPER-4814).
    pub read_only: Option<bool>,
}

impl ConnectResponse {
    /// Timeout, id and password are all zero. Clients know no other sign of an expired session.
    pub const REFUSED: ConnectResponse =
        ConnectResponse { timeout_ms: 0, session_id: SessionId::NONE, password: [0; 16], read_only: None };

    /// Decodes the frame. A password that is not 16 bytes long is an error.
    pub fn decode(bytes: &[u8]) -> Result<ConnectResponse, JuteError> {
        let mut d = Decoder::new(bytes);
        let _protocol_version = d.int()?;
        Ok(ConnectResponse {
            timeout_ms: d.int()?,
            session_id: SessionId(d.long()?),
            password: {
                let password = d.buffer()?.ok_or(JuteError::Null("the password"))?;
                password.try_into().map_err(|_| JuteError::BadLength(password.len() as i32))?
            },
            read_only: if d.is_empty() { None } else { Some(d.bool()?) },
        })
    }
}

impl Jute for ConnectResponse {
    fn encoded_len(&self) -> usize {
        36 + usize::from(self.read_only.is_some())
    }

    fn encode<B: BufMut>(&self, out: &mut B) {
        out.put_i32(0);
        out.put_i32(self.timeout_ms);
        out.put_i64(self.session_id.0);
        put_buffer(out, Some(&self.password));
        if let Some(flag) = self.read_only {
            out.put_u8(flag.into());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of the protocol reference for a new session.
    #[test]
    fn connect_request_has_the_documented_bytes() {
        let request = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: Zxid::ZERO,
            timeout_ms: 10_000,
            session_id: SessionId::NONE,
            password: Some(&[0; 16]),
            read_only: Some(false),
        };
        let bytes = request.to_vec();
        assert_eq!(bytes.len(), 45);
        assert_eq!(&bytes[12..16], [0, 0, 0x27, 0x10]);
        assert_eq!(ConnectRequest::decode(&bytes), Ok(request));
        assert_eq!(ConnectRequest::decode(&bytes[..44]).unwrap().read_only, None);
        assert!(ConnectRequest::decode(&bytes[..43]).is_err());
    }

    #[test]
    fn a_connect_response_has_the_flag_only_if_it_is_set() {
        let answer = ConnectResponse { read_only: Some(false), ..ConnectResponse::REFUSED };
        assert_eq!((ConnectResponse::REFUSED.to_vec().len(), answer.to_vec().len()), (36, 37));
        assert_eq!(ConnectResponse::decode(&answer.to_vec()), Ok(answer));
    }
}
