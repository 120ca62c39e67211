//! Members and clients meet in the networks that people have: without IPv4, and with names of which only a later
//! address answers.
//!
//! **Not here**: networks that are cut (`partition.rs`).

use corral_proto::Request;
use corral_testkit::ensemble::three_members;
use corral_testkit::network::Network;
use corral_testkit::{Server, connect, create, external, get, temp_dir};
use std::fs;
use std::net::{Ipv6Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Writes the files of member `id` below `dir`. Returns the configuration.
fn configure(dir: &Path, id: usize, text: &str) -> PathBuf {
    let data = dir.join(id.to_string());
    let config = dir.join(format!("{id}.cfg"));
    fs::create_dir(&data).expect("the build directory is writable");
    fs::write(data.join("myid"), id.to_string()).expect("the directory exists");
    let text = format!(
        "dataDir={}\ntickTime=250\npreAllocSize=1024\n4lw.commands.whitelist=*\nadmin.enableServer=false\n{text}",
        data.display()
    );
    fs::write(&config, text).expect("the directory is writable");
    config
}

fn start(mut command: Command) -> Server {
    command.stdin(Stdio::null()).stdout(Stdio::piped());
    Server::run(command)
}

/// Checks that all members serve: a write to the first one is seen at the others.
fn serve(addresses: [SocketAddr; 3]) {
    create(&mut connect(&addresses[..1]), "/a", b"").expect("the ensemble has a leader");
    for address in &addresses[1..] {
        let mut client = connect(&[*address]);
        client.request(&Request::Sync(Some("/"))).expect("the member serves");
        assert!(get(&mut client, "/a").is_some(), "{address}");
    }
}

/// Regression: "all addresses" were those of IPv4, so nobody could connect.
#[test]
fn an_ensemble_serves_in_a_network_without_ipv4() {
    let network = Network::without_ipv4();
    let dir = temp_dir();
    let members: String = (1..=3).map(|id| format!("server.{id}=[::1]:288{id}:388{id}\n")).collect();
    let servers = [1, 2, 3].map(|id| {
        let text = format!("clientPort=218{id}\nquorumListenOnAllIPs={}\n{members}", id != 1);
        let mut command = network.inside(1, Path::new(env!("CARGO_BIN_EXE_corral-server")));
        command.arg(configure(dir.path(), id, &text));
        start(command)
    });
    let addresses = servers.each_ref().map(|server| SocketAddr::new(Ipv6Addr::LOCALHOST.into(), server.address.port()));
    network.enter(1, || {
        serve(addresses);
        assert!(TcpStream::connect(("127.0.0.1", 2181)).is_err(), "there is no such address");
    });
}

/// Apache's members listen on one address of their name, and Java's first one is often not that of other programs.
///
/// Regression: only the first address was dialled.
#[test]
fn members_are_found_by_a_later_address_of_their_names() {
    let dir = temp_dir();
    let own = three_members().map(|line| line.split(['=', ':']).nth(1).expect("an address").to_owned());
    let members: String = (1..=3).map(|id| format!("server.{id}=member-{id}:2888:3888\n")).collect();
    let servers = [1, 2, 3].map(|id| {
        let hosts = (1..).zip(&own).map(|(other, address)| {
            if other == id {
                format!("{address} member-{other}\n")
            } else {
                // Nobody listens on the first one.
                format!("::1 member-{other}\n{address} member-{other}\n")
            }
        });
        let file = dir.path().join(format!("hosts-{id}"));
        fs::write(&file, hosts.collect::<String>()).expect("the directory is writable");
        let mut command = external("unshare");
        command.args(["--mount", "--propagation", "private", "--", "sh", "-c"]);
        command.arg("mount --bind \"$0\" /etc/hosts && exec \"$@\"").arg(file);
        command.arg(env!("CARGO_BIN_EXE_corral-server"));
        command.arg(configure(dir.path(), id, &format!("clientPort=0\nclientPortAddress=127.0.0.1\n{members}")));
        start(command)
    });
    serve(servers.each_ref().map(|server| server.address));
}
