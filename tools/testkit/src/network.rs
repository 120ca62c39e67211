//! A network between the members of an ensemble that a test can cut anywhere, also in one direction only.
//!
//! Each member has its own network namespace. The test has another one and routes between them. Rules
//! in its `FORWARD` chain drop packets between members. The clients run in the test process and still reach
//! every member. There is also a single host without IPv4 ([`Network::without_ipv4`]).
//!
//! It needs root. The namespaces have no names, so the kernel removes each one with its last process or open
//! file, even if the test panics.
//!
//! **Not here**: the tests that use it.

use crate::namespaces::isolate_network;
use crate::{external, sockets, succeed, wait_until};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd};
use std::panic::resume_unwind;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Mutex;

pub struct Network {
    net: [u8; 3],
    /// The members' network namespaces.
    members: Vec<File>,
    /// Pairs of members whose packets are dropped: (from, to).
    cuts: Mutex<Vec<(usize, usize)>>,
}

impl Network {
    /// Connects `count` members. Their addresses are `net`.1, `net`.2, …. The test [leaves the network of the
    /// machine](isolate_network).
    pub fn new(net: [u8; 3], count: usize) -> Network {
        isolate_network();
        let members = (1..=count).map(|_| namespace()).collect();
        let network = Network { net, members, cuts: Mutex::new(Vec::new()) };

        for id in 1..=count {
            let [a, b, c] = net;
            let name = format!("m{}-{}-{id}", net[1], net[2]);
            let own = format!("{a}.{b}.{c}.{id}");
            let router = format!("{a}.{b}.{c}.254");
            let namespace = network.namespace(id);
            ip(&format!("link add {name} type veth peer name router netns {namespace}"));
            ip(&format!("address add {router} peer {own} dev {name}"));
            ip(&format!("link set {name} up"));
            let inside = |args: &str| network.ip_inside(id, args);
            inside("link set lo up");
            inside(&format!("address add {own} peer {router} dev router"));
            inside("link set router up");
            inside(&format!("route add default via {router}"));
        }
        network
    }

    /// A host that has only IPv6 addresses, as member 1.
    pub fn without_ipv4() -> Network {
        isolate_network();
        let network = Network { net: [0; 3], members: vec![namespace()], cuts: Mutex::new(Vec::new()) };
        for args in ["link set lo up", "-4 address flush dev lo"].iter() {
            network.ip_inside(1, args);
        }
        network
    }

    /// Runs `act` as a process in the namespace of member `id` would.
    pub fn enter<T: Send>(&self, id: usize, act: impl FnOnce() -> T + Send) -> T {
        let namespace = self.members[id - 1].as_fd();
        // Only this thread moves there.
        let inside = || {
            move_into_link_name_space(namespace, Some(LinkNameSpaceType::Network)).expect("the process may do that");
            act()
        };
        std::thread::scope(|scope| scope.spawn(inside).join()).unwrap_or_else(|panic| resume_unwind(panic))
    }

    fn ip_inside(&self, id: usize, args: &str) {
        run(self.inside(id, Path::new("ip")).args(args.split(' ')), "");
    }

    fn namespace(&self, id: usize) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.members[id - 1].as_raw_fd())
    }

    /// A command that runs `program` in the namespace of member `id`. The process does not outlive the thread
    /// that starts it.
    pub fn inside(&self, id: usize, program: &Path) -> Command {
        let mut command = external("setpriv");
        command.args(["--pdeathsig", "KILL", "--", "nsenter"]).arg(format!("--net={}", self.namespace(id)));
        command.arg("--").arg(program);
        command
    }

    /// The same as [`Network::inside`], with the program and the arguments of `command`.
    pub fn wrap(&self, id: usize, command: &Command) -> Command {
        let mut inside = self.inside(id, Path::new(command.get_program()));
        inside.args(command.get_args());
        inside
    }

    /// Drops all packets from a member in `from` to a member in `to`. The other direction does not change.
    pub fn drop_packets(&self, from: &[usize], to: &[usize]) {
        let new = from.iter().flat_map(|from| to.iter().map(|to| (*from, *to)));
        let new: Vec<_> = new.filter(|(from, to)| from != to).collect();
        self.change("-A", &new);
        self.cuts.lock().expect("no panic while it is held").extend(new);
    }

    /// Drops all packets between the two sides, in both directions.
    pub fn partition(&self, one: &[usize], other: &[usize]) {
        self.drop_packets(one, other);
        self.drop_packets(other, one);
    }

    /// Answers the next packet on the connection from member `from` to `to` with a TCP reset, and waits until that has
    /// happened. The other end is not told, and new connections are not affected.
    pub fn reset_connection(&self, from: usize, to: SocketAddr) {
        let ports = self.source_ports(from, to);
        let [port] = ports[..] else { panic!("member {from} has {} connections to {to}", ports.len()) };

        let connection = format!("-p tcp --sport {port} -d {} --dport {}", to.ip(), to.port());
        let rule = format!("--wait -I FORWARD {connection} -j REJECT --reject-with tcp-reset");
        succeed(external("iptables").args(rule.split(' ')));

        wait_until("the connection is reset", || !self.source_ports(from, to).contains(&port));
    }

    /// The local ports of the established connections from member `from` to `to`.
    fn source_ports(&self, from: usize, to: SocketAddr) -> Vec<u16> {
        self.enter(from, || sockets::source_ports(to))
    }

    pub fn heal(&self) {
        let cuts = std::mem::take(&mut *self.cuts.lock().expect("no panic while it is held"));
        self.change("-D", &cuts);
    }

    /// Adds (`-A`) or deletes (`-D`) the rules for all these cuts in one step.
    fn change(&self, what: &str, cuts: &[(usize, usize)]) {
        let [a, b, c] = self.net;
        let rules =
            cuts.iter().map(|(from, to)| format!("{what} FORWARD -s {a}.{b}.{c}.{from} -d {a}.{b}.{c}.{to} -j DROP\n"));
        let text = format!("*filter\n{}COMMIT\n", rules.collect::<String>());
        run(external("iptables-restore").args(["--noflush", "--wait"]), &text);
    }
}

/// Makes a network namespace. It lives as long as this file is open or a process is in it.
fn namespace() -> File {
    let mut command = external("unshare");
    command.args(["--net", "--", "sh", "-c", "echo it is made && read until_it_is_opened"]);
    let mut first = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the program exists");
    let mut first_line = String::new();
    BufReader::new(first.stdout.take().expect("piped")).read_line(&mut first_line).expect("the namespace was made");
    let opened = File::open(format!("/proc/{}/ns/net", first.id())).expect("the process is still there");
    drop(first.stdin.take());
    first.wait().expect("the test owns this process");
    opened
}

fn ip(args: &str) {
    run(external("ip").args(args.split(' ')), "");
}

fn run(command: &mut Command, input: &str) {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    // A program that fails may not read its input. Ignore the write error here: the program's own message says
    // more.
    let _ = child.stdin.take().expect("piped").write_all(input.as_bytes());
    let output = child.wait_with_output().expect("the test owns this process");
    assert!(output.status.success(), "{command:?}: {input}{}", String::from_utf8_lossy(&output.stderr));
}
