//! Tests of [`super`]: an encrypted stream behaves like a socket.

use super::*;
use crate::tls::samples::{End, client, client_options, meet, server, server_options};

fn connected() -> (Stream<End>, Stream<End>) {
    let server = server(&server_options("bob.pem", "lab-ca.pem"));
    meet(&server, &client(&client_options(Some("ann.pem"), "ca.pem")), "localhost").unwrap()
}

fn kind(result: io::Result<usize>) -> ErrorKind {
    result.unwrap_err().kind()
}

/// The number of bytes that a call has moved, which is 0 if it would block.
#[track_caller]
fn progress(result: io::Result<usize>) -> usize {
    if let Err(error) = &result {
        assert_eq!(error.kind(), ErrorKind::WouldBlock);
    }
    result.unwrap_or(0)
}

#[test]
fn a_short_read_has_emptied_the_socket() {
    let (mut server, mut client) = connected();
    let mut buffer = [0; 100_000];
    assert_eq!(kind(server.read(&mut buffer)), ErrorKind::WouldBlock);
    for part in [&[1; 10][..], &[2; 40_000], &[3; 30]] {
        client.write_all(part).unwrap();
    }
    assert_eq!(server.read(&mut buffer).unwrap(), 40_040);
    assert_eq!((buffer[9], buffer[10], buffer[40_010]), (1, 2, 3));
    assert_eq!(kind(server.read(&mut buffer)), ErrorKind::WouldBlock);
    // A full buffer says nothing about the socket.
    client.write_all(&[4; 300]).unwrap();
    assert_eq!(server.read(&mut buffer[..200]).unwrap(), 200);
    assert_eq!(server.read(&mut buffer[..200]).unwrap(), 100);
}

#[test]
fn bytes_count_as_written_when_the_socket_has_them() {
    let (mut server, mut client) = connected();
    server.socket_mut().capacity = 1_000;
    let bytes: Vec<u8> = (0..50_000).map(|n: u32| (n % 251) as u8).collect();
    let mut written = 0;
    let mut received = Vec::<u8>::new();
    let mut buffer = [0; 777];
    while received.len() < bytes.len() {
        written += progress(server.write(&bytes[written..]));
        let size = progress(client.read(&mut buffer));
        received.extend(&buffer[..size]);
        // Records have up to 16 kB, so what is received may be ahead by no more than what is encrypted at once.
        assert!(received.len() <= written + (64 << 10));
    }
    assert_eq!(received, bytes);
    while written < bytes.len() {
        written += server.write(&bytes[written..]).unwrap();
    }
    assert_eq!(kind(client.read(&mut buffer)), ErrorKind::WouldBlock);
}

/// As a link between members writes: packets with a small part before and after each transaction.
#[test]
fn parts_are_written_together_and_go_on_where_they_stopped() {
    let (mut server, mut client) = connected();
    server.socket_mut().capacity = 1_000;
    let parts: Vec<Vec<u8>> = (0..60).map(|n: usize| vec![n as u8; n * n % 7 * 1_000 + n % 3]).collect();
    let expected = parts.concat();
    let mut written = 0;
    let mut received = Vec::<u8>::new();
    let mut buffer = [0; 5_000];
    while received.len().min(written) < expected.len() {
        let mut before = written;
        let rest = parts.iter().filter_map(|part| {
            let skipped = before.min(part.len());
            before -= skipped;
            (skipped < part.len()).then(|| IoSlice::new(&part[skipped..]))
        });
        written += progress(server.write_vectored(&rest.collect::<Vec<_>>()));
        if let Ok(size) = client.read(&mut buffer) {
            received.extend(&buffer[..size]);
        }
    }
    assert!(received == expected);
    assert!(written == expected.len());
    server.socket_mut().capacity = usize::MAX;
    assert_eq!(server.write_vectored(&[IoSlice::new(b"ab"), IoSlice::new(b""), IoSlice::new(b"c")]).unwrap(), 3);
    assert_eq!(client.read(&mut buffer).unwrap(), 3);
}

/// Regression: ZooKeeper's C client waited for seconds for a reply that shared a record with an event.
#[test]
fn each_frame_has_a_record_of_its_own() {
    let (mut server, mut client) = connected();
    let lengths = [3, 0, 20_000, 5];
    let frames: Vec<u8> =
        lengths.iter().flat_map(|len: &u32| [&len.to_be_bytes()[..], &vec![7; *len as usize]].concat()).collect();
    let mut written = server.write_frames(&frames[..10_000]).unwrap();
    while written < frames.len() {
        written += server.write_frames(&frames[written..]).unwrap();
    }
    let mut bytes = vec![0; 100_000];
    let mut records = Vec::new();
    let size = client.socket_mut().read(&mut bytes).unwrap();
    let mut rest = &bytes[..size];
    while let [_, _, _, high, low, after @ ..] = rest {
        let len = usize::from(u16::from_be_bytes([*high, *low]));
        // Each record has its real type and a tag.
        records.push(len - 17);
        rest = &after[len..];
    }
    // The first call ended within the third frame.
    assert_eq!(records, [7, 4, 10_000 - 11, 20_004 - (10_000 - 11), 9]);
}

#[test]
fn frames_reach_a_client_that_reads_slowly() {
    let (mut server, mut client) = connected();
    server.socket_mut().capacity = 500;
    let frame = |n: u32| [&(n % 90).to_be_bytes()[..], &vec![n as u8; n as usize % 90]].concat();
    let first = (0..1500).flat_map(frame).count();
    let frames = (0..3000).flat_map(frame).collect::<Vec<u8>>();
    let mut written = 0;
    let mut received = Vec::<u8>::new();
    let mut buffer = [0; 333];
    while received.len() < frames.len() {
        // Later frames join those that wait.
        let end = if written < first / 2 { first } else { frames.len() };
        written += progress(server.write_frames(&frames[written..end]));
        let size = progress(client.read(&mut buffer));
        received.extend(&buffer[..size]);
    }
    assert!(received == frames, "the bytes are the same");
}

#[test]
fn an_error_comes_after_the_bytes_before_it() {
    let (mut server, mut client) = connected();
    client.write_all(b"ruok").unwrap();
    client.socket_mut().write_all(b"\x17\x03\x03\0\x21plain text in a record of its own").unwrap();
    assert_eq!(server.read(&mut [0; 100]).unwrap(), 4);
    assert!(server.has_more());
    assert_eq!(kind(server.read(&mut [0; 100])), ErrorKind::InvalidData);
}

#[test]
fn the_end_is_seen_after_the_last_bytes() {
    let (mut server, mut client) = connected();
    let mut buffer = [0; 100];
    client.write_all(b"ruok").unwrap();
    client.say_goodbye();
    assert_eq!(server.read(&mut buffer).unwrap(), 4);
    assert!(server.has_more());
    assert_eq!(server.read(&mut buffer).unwrap(), 0);
    server.write_all(b"imok").unwrap();
    assert_eq!(client.read(&mut buffer).unwrap(), 4);
    assert!(!client.has_more());
    // An end without a goodbye is one, too.
    server.socket().close();
    assert_eq!(client.read(&mut buffer).unwrap(), 0);
}

#[test]
fn other_bytes_end_the_handshake_with_a_reason() {
    let config = server(&server_options("bob.pem", "lab-ca.pem"));
    for sent in [&b"ruok"[..], b"\0\0\0\x2d\0\0\0\0\0\0\0\0\0\0\0\0", b"GET / HTTP/1.1\r\n\r\n"] {
        let (near, mut far) = End::pair();
        let mut server = Stream::server(near, config.clone()).unwrap();
        far.write_all(sent).unwrap();
        let waits = server.handshake().unwrap_err();
        let error = if waits.kind() == ErrorKind::WouldBlock {
            // Four bytes are less than the head of a record.
            far.close();
            server.handshake().unwrap_err()
        } else {
            assert_eq!(waits.to_string(), "it does not speak TLS");
            waits
        };
        assert_eq!(error.kind(), ErrorKind::InvalidData);
    }
}

#[test]
fn a_change_of_keys_has_no_content() {
    let (mut server, mut client) = connected();
    let Stream::Secure(secure) = &mut client else { panic!("it has TLS") };
    secure.connection.refresh_traffic_keys().unwrap();
    secure.send().unwrap();
    assert_eq!(kind(server.read(&mut [0; 10])), ErrorKind::WouldBlock);
    client.write_all(b"ruok").unwrap();
    assert_eq!(server.read(&mut [0; 10]).unwrap(), 4);
    server.write_all(b"imok").unwrap();
    assert_eq!(client.read(&mut [0; 10]).unwrap(), 4);
}

#[test]
fn a_server_without_tls_is_named_as_the_reason() {
    let (near, far) = End::pair();
    let config = client(&client_options(None, "ca.pem"));
    let mut client = Stream::client(near, config, ServerName::try_from("localhost").unwrap(), false).unwrap();
    assert_eq!(kind(client.write(b"ruok")), ErrorKind::WouldBlock);
    far.close();
    let error = client.read(&mut [0; 10]).unwrap_err().to_string();
    assert_eq!(error, "it closed the connection during the TLS handshake; is this its TLS port?");
}

#[test]
fn a_plain_stream_is_its_socket() {
    let (near, mut far) = End::pair();
    let mut plain = Stream::Plain(near);
    assert_eq!((plain.is_secure(), plain.certificate(), plain.has_more()), (false, None, false));
    plain.handshake().unwrap();
    plain.write_all(b"abc").unwrap();
    plain.say_goodbye();
    let mut buffer = [0; 10];
    assert_eq!((far.read(&mut buffer).unwrap(), &buffer[..3]), (3, &b"abc"[..]));
    assert_eq!(kind(far.read(&mut buffer)), ErrorKind::WouldBlock);
}

/// With another key exchange, a handshake takes several times as long.
#[test]
fn the_fastest_methods_are_chosen_without_another_round_trip() {
    let (server, _client) = connected();
    let Stream::Secure(server) = &server else { panic!("it is encrypted") };
    let group = server.connection.negotiated_key_exchange_group().expect("the handshake is over");
    assert_eq!(group.name(), rustls::NamedGroup::X25519);
    let suite = server.connection.negotiated_cipher_suite().expect("the handshake is over");
    assert_eq!(suite.suite(), rustls::CipherSuite::TLS13_AES_128_GCM_SHA256);
    assert_eq!(server.connection.handshake_kind(), Some(rustls::HandshakeKind::Full));
}

fn secure(stream: &mut Stream<End>) -> &mut Secure<End> {
    match stream {
        Stream::Secure(secure) => secure,
        Stream::Plain(_) => unreachable!("both sides use TLS"),
    }
}

/// Regression: TLS 1.2 connections ended without a word after 2²⁴ replies.
#[test]
fn tls_12_is_limited_by_its_bytes_and_says_so() {
    let mut options = server_options("bob.pem", "lab-ca.pem");
    options.offer.set_versions("TLSv1.2");
    let (mut server, _) =
        meet(&server(&options), &client(&client_options(Some("ann.pem"), "ca.pem")), "localhost").unwrap();
    let Some(rustls::SupportedCipherSuite::Tls12(suite)) = secure(&mut server).connection.negotiated_cipher_suite()
    else {
        panic!("only TLS 1.2 was offered");
    };
    assert_eq!(suite.common.confidentiality_limit, 1 << 46);
    secure(&mut server).encrypted = TLS12_BYTES_MAX - 2;
    assert_eq!(server.write(b"ab").unwrap(), 2);
    assert!(server.write(b"c").unwrap_err().to_string().contains("the limit for one TLS 1.2 key"));
}
