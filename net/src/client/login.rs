//! The login of a client with SASL: between the handshake and its first request.
//!
//! **Invariants**: nothing else is sent until the login is over; its packets are numbered separately, so the first
//! request has xid 1.
//!
//! **Not here**: what the tokens mean ([`crate::sasl`]).

use super::{ClientError, error_name, invalid_reply, put_request};
use crate::sasl::{Initiator, Refused};
use corral_proto::response::Response;
use corral_proto::{Decoder, OpCode, ReplyHeader, Request, Xid};
use std::net::SocketAddr;

#[derive(Debug)]
pub(super) struct PendingLogin {
    address: SocketAddr,
    initiator: Initiator,
    last_xid: Xid,
}

impl PendingLogin {
    /// Appends the first packet to `out`. With Kerberos, this may wait for a ticket.
    pub(super) fn begin(
        address: SocketAddr,
        mut initiator: Initiator,
        out: &mut Vec<u8>,
    ) -> Result<PendingLogin, ClientError> {
        let token = initiator.first().map_err(|why| failed(address, why))?;
        let mut login = PendingLogin { address, initiator, last_xid: Xid(0) };
        login.put(&token, out);
        Ok(login)
    }

    fn put(&mut self, token: &[u8], out: &mut Vec<u8>) {
        self.last_xid.0 += 1;
        put_request(out, self.last_xid, &Request::Sasl(Some(token)));
    }

    /// Takes a reply, and appends the next packet to `out`. Returns true if the login is over.
    pub(super) fn take(&mut self, frame: &[u8], out: &mut Vec<u8>) -> Result<bool, ClientError> {
        let address = self.address;
        let mut d = Decoder::new(frame);
        let header = ReplyHeader::decode(&mut d).map_err(|why| invalid_reply(address, why))?;
        if header.error != 0 {
            let name = error_name(header.error);
            let why = format!(
                "the server rejected the login: {name} ({}); see the server's log for the reason",
                header.error
            );
            return Err(ClientError::Login { address, why });
        }

        let response = Response::decode(OpCode::Sasl, &mut d).map_err(|why| invalid_reply(address, why))?;
        let Response::Sasl(token) = response else {
            unreachable!("the variant follows from the operation");
        };

        match token {
            None if !self.initiator.is_done() => {
                let why = "the server does not use SASL, or rejected the login and continues without authentication";
                Err(ClientError::Login { address, why: why.to_owned() })
            }
            None => Ok(true),
            Some([]) if self.initiator.is_done() => Ok(true),
            Some(token) => match self.initiator.step(token).map_err(|why| failed(address, why))? {
                Some(next) => {
                    self.put(&next, out);
                    Ok(false)
                }
                None => Ok(true),
            },
        }
    }
}

fn failed(address: SocketAddr, why: Refused) -> ClientError {
    ClientError::Login { address, why: why.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sasl::{Acceptors, Initiators, Jaas, Names, Nonce, Step};
    use corral_proto::Jute;
    use std::net::Ipv4Addr;
    use std::path::Path;

    const ADDRESS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 2181);

    fn begin(out: &mut Vec<u8>) -> PendingLogin {
        let text = "C { org.apache.zookeeper.server.auth.DigestLoginModule required username=bob password=x; };";
        let jaas = Jaas::parse(Path::new("j"), text, &|_| None).unwrap();
        let initiators = Initiators::new(jaas.section("C").unwrap(), Names::CLIENTS).unwrap();
        PendingLogin::begin(ADDRESS, initiators.begin("", Nonce::default()), out).unwrap()
    }

    fn reply(error: i32, token: Option<&[u8]>) -> Vec<u8> {
        let mut frame = ReplyHeader { xid: Xid(1), zxid: corral_proto::Zxid(0), error }.to_vec();
        Response::Sasl(token).encode(&mut frame);
        frame
    }

    #[test]
    fn tokens_go_to_and_fro_until_both_are_content() {
        let text = "S { org.apache.zookeeper.server.auth.DigestLoginModule required user_bob=x; };";
        let jaas = Jaas::parse(Path::new("j"), text, &|_| None).unwrap();
        let mut acceptor =
            Acceptors::new(jaas.section("S").unwrap(), Names::CLIENTS, None).unwrap().begin(Nonce::default());
        let mut out = Vec::new();
        let mut login = begin(&mut out);
        assert_eq!(out, b"\0\0\0\x0c\0\0\0\x01\0\0\0\x66\0\0\0\0");
        let Ok(Step::Continue(challenge)) = acceptor.step(b"") else { panic!("no challenge") };
        out.clear();
        assert!(!login.take(&reply(0, Some(&challenge)), &mut out).unwrap());
        let Ok(Step::Done { reply: Some(last), .. }) = acceptor.step(&out[16..]) else { panic!("refused") };
        assert!(login.take(&reply(0, Some(&last)), &mut out).unwrap());
    }

    #[test]
    fn a_server_that_takes_no_login_is_named() {
        let mut out = Vec::new();
        let error = begin(&mut out).take(&reply(0, None), &mut out).unwrap_err();
        assert!(
            error.to_string().starts_with("127.0.0.1:2181: cannot log in: the server does not use SASL"),
            "{error}"
        );
        let error = begin(&mut out).take(&reply(-115, None), &mut out).unwrap_err();
        let refused = "127.0.0.1:2181: cannot log in: the server rejected the login: AuthFailed (-115); see the \
                       server's log for the reason";
        assert_eq!(error.to_string(), refused);
    }
}
