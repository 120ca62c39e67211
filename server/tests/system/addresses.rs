//! Members and clients meet in the networks that people have: without IPv4, with names of which only a later
//! address answers, and with names that are stale.
//!
//! **Not here**: networks that are cut (`partition.rs`).

use corral_net::srvr::Srvr;
use corral_proto::Request;
use corral_testkit::ensemble::three_members;
use corral_testkit::network::Network;
use corral_testkit::tls::{Ca, peer_stores};
use corral_testkit::{Server, WAIT_MAX, connect, create, eventually, external, get, own_net, temp_dir, timed};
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

/// As in a rolling upgrade in Kubernetes, both followers return at new addresses, and then the leader stops. The names
/// never become current: one resolves to an address that drops packets, and the other one to nothing.
fn replace_the_followers_and_stop_the_leader(has_tls: bool, signal: i32) {
    let [_, b, c] = own_net();
    // Member `id` starts on host `id`, and moves to host `id + 3`.
    let network = Network::new([10, b, c], 6);
    let dir = temp_dir();
    let ca = Ca::new(dir.path(), "ca");
    let nsswitch = dir.path().join("nsswitch.conf");
    fs::write(&nsswitch, "hosts: files\n").expect("the directory is writable");

    let members: String = (1..=3).map(|id| format!("server.{id}=member-{id}:2888:3888\n")).collect();
    let configs = [1, 2, 3].map(|id| {
        let name = format!("member-{id}");
        let stores = peer_stores(&ca.issue_for(&name, std::slice::from_ref(&name), 4000), &ca.path);
        let tls = if has_tls { format!("sslQuorum=true\n{stores}\n") } else { String::new() };
        configure(dir.path(), id, &format!("clientPort=2181\ninitLimit=40\nsyncLimit=40\n{tls}{members}"))
    });
    let start_on = |id: usize, host: usize, unknown: Option<usize>| {
        let others = (1..=3).filter(|other| *other != id && Some(*other) != unknown).map(|other| (other, other));
        let hosts = others.chain([(id, host)]).map(|(id, host)| format!("10.{b}.{c}.{host} member-{id}\n"));
        let file = dir.path().join(format!("hosts-{host}"));
        fs::write(&file, hosts.collect::<String>()).expect("the directory is writable");

        let mut command = network.inside(host, Path::new("unshare"));
        command.args(["--mount", "--propagation", "private", "--", "sh", "-c"]);
        command.arg("mount --bind \"$0\" /etc/hosts && mount --bind \"$1\" /etc/nsswitch.conf && shift && exec \"$@\"");
        command.arg(file).arg(&nsswitch).arg(env!("CARGO_BIN_EXE_corral-server")).arg(&configs[id - 1]);
        start(command)
    };
    let address = |host: usize| SocketAddr::from(([10, b, c, host as u8], 2181));
    let mode = |host: usize| Srvr::query(address(host), WAIT_MAX).ok()?.mode().map(str::to_owned);

    let mut servers = [1, 2, 3].map(|id| start_on(id, id, None));
    serve([1, 2, 3].map(address));
    let leader = eventually("a member leads", || (1..=3).find(|id| mode(*id).as_deref() == Some("leader")));
    let followers: Vec<usize> = (1..=3).rev().filter(|id| *id != leader).collect();
    for (&id, unknown) in followers.iter().zip([None, Some(followers[0])]) {
        servers[id - 1].terminate(libc::SIGTERM);
        network.drop_packets(&[1, 2, 3, 4, 5, 6], &[id]);
        servers[id - 1] = start_on(id, id + 3, unknown);
        eventually("the member follows at its new address", || mode(id + 3));
    }

    let pause = timed(|| {
        corral_testkit::signal(servers[leader - 1].pid(), signal);
        eventually("a moved member leads", || followers.iter().find(|id| mode(**id + 3).as_deref() == Some("leader")));
        create(&mut connect(&[address(followers[0] + 3)]), "/b", b"").expect("the ensemble has a leader");
    });
    println!("a write has succeeded {pause:?} after signal {signal}");
}

/// Regression: writes stopped until the cache of the cluster's DNS had expired.
#[test]
fn members_with_stale_names_elect_a_leader() {
    for has_tls in [false, true] {
        for signal in [libc::SIGTERM, libc::SIGKILL] {
            replace_the_followers_and_stop_the_leader(has_tls, signal);
        }
    }
}
