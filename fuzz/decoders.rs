//! Everything that reads bytes from outside: frames, records, certificates and logins of clients, packets of other
//! members, txns, and records of snapshots. No input may make a decoder panic or run forever, and a decoded value can
//! be encoded and decoded again without a change.
//!
//! The fuzzer (`decode.rs`) searches for new inputs. `tools/tests/integration/corpus.rs` replays `corpus.txt`.
//!
//! **Not here**: how much memory the decoders allocate (`net/proto/tests/properties` counts that), complete
//! files (`engine/tests/integration/log_corruption.rs`).

use corral_engine::snapshot::format::{NodeRecord, decode_record, put_acl, put_node};
use corral_net::Frames;
use corral_net::sasl::{Acceptors, Jaas, NameRules, Names, Nonce, directives, is_principal};
use corral_net::tls::{Certificate, distinguished_name};
use corral_proto::keeper::{Batch, OpResult, Operation, Read, Write};
use corral_proto::peer::learner::{ActiveSession, ForwardedRequest, LearnerInfo, Revalidated};
use corral_proto::peer::snapshot::{Parser, SnapshotRecord};
use corral_proto::peer::{AuthPacket, Hello, Notification, Packet, Parsed};
use corral_proto::response::Response;
use corral_proto::{
    AclList, ConnectRequest, ConnectResponse, Decoder, IdList, Jute, OpCode, ReplyHeader, Request, RequestHeader,
    SubTxns, Txn, TxnEntry, WatcherEvent,
};
use std::ops::ControlFlow;
use std::path::Path;

/// Upper bound on the size of a frame or packet, in bytes.
const MESSAGE_BYTES_MAX: usize = 1 << 16;

/// Decodes a value, reads its parts with `$touch` and encodes it. The encoded bytes must decode to a value that
/// encodes to the same bytes. (They may differ from the input, which can be in an older or unusual form.)
macro_rules! round_trip {
    ($bytes:expr, $decode:expr, $touch:expr) => {
        if let Ok(value) = $decode($bytes) {
            $touch(&value);
            let written = value.to_vec();
            assert_eq!(written.len(), value.encoded_len());
            assert_eq!($decode(&written).expect("an encoded value can be decoded").to_vec(), written);
        }
    };
}

/// Chooses the decoders for certificates and distinguished names.
const CERTIFICATE: u8 = u8::MAX;

/// Chooses the decoders for SASL.
const LOGIN: u8 = u8::MAX - 1;

/// Chooses the decoders for the extensions of ClickHouse Keeper.
const KEEPER: u8 = u8::MAX - 2;

/// For a record that has no parts to read.
fn touch_nothing<T>(_: &T) {}

/// Decodes an input. Its first byte chooses the decoder. The second one chooses the operation, if the decoder needs
/// one. The rest is what is decoded.
pub(crate) fn decode(bytes: &[u8]) {
    let [which, second, rest @ ..] = bytes else { return };
    match *which {
        CERTIFICATE => return certificate(&bytes[1..]),
        LOGIN => return login(&bytes[1..]),
        KEEPER => return keeper(&bytes[1..]),
        _ => {}
    }

    let op = OpCode::ALL[usize::from(*second) % OpCode::ALL.len()];
    match which % 12 {
        0 => round_trip!(rest, |bytes| Request::decode(op, bytes), touch_request),
        1 => round_trip!(rest, |bytes| Response::decode(op, &mut Decoder::new(bytes)), touch_response),
        2 => round_trip!(rest, TxnEntry::decode, |entry: &TxnEntry<'_>| touch_txn(&entry.txn)),
        3 => {
            round_trip!(rest, ConnectRequest::decode, touch_nothing);
            round_trip!(rest, ConnectResponse::decode, touch_nothing);
        }
        4 => {
            round_trip!(rest, |bytes: &[u8]| RequestHeader::decode(&mut Decoder::new(bytes)), touch_nothing);
            round_trip!(rest, |bytes: &[u8]| ReplyHeader::decode(&mut Decoder::new(bytes)), touch_nothing);
            round_trip!(rest, |bytes| WatcherEvent::decode(&mut Decoder::new(bytes)), touch_nothing);
        }
        5 => frames(rest, usize::from(*second)),
        6 => packets(rest),
        7 => {
            round_trip!(rest, LearnerInfo::decode, touch_nothing);
            round_trip!(rest, ForwardedRequest::decode, touch_nothing);
            round_trip!(rest, Revalidated::decode, touch_nothing);
            round_trip!(rest, ActiveSession::decode, touch_nothing);
            assert!(ActiveSession::list(rest).count() <= rest.len());
        }
        8 => round_trip!(rest, Notification::decode, touch_nothing),
        9 => {
            let _ = Hello::parse(rest);
            let _ = AuthPacket::parse(rest);
        }
        10 => snapshot(rest),
        _ => records(rest),
    }
}

/// Parses a client certificate, and a distinguished name as it appears in an ACL.
fn certificate(bytes: &[u8]) {
    if let Some(certificate) = Certificate::parse(bytes) {
        assert_eq!(*certificate.der, *bytes);
    }
    let _ = distinguished_name::is_valid(&String::from_utf8_lossy(bytes));
}

/// Parses a SASL token, a JAAS file, and the rules that map principals to names.
fn login(bytes: &[u8]) {
    if let Ok(found) = directives(bytes) {
        assert!(
            found.iter().map(|directive| directive.name.len() + directive.value.len()).sum::<usize>() <= bytes.len()
        );
    }

    let text = String::from_utf8_lossy(bytes);
    let jaas = Jaas::parse(Path::new("jaas.conf"), &text, &|name| (name.len() == 1).then(|| "value".to_owned()));
    let users = "Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_a=b; };";
    let users = jaas.or_else(|_| Jaas::parse(Path::new("jaas.conf"), users, &|_| None)).expect("a valid file");
    if let Some(Ok(acceptors)) = users.section("Server").map(|login| Acceptors::new(login, Names::CLIENTS, None)) {
        let mut acceptor = acceptors.begin(Nonce::default());
        acceptor.step(bytes).expect("the first token does not matter");
        assert!(acceptor.step(bytes).is_err());
    }

    // The first line is a principal, and the others are rules.
    let (principal, rules) = text.split_once('\n').unwrap_or((&text, "DEFAULT"));
    if let Ok(rules) = NameRules::parse(rules) {
        let name = rules.name(principal, "LAB.EXAMPLE");
        assert!(!is_principal(principal) || is_principal(&name), "{name}");
    }
}

/// The body of an extended multi or multiRead, or of its reply. An extension that is a request of its own has the same
/// decoder.
fn keeper(bytes: &[u8]) {
    if let Some(written) = reencode::<Write<'_>>(bytes) {
        assert_eq!(reencode::<Write<'_>>(&written).as_ref(), Some(&written));
    }
    if let Some(written) = reencode::<Read<'_>>(bytes) {
        assert_eq!(reencode::<Read<'_>>(&written).as_ref(), Some(&written));
    }

    if let Ok(results) = OpResult::decode_all(&mut Decoder::new(bytes)) {
        let mut written: Vec<u8> = results.iter().flat_map(Jute::to_vec).collect();
        assert_eq!(written.len(), results.iter().map(Jute::encoded_len).sum::<usize>());
        OpResult::encode_end(&mut written);
        assert_eq!(OpResult::decode_all(&mut Decoder::new(&written)), Ok(results));
    }
}

fn reencode<'a, T: Operation<'a>>(bytes: &'a [u8]) -> Option<Vec<u8>> {
    Batch::<T>::decode(bytes).ok().map(|batch| Batch::encode(&batch.iter().collect::<Vec<_>>()))
}

/// Reads every element of a list that is decoded lazily.
fn touch_all(elements: impl Iterator) {
    for _ in elements {}
}

fn touch_request(request: &Request<'_>) {
    if let Request::Multi(multi) = request {
        touch_all(multi.iter());
    }
}

fn touch_response(response: &Response<'_>) {
    match response {
        Response::Children(names) => touch_all(names.iter()),
        Response::Acl(acl, _) => touch_all(acl.iter()),
        Response::WhoAmI(ids) => touch_all(ids.iter()),
        _ => {}
    }
}

fn touch_txn(txn: &Txn<'_>) {
    match txn {
        Txn::Multi(parts) => {
            let mut raw = Vec::new();
            for part in parts.iter() {
                touch_txn(&part);
                SubTxns::push(&mut raw, &part);
            }
            parts.failed();
        }
        Txn::CloseSession { paths: Some(paths) } => touch_all(paths.iter()),
        Txn::SetAcl { acl, .. } => touch_all(acl.iter()),
        _ => {}
    }
}

/// The stream gives the same frames, whatever pieces it arrives in.
fn frames(bytes: &[u8], cut: usize) {
    let read = |size: usize| {
        let mut frames = Frames::new(MESSAGE_BYTES_MAX);
        let mut seen = Vec::new();
        for chunk in bytes.chunks(size.max(1)) {
            let each = |frame: &[u8]| {
                seen.push(frame.to_vec());
                ControlFlow::Continue(())
            };
            if frames.feed(chunk, each).is_err() {
                return (seen, false);
            }
        }
        (seen, true)
    };
    assert_eq!(read(bytes.len()), read(cut));
}

fn packets(bytes: &[u8]) {
    let mut rest = bytes;
    while let Ok(Parsed::Complete(packet, len)) = Packet::parse(rest, MESSAGE_BYTES_MAX) {
        assert!(len > 0 && len <= rest.len());
        if let Some(ids) = packet.auth {
            touch_all(ids.iter());
        }
        rest = &rest[len..];
    }
}

/// Parses a snapshot from another member until it ends or is invalid.
fn snapshot(bytes: &[u8]) {
    let mut parser = Parser::new(MESSAGE_BYTES_MAX);
    let mut rest = bytes;
    while !parser.is_done() {
        let Ok(Parsed::Complete(record, len)) = parser.next(rest) else { return };
        if let SnapshotRecord::Acl(_, acl) = record {
            touch_all(acl.iter());
        }
        rest = &rest[len..];
    }
}

fn records(bytes: &[u8]) {
    if let Ok(acl) = AclList::from_encoded(bytes) {
        touch_all(acl.iter());
    }
    if let Ok(Some(ids)) = IdList::decode(&mut Decoder::new(bytes)) {
        touch_all(ids.iter());
    }

    let mut decoder = Decoder::new(bytes);
    while !decoder.is_empty() {
        let mut again = Vec::new();
        match decode_record(&mut decoder) {
            Ok(NodeRecord::Acl(acl)) => put_acl(&mut again, acl),
            Ok(NodeRecord::Node { path, image, acl }) => put_node(&mut again, path, &image, acl),
            Err(_) => return,
        }
        decode_record(&mut Decoder::new(&again)).expect("an encoded record can be decoded");
    }
}
