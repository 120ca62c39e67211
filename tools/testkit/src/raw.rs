//! A client that sends and receives single frames, for what a well-behaved client does not do: pipelining without
//! reading, unusual handshakes, and invalid requests.

use crate::WAIT_MAX;
use corral_net::client::Session;
use corral_net::put_frame;
use corral_proto::{ConnectRequest, Jute, Request, RequestHeader, Xid};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// A connection without buffers of its own, so a test may also use the socket directly.
#[derive(Debug)]
pub struct RawClient {
    pub stream: TcpStream,
}

impl RawClient {
    /// Connects without a handshake. Reads time out after [`WAIT_MAX`].
    pub fn connect(address: SocketAddr) -> io::Result<RawClient> {
        let stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(WAIT_MAX))?;
        stream.set_nodelay(true)?;
        Ok(RawClient { stream })
    }

    /// Connects, and opens a session with this timeout.
    pub fn with_session(address: SocketAddr, timeout: Duration) -> RawClient {
        let mut client = RawClient::connect(address).expect("the server listens");
        client.handshake(&Session::new(timeout).connect_request()).expect("the server opens a session");
        client
    }

    /// Sends a handshake, and returns the reply.
    pub fn handshake(&mut self, request: &ConnectRequest<'_>) -> io::Result<Vec<u8>> {
        self.send([request.to_vec()])?;
        self.receive()
    }

    /// Sends each payload as a frame, all in one write.
    pub fn send(&mut self, payloads: impl IntoIterator<Item = Vec<u8>>) -> io::Result<()> {
        let mut bytes = Vec::new();
        for payload in payloads {
            put_frame(&mut bytes, |out| out.extend(&payload));
        }
        self.stream.write_all(&bytes)
    }

    /// Returns the payload of the next frame.
    pub fn receive(&mut self) -> io::Result<Vec<u8>> {
        let mut len = [0; 4];
        self.stream.read_exact(&mut len)?;
        let mut payload = vec![0; u32::from_be_bytes(len) as usize];
        self.stream.read_exact(&mut payload).map(|()| payload)
    }
}

/// The payload of a request: its header and its body.
pub fn payload(xid: i32, request: &Request<'_>) -> Vec<u8> {
    [RequestHeader { xid: Xid(xid), op: request.op().code() }.to_vec(), request.to_vec()].concat()
}
