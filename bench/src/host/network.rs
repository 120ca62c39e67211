//! Reads the interrupt coalescing settings of the network cards. A card may collect received packets for some time
//! before it raises an interrupt. The kernel reports that time only over netlink, as shown by `ethtool -c`.
//!
//! **Invariants**: nothing is changed, and nothing leaves this host. What the kernel does not tell is left out.
//!
//! **Not here**: how long that may take ([`super::machine_findings`]).

#![expect(clippy::host_endian_bytes, reason = "netlink has the byte order of the host")]

use corral_measure::host::root::Root;
use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink::GENERIC, recv, send, socket_with,
};
use serde::{Deserialize, Serialize};
use std::os::fd::OwnedFd;

/// A network card that is in use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub(crate) struct NetworkCard {
    /// Its name, such as `eth0`.
    pub name: String,
    /// How long it may hold received packets back, in µs.
    pub receive_delay_us: u32,
    /// Whether the driver shortens that time when little is received.
    pub adapts: bool,
}

// Numbers of linux/netlink.h, linux/genetlink.h and linux/ethtool_netlink.h.
const REQUEST: u16 = 1;
/// Requests all devices.
const DUMP: u16 = 0x300;
const END: u16 = 3;
const NESTED: u16 = 0x8000;
const CONTROL: u16 = 0x10;
const GET_FAMILY: u8 = 3;
const FAMILY_ID: u16 = 1;
const FAMILY_NAME: u16 = 2;
const GET_COALESCING: u8 = 19;
const HEADER: u16 = 1;
const HEADER_NAME: u16 = 2;
const RX_USECS: u16 = 2;
const ADAPTIVE_RX: u16 = 11;

/// Bytes before the attributes of a message: its own header, and that of the family.
const HEADS: usize = 16 + 4;
const BUFFER_BYTES: usize = 64 << 10;

/// The cards of this host that are connected.
pub(crate) fn cards(root: &Root) -> Vec<NetworkCard> {
    // Other devices are made of these, or lead nowhere.
    let is_card = |card: &NetworkCard| {
        let dir = format!("/sys/class/net/{}", card.name);
        root.path(&dir).join("device").exists() && root.text(&format!("{dir}/operstate")).as_deref() == Some("up")
    };
    query_coalescing().unwrap_or_default().into_iter().filter(is_card).collect()
}

fn query_coalescing() -> rustix::io::Result<Vec<NetworkCard>> {
    let kernel = socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, Some(GENERIC))?;
    let mut buffer = vec![0; BUFFER_BYTES];

    let request = message(CONTROL, REQUEST, GET_FAMILY, &attribute(FAMILY_NAME, b"ethtool\0"));
    let reply = round_trip(&kernel, &request, &mut buffer)?;
    let family = messages(&reply).find_map(|(_, body)| read_u16(value(body, FAMILY_ID)?, 0));
    let Some(family) = family else { return Ok(Vec::new()) };

    let request = message(family, REQUEST | DUMP, GET_COALESCING, &attribute(HEADER | NESTED, &[]));
    let reply = round_trip(&kernel, &request, &mut buffer)?;
    Ok(messages(&reply).filter(|(kind, _)| *kind == family).filter_map(|(_, body)| card(body)).collect())
}

/// Sends a request and collects the messages of its reply.
fn round_trip(kernel: &OwnedFd, request: &[u8], buffer: &mut [u8]) -> rustix::io::Result<Vec<u8>> {
    // The kernel answers before `send` returns.
    send(kernel, request, SendFlags::empty())?;

    let mut reply = Vec::new();
    while let Ok((len, _)) = recv(kernel, &mut *buffer, RecvFlags::DONTWAIT) {
        let received = &buffer[..len.min(buffer.len())];
        reply.extend_from_slice(received);
        if len == 0 || messages(received).any(|(kind, _)| kind <= END) {
            break;
        }
    }
    Ok(reply)
}

/// Reads the attributes of one device. `None` if it has no such time.
fn card(body: &[u8]) -> Option<NetworkCard> {
    let name = value(value(body, HEADER)?, HEADER_NAME)?;
    let delay = value(body, RX_USECS)?;
    Some(NetworkCard {
        name: String::from_utf8_lossy(name).trim_end_matches('\0').to_owned(),
        receive_delay_us: u32::from_ne_bytes(delay.get(..4)?.try_into().ok()?),
        adapts: value(body, ADAPTIVE_RX).is_some_and(|adapts| adapts.first() == Some(&1)),
    })
}

fn message(kind: u16, flags: u16, command: u8, attributes: &[u8]) -> Vec<u8> {
    let len = (HEADS + attributes.len()) as u32;
    let mut out = len.to_ne_bytes().to_vec();
    out.extend(kind.to_ne_bytes());
    out.extend(flags.to_ne_bytes());
    // A sequence number and a port, which the kernel only repeats; then the family's header with its version.
    out.extend([0; 8]);
    out.extend([command, 1, 0, 0]);
    out.extend(attributes);
    out
}

fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let mut out = [(4 + value.len() as u16).to_ne_bytes(), kind.to_ne_bytes()].concat();
    out.extend(value);
    out.resize(out.len().next_multiple_of(4), 0);
    out
}

/// The messages in an answer: the kind of each, and its attributes.
fn messages(mut rest: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let len = u32::from_ne_bytes(rest.get(..4)?.try_into().ok()?) as usize;
        let kind = read_u16(rest, 4)?;
        let whole = rest.get(..len).filter(|whole| whole.len() >= 16)?;
        rest = rest.get(len.next_multiple_of(4)..).unwrap_or_default();
        Some((kind, whole.get(HEADS..).unwrap_or_default()))
    })
}

/// The value of the first attribute of this kind.
fn value(mut attributes: &[u8], wanted: u16) -> Option<&[u8]> {
    loop {
        let len = usize::from(read_u16(attributes, 0)?);
        let kind = read_u16(attributes, 2)? & !NESTED;
        let value = attributes.get(4..len)?;
        if kind == wanted {
            return Some(value);
        }
        attributes = attributes.get(len.next_multiple_of(4)..)?;
    }
}

fn read_u16(bytes: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_ne_bytes(bytes.get(at..at + 2)?.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn device(name: &[u8], attributes: &[Vec<u8>]) -> Vec<u8> {
        let header = attribute(HEADER | NESTED, &attribute(HEADER_NAME, name));
        message(0x15, 0, 20, &[header, attributes.concat()].concat())
    }

    #[test]
    fn the_delay_of_each_card_is_read_and_broken_messages_are_not() {
        let us = |us: u32| attribute(RX_USECS, &us.to_ne_bytes());
        let answer = [
            device(b"eth0\0", &[us(50), attribute(3, &[0; 4]), attribute(ADAPTIVE_RX, &[1])]),
            device(b"eth1\0", &[us(7)]),
            device(b"lo\0", &[]),
            message(END, 0, 0, &[]),
        ];
        let answer = answer.concat();
        let read = |answer: &[u8]| messages(answer).filter_map(|(_, body)| card(body)).collect::<Vec<_>>();
        let card =
            |name: &str, receive_delay_us, adapts| NetworkCard { name: name.to_owned(), receive_delay_us, adapts };
        assert_eq!(read(&answer), [card("eth0", 50, true), card("eth1", 7, false)]);
        assert_eq!(messages(&answer).last().map(|(kind, _)| kind), Some(END));
        for at in 0..answer.len() {
            assert!(read(&answer[..at]).len() <= 2);
            let mut broken = answer.clone();
            broken[at] ^= 0xff;
            read(&broken);
        }
    }
}
