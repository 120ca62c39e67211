//! The limits of a multiRead, by default and with the `multiRead.*` keys.

use corral_net::client::BlockingClient;
use corral_proto::keeper::FEATURE_FLAGS_PATH;
use corral_proto::multi::{MultiReadRequest, ReadOp};
use corral_proto::response::Response;
use corral_proto::{ErrorCode, Request};
use corral_testkit::raw::{RawClient, payload};
use corral_testkit::{Server, WAIT_MAX, create, get, high_water_mib, temp_dir};

/// Reads one node `times` times in a multiRead.
fn read(client: &mut BlockingClient, path: &str, times: usize) -> Result<(), ErrorCode> {
    let reads = vec![ReadOp::GetData(path); times];
    match client.request(&Request::MultiRead(MultiReadRequest::of(&reads, &mut Vec::new()))) {
        Ok(Response::Multi(results)) => assert_eq!(results.len(), times),
        Ok(other) => panic!("{other:?}"),
        Err(error) => return Err(error.code().expect("the connection stays open")),
    }
    Ok(())
}

#[test]
fn by_default_a_reply_may_have_64_mib_and_more_than_1000_results() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &[]);
    let mut client = server.client();
    create(&mut client, "/a", &vec![0; 32 << 10]).unwrap();

    assert_eq!(read(&mut client, "/a", 2048), Ok(()));
    assert_eq!(read(&mut client, "/a", 2049), Err(ErrorCode::BadArguments));
}

#[test]
fn configured_limits_apply_to_short_and_sliced_reads_of_all_clients() {
    for max in [3, 3000] {
        let dir = temp_dir();
        let ops = format!("multiRead.maxOps={}", 2 * max);
        let bytes = format!("multiRead.maxResponseBytes={}", 100 * max);
        let server = Server::start(dir.path(), &[&ops, &bytes]);
        let mut keepers_client = server.client();
        get(&mut keepers_client, FEATURE_FLAGS_PATH).unwrap();
        create(&mut keepers_client, "/a", &[0; 100]).unwrap();

        for mut client in [server.client(), keepers_client] {
            assert_eq!(read(&mut client, "/a", max + 1), Err(ErrorCode::BadArguments));
            assert_eq!(read(&mut client, "/a", max), Ok(()));
            assert_eq!(read(&mut client, "/", 2 * max + 1), Err(ErrorCode::BadArguments));
            assert_eq!(read(&mut client, "/", 2 * max), Ok(()));
        }
    }
}

#[test]
fn without_limits_a_reply_is_bounded_by_the_tree() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &["multiRead.maxOps=-1", "multiRead.maxResponseBytes=0"]);
    let mut client = server.client();
    create(&mut client, "/a", &vec![0; 1_000_000]).unwrap();

    assert_eq!(read(&mut client, "/a", 68), Ok(()));
    assert_eq!(read(&mut client, "/a", 80), Err(ErrorCode::MarshallingError));
}

#[test]
fn clients_that_do_not_read_hold_only_one_reply_above_16_mib() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &["coreThreads=1"]);
    let mut client = server.client();
    create(&mut client, "/a", &vec![0; 1_000_000]).unwrap();
    let before = high_water_mib(server.pid());

    let request = payload(1, &Request::MultiRead(MultiReadRequest::of(&[ReadOp::GetData("/a"); 40], &mut Vec::new())));
    let mut stalled = [(); 8].map(|()| RawClient::with_session(server.address, WAIT_MAX));
    for connection in &mut stalled {
        connection.send([request.clone()]).unwrap();
    }

    // This reply queues behind the others, and must not wait until they are read.
    assert_eq!(read(&mut client, "/a", 10), Ok(()));
    let grown = high_water_mib(server.pid()) - before;
    assert!(grown < 160, "{grown} MiB");
}
