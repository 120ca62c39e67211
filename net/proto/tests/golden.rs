//! Recorded messages between Apache ZooKeeper servers (3.8.0 of Debian, and 3.9.5) on loopback. Each message
//! must decode, and encode again to the same bytes. The files in `tests/golden` describe the recorded
//! situations.

use corral_proto::jute::Decoder;
use corral_proto::peer::learner::{ActiveSession, ForwardedRequest, LearnerInfo, PROTOCOL, Revalidated};
use corral_proto::peer::snapshot::{Parser, SnapshotRecord};
use corral_proto::peer::{Hello, Notification, Packet, PacketKind, Parsed, PeerState};
use corral_proto::{Jute, ServerId, TxnEntry};
use serde_json::Value;
use std::collections::BTreeMap;

const DATA_MAX: usize = 1 << 20;

fn recorded(name: &str) -> Value {
    let path = format!("{}/tests/golden/{name}.json", env!("CARGO_MANIFEST_DIR"));
    serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap()
}

fn text<'a>(message: &'a Value, key: &str) -> &'a str {
    message[key].as_str().unwrap_or_default()
}

fn bytes(message: &Value) -> Vec<u8> {
    let hex = text(message, "hex").as_bytes();
    hex.chunks(2).map(|pair| u8::from_str_radix(str::from_utf8(pair).unwrap(), 16).unwrap()).collect()
}

#[test]
fn the_messages_of_an_election() {
    let recorded = recorded("first-boot-3-servers");
    let mut last: BTreeMap<(i64, bool), ServerId> = BTreeMap::new();
    for connection in recorded["connections"].as_array().unwrap() {
        let acceptor = connection["acceptor_sid"].as_i64().unwrap();
        for (index, message) in connection["messages"].as_array().unwrap().iter().enumerate() {
            let bytes = bytes(message);
            if index == 0 {
                let Ok(Parsed::Complete(hello, used)) = Hello::parse(&bytes) else { panic!("{message}") };
                assert_eq!((used, hello.addresses.len()), (bytes.len(), 1));
                assert_eq!(hello.to_vec(), bytes);
                continue;
            }
            let (length, body) = bytes.split_first_chunk::<4>().unwrap();
            assert_eq!(u32::from_be_bytes(*length) as usize, body.len());
            let notification = Notification::decode(body).unwrap();
            assert_eq!(notification.to_vec(), body, "{message}");
            assert_eq!((notification.version, notification.round, notification.vote.epoch), (2, 1, 0));
            assert!(notification.config.unwrap().ends_with("version=0"));
            if notification.state == PeerState::Looking {
                let sender = text(message, "dir") == "initiator->acceptor";
                last.insert((acceptor, sender), notification.vote.leader);
            }
        }
    }
    assert!(last.len() >= 4, "all members vote for 3: {last:?}");
    assert!(last.values().all(|leader| *leader == ServerId(3)), "all members vote for 3: {last:?}");
}

/// The messages of one direction of a link, with their bytes.
fn packets(recorded: &Value, direction: &str) -> Vec<(Value, Vec<u8>)> {
    let of_it = |message: &&Value| text(message, "dir") == direction;
    let messages = recorded["messages"].as_array().unwrap().iter().filter(of_it);
    messages.map(|message| (message.clone(), bytes(message))).collect()
}

fn check_link(name: &str) -> BTreeMap<PacketKind, usize> {
    let recorded = recorded(name);
    let mut seen = BTreeMap::new();
    for direction in ["learner->leader", "leader->learner"] {
        for (message, bytes) in packets(&recorded, direction) {
            if text(&message, "type").starts_with('<') {
                check_snapshot(&bytes);
                continue;
            }

            let Ok(Parsed::Complete(packet, used)) = Packet::parse(&bytes, DATA_MAX) else {
                panic!("{name}: {message}")
            };
            assert_eq!(used, bytes.len(), "{name}: {message}");
            assert_eq!(packet.to_vec(), bytes, "{name}: {message}");

            let words = format!("{:?}", packet.kind).to_uppercase();
            assert_eq!(words, text(&message, "type"), "{name}");
            let zxid = i64::from_str_radix(text(&message, "zxid").trim_start_matches("0x"), 16);
            assert!(zxid.is_err() || zxid == Ok(packet.zxid.0), "{name}: {message}");

            check_data(&packet, direction == "learner->leader");
            *seen.entry(packet.kind).or_default() += 1;
        }
    }
    seen
}

/// Checks the snapshot between the packets: it must contain the built-in nodes, and nothing may follow its
/// end.
fn check_snapshot(bytes: &[u8]) {
    let mut parser = Parser::new(DATA_MAX);
    let mut at = 0;
    let mut again = Vec::new();
    let mut paths = Vec::new();
    while !parser.is_done() {
        let Ok(Parsed::Complete(piece, used)) = parser.next(&bytes[at..]) else { panic!("byte {at}") };
        at += used;
        piece.encode(&mut again);
        if let SnapshotRecord::Node { path, .. } = piece {
            paths.push(path);
        }
    }
    assert_eq!((at, &again[..]), (bytes.len(), bytes));
    assert!(["", "/zookeeper", "/zookeeper/quota", "/zookeeper/config"].iter().all(|path| paths.contains(path)));
}

fn check_data(packet: &Packet<'_>, to_leader: bool) {
    let data = packet.data.unwrap_or_default();
    let same = |again: Vec<u8>| assert_eq!(again, data, "{packet:?}");

    match packet.kind {
        PacketKind::FollowerInfo | PacketKind::ObserverInfo => {
            let info = LearnerInfo::decode(data).unwrap();
            assert_eq!(info.protocol, PROTOCOL);
            same(info.to_vec());
        }
        PacketKind::Request => same(ForwardedRequest::decode(data).unwrap().to_vec()),
        PacketKind::Ping => same(ActiveSession::list(data).flat_map(|touched| touched.to_vec()).collect()),
        PacketKind::Revalidate if to_leader => same(ActiveSession::decode(data).unwrap().to_vec()),
        PacketKind::Revalidate => same(Revalidated::decode(data).unwrap().to_vec()),
        PacketKind::LeaderInfo => assert_eq!(Decoder::new(data).int(), Ok(PROTOCOL)),
        PacketKind::AckEpoch => assert_eq!(data.len(), 4),
        PacketKind::Proposal | PacketKind::Inform => match TxnEntry::decode(data) {
            Ok(entry) => {
                assert_eq!(entry.header.zxid, packet.zxid);
                // A digest follows the txn, except after an error txn.
                let again = entry.to_vec();
                let rest = data.len() - entry.encoded_len();
                assert_eq!(again, data[..again.len()]);
                assert!(rest == 12 || rest == 0, "{packet:?}: {rest} bytes after the txn");
            }
            // Txn types that this crate does not know.
            Err(error) => assert!(error.to_string().contains("invalid txn type"), "{error}"),
        },
        PacketKind::NewLeader => assert!(data.is_empty() || str::from_utf8(data).unwrap().contains("version=")),
        _ => assert!(packet.data.is_none() || packet.kind == PacketKind::CommitAndActivate || data.len() >= 8),
    }
}

#[test]
fn the_handshakes_of_learners() {
    for (name, sync) in [
        ("diff-empty-first-boot", PacketKind::Diff),
        ("diff-with-8-txns", PacketKind::Diff),
        ("diff-with-8-txns-3.9.5", PacketKind::Diff),
        ("trunc", PacketKind::Trunc),
        ("snap-observer-small", PacketKind::Snap),
    ] {
        let seen = check_link(name);
        assert_eq!(seen.get(&sync), Some(&1), "{name}");
        for kind in [PacketKind::LeaderInfo, PacketKind::AckEpoch, PacketKind::NewLeader, PacketKind::UpToDate] {
            assert_eq!(seen.get(&kind), Some(&1), "{name}: {kind:?}");
        }
    }
}

#[test]
fn the_broadcasts_of_a_leader() {
    let follower = check_link("follower-session");
    assert_eq!((follower[&PacketKind::Proposal], follower[&PacketKind::Request]), (19, 4));
    assert_eq!(
        follower[&PacketKind::Commit] + follower[&PacketKind::CommitAndActivate],
        follower[&PacketKind::Proposal]
    );
    let observer = check_link("observer-session");
    assert!(observer[&PacketKind::Inform] > 5);
    assert!(observer[&PacketKind::Sync] > 0);
}
