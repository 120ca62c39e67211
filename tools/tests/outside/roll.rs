//! Tests `corral-tool ensemble roll` with real servers, Corral's and Apache's. What is missing is ignored.

use crate::WAIT_MAX;
use crate::common::{Run, run, tempdir};
use crate::ensemble::{Kind, Running, first_port, missing_server, tool};
use crate::own_certificate::certify;
use crate::trials::{Test, test};
use corral_net::client::{BlockingClient, ClientError, Session, four_letter_word};
use corral_proto::request::{CreateRequest, PathWatch, Request};
use corral_proto::{AclList, ErrorCode};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The tests of this module.
pub(crate) fn tests() -> Vec<Test> {
    let tests: [(&str, fn()); 4] = [
        ("a_client_writes_on_and_keeps_its_session", a_client_writes_on_and_keeps_its_session),
        ("a_roll_stops_before_it_costs_the_quorum", a_roll_stops_before_it_costs_the_quorum),
        ("clients_are_spread_over_the_members_again", clients_are_spread_over_the_members_again),
        ("members_are_asked_over_tls", members_are_asked_over_tls),
    ];
    let mut tests: Vec<Test> = tests.map(|(name, run)| test(name, missing_server(), run)).into();
    let missing = Kind::Apache.missing();
    tests.push(test("apaches_servers_are_restarted_by_a_command", missing, apaches_servers_are_restarted_by_a_command));
    tests
}

/// A client with one session, which moves on to the next member when it loses its connection.
pub(crate) struct Writer {
    members: Vec<SocketAddr>,
    client: BlockingClient,
}

impl Writer {
    pub(crate) fn new(members: Vec<SocketAddr>) -> Writer {
        let client = BlockingClient::connect(members[0], Session::new(WAIT_MAX), WAIT_MAX).unwrap();
        Writer { members, client }
    }

    /// Creates a node, and returns when that is acknowledged.
    pub(crate) fn create(&mut self, path: &str, flags: i32) {
        let create = Request::Create(CreateRequest { path, data: None, acl: AclList::OPEN, flags });
        let mut is_first = true;
        while let Err(error) = self.client.request(&create).map(drop) {
            match error.code() {
                // The request before this one was carried out, and its reply was lost.
                Some(ErrorCode::NodeExists) if !is_first => return,
                Some(code) => panic!("{path}: {code:?}"),
                None => self.move_on(),
            }
            is_first = false;
        }
    }

    #[expect(clippy::disallowed_methods, reason = "a wait for another member has an end")]
    fn move_on(&mut self) {
        let late = Instant::now() + WAIT_MAX;
        loop {
            self.members.rotate_left(1);
            match BlockingClient::connect(self.members[0], self.client.session(), WAIT_MAX) {
                Ok(client) => return self.client = client,
                Err(ClientError::SessionExpired { .. }) => panic!("the session has expired"),
                Err(error) => assert!(Instant::now() < late, "no member takes the client: {error}"),
            }
        }
    }
}

fn addresses(port: u16) -> Vec<SocketAddr> {
    (port..port + 3).map(|port| SocketAddr::from(([127, 0, 0, 1], port))).collect()
}

/// The process id and the role of each member.
fn processes(dir: &Path) -> Vec<(String, String)> {
    let table = tool(&["status"], dir).unwrap();
    let words = table.lines().skip(1).map(|line| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
    words.map(|words| (words[2].clone(), words[3].clone())).collect()
}

/// Waits until a process has ended. It may be left as a zombie, which has no command line.
#[expect(clippy::disallowed_methods, reason = "a wait for a process has an end")]
fn await_end(pid: &str) {
    let late = Instant::now() + WAIT_MAX;
    while std::fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|command| !command.is_empty()) {
        assert!(Instant::now() < late, "process {pid} is left");
        std::thread::yield_now();
    }
}

/// What the tool said, without the times.
fn steps(output: &str) -> Vec<&str> {
    output.lines().map(|line| line.split_once("  ").map_or(line, |(_, text)| text)).collect()
}

/// Runs `roll` for members that are known only by their addresses.
fn roll_hosts(port: u16, command: &str, more: &[&str]) -> Run {
    let hosts: Vec<String> = addresses(port).iter().map(SocketAddr::to_string).collect();
    let mut roll = Command::new(env!("CARGO_BIN_EXE_corral-tool"));
    run(roll.args(["ensemble", "roll", "--hosts", &hosts.join(","), "--restart", command]).args(more))
}

/// A command for `--restart`. `start` has more options for the start of the member.
fn restart_command(port: u16, dir: &Path, start: &str) -> String {
    format!(
        "exec >/dev/null 2>&1; for what in stop 'start {start}'; do \
         '{}' ensemble $what --dir '{}' $(({{port}} - {port} + 1)) || exit; done",
        env!("CARGO_BIN_EXE_corral-tool"),
        dir.display()
    )
}

fn a_client_writes_on_and_keeps_its_session() {
    let dir = tempdir();
    let dir = dir.path().join("ensemble");
    let port = first_port(1);
    let _running = Running(&dir);
    tool(&["start", "--port", &port.to_string()], &dir).unwrap();
    let before = processes(&dir);
    let mut writer = Writer::new(addresses(port));
    writer.create("/alive", 1);
    let session = writer.client.session().id;

    let mut command = Command::new(env!("CARGO_BIN_EXE_corral-tool"));
    command.args(["ensemble", "roll", "--dir"]).arg(&dir).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut roll = command.spawn().unwrap();
    let mut acknowledged = 0;
    while roll.try_wait().unwrap().is_none() {
        writer.create(&format!("/{acknowledged}"), 0);
        acknowledged += 1;
    }
    let roll = roll.wait_with_output().unwrap();
    let output = String::from_utf8(roll.stdout).unwrap();
    assert!(roll.status.success(), "{output}{}", String::from_utf8_lossy(&roll.stderr));

    let after = processes(&dir);
    assert!(
        before.iter().zip(&after).all(|(before, after)| before.0 != after.0 && after.0 != "-"),
        "{output}{after:?}"
    );
    let restarts: Vec<&str> = steps(&output).into_iter().filter(|step| step.ends_with(": restart")).collect();
    let leader = 1 + before.iter().position(|(_, role)| role == "leader").unwrap();
    assert!(restarts.len() == 3 && restarts[2] == format!("member {leader} (leader): restart"), "{output}");
    assert!(steps(&output).iter().any(|step| step.starts_with("restarted 3 members in ")), "{output}");

    writer.create("/last", 0);
    assert_eq!(writer.client.session().id, session);
    for address in addresses(port) {
        let mut reader = BlockingClient::connect(address, Session::new(WAIT_MAX), WAIT_MAX).unwrap();
        reader.request(&Request::Sync(Some("/"))).unwrap();
        for path in (0..acknowledged).map(|number| format!("/{number}")).chain(["/alive".to_owned()]) {
            let exists = reader.request(&Request::Exists(PathWatch { path: &path, watch: false }));
            assert!(exists.is_ok(), "{address} has lost {path} of {acknowledged}: {exists:?}");
        }
    }
}

/// The number of clients of each member.
fn clients(port: u16) -> Vec<usize> {
    let count = |address| {
        let srvr = four_letter_word(address, "srvr", WAIT_MAX).expect("the member answers");
        let count = srvr.lines().find_map(|line| line.strip_prefix("Connections: ")?.parse::<usize>().ok());
        // The connection that asks is one of them.
        count.expect("it says how many") - 1
    };
    addresses(port).into_iter().map(count).collect()
}

/// Each client writes all the time, and keeps its session.
#[expect(clippy::disallowed_methods, reason = "clients pause between their writes")]
fn clients_are_spread_over_the_members_again() {
    const CLIENTS: usize = 30;
    const FEWEST: usize = CLIENTS / 3 / 2;
    let dir = tempdir();
    let dir = dir.path().join("ensemble");
    let port = first_port(4);
    let _running = Running(&dir);
    tool(&["start", "--port", &port.to_string()], &dir).unwrap();
    let is_over = AtomicBool::new(false);
    // All have a session before the first member stops.
    let writers: [Writer; CLIENTS] = std::array::from_fn(|client| {
        let mut members = addresses(port);
        members.rotate_left(client % 3);
        if client / 3 % 2 == 1 {
            members.swap(1, 2);
        }
        Writer::new(members)
    });
    let write = |client: usize, mut writer: Writer| {
        writer.create(&format!("/alive{client}"), 1);
        let session = writer.client.session().id;
        for number in 0.. {
            if is_over.load(Ordering::Relaxed) {
                break;
            }
            writer.create(&format!("/{client}-{number}"), 0);
            std::thread::sleep(Duration::from_millis(20));
        }
        assert_eq!(writer.client.session().id, session);
    };
    // Nothing in here may panic, because the clients would go on.
    let (runs, counts) = std::thread::scope(|scope| {
        for (client, writer) in writers.into_iter().enumerate() {
            scope.spawn(move || write(client, writer));
        }
        let hosts: Vec<String> = addresses(port).iter().map(SocketAddr::to_string).collect();
        let hosts = hosts.join(",");
        let spread = |admin: [&str; 2]| {
            let mut spread = Command::new(env!("CARGO_BIN_EXE_corral-tool"));
            run(spread.args(["ensemble", "spread", "--hosts", &hosts]).args(admin))
        };
        let rolled = tool(&["roll"], &dir);
        let after_roll = clients(port);
        let left = tool(&["roll", "--no-spread"], &dir);
        let after_left = clients(port);
        // No admin server is at that port.
        let refused = spread(["--admin-port", &port.to_string()]);
        let via = "bash -c 'exec 3<>/dev/tcp/{host}/$(({port} + 3000)) 4<&0; cat <&4 >&3 & exec cat <&3'";
        let over_command = spread(["--admin-via", via]);
        let after_spread = clients(port);
        is_over.store(true, Ordering::Relaxed);
        ((rolled, left, refused, over_command), (after_roll, after_left, after_spread))
    });
    let (rolled, left, refused, over_command) = runs;
    let (after_roll, after_left, after_spread) = counts;
    let is_even = |clients: &[usize]| clients.iter().all(|count| *count >= FEWEST);
    let (rolled, left) = (rolled.unwrap(), left.unwrap());
    assert!(is_even(&after_roll), "{rolled}{after_roll:?}");
    assert!(rolled.contains("  clients of 1, 2, 3: ") && rolled.contains(" before the restarts, "), "{rolled}");
    assert!(!is_even(&after_left) && !left.contains("clients of"), "{left}{after_left:?}");
    let refused = refused.expect_success();
    assert!(refused.contains("the clients were not rebalanced, because member 127.0.0.1:"), "{refused}");
    assert!(refused.contains("--admin-via 'ssh -W localhost:"), "{refused}");
    let over_command = over_command.expect_success();
    assert!(is_even(&after_spread), "{over_command}{after_spread:?}");
}

/// The members allow only `srvr`, as servers do by default.
fn a_roll_stops_before_it_costs_the_quorum() {
    let dir = tempdir();
    let dir = dir.path().join("ensemble");
    let port = first_port(2);
    let _running = Running(&dir);
    tool(&["start", "--port", &port.to_string(), "-o", "4lw.commands.whitelist=srvr"], &dir).unwrap();
    let hosts: Vec<String> = addresses(port).iter().map(SocketAddr::to_string).collect();
    let roll = |command: &str, more: &[&str]| roll_hosts(port, command, more);
    let started = processes(&dir);
    let mut order: Vec<(&String, &str)> =
        hosts.iter().zip(&started).map(|(host, (_, role))| (host, role.as_str())).collect();
    order.sort_by_key(|(_, role)| *role == "leader");
    let [(first, _), (second, _), (last, _)] = order[..] else { panic!("{order:?}") };
    let dry = roll("false", &["--dry-run"]).expect_success();
    assert_eq!(
        dry,
        format!("1. member {first} (follower)\n2. member {second} (follower)\n3. member {last} (leader)\n")
    );

    let failed = roll("echo {host} {port} >&2; false", &[]);
    let why = format!(
        "{}\ncorral-tool: member {first} did not come back: it serves as follower, and its restart command has failed \
         (exit status: 1); not restarted: {second}, {last}\n",
        first.replace(':', " ")
    );
    assert_eq!((failed.code, failed.err), (Some(1), why));
    let idle = roll("true", &["--timeout", "3500ms", last]);
    assert!(steps(&idle.out).last().unwrap().contains("waiting for 3."), "{idle:?}");
    let why = "it still runs its old process, although the restart command has ended; it was the last one\n";
    assert!(idle.expect_exit(1).ends_with(why), "{idle:?}");
    let note = dir.join("sleeper");
    let busy = roll(&format!("sleep 600 & echo $! >'{}'; wait", note.display()), &["--timeout", "3s"]);
    assert!(
        busy.expect_exit(1).contains("it has a restart command that is still running; not restarted: "),
        "{busy:?}"
    );
    let sleeper = std::fs::read_to_string(&note).unwrap();
    await_end(sleeper.trim());
    assert_eq!(processes(&dir), started);

    // The command returns before the old process has ended.
    let restart = format!("({}) &", restart_command(port, &dir, ""));
    let output = roll(&restart, &[]).expect_success();
    assert!(steps(&output)[0].contains("does not report which members are synchronized"), "{output}");
    let now = processes(&dir);
    assert!(now.iter().zip(&started).all(|(now, old)| now.0 != old.0 && now.0 != "-"), "{output}{now:?}");

    let config = dir.join("2/zoo.cfg");
    let text = std::fs::read_to_string(&config).unwrap();
    std::fs::write(&config, format!("{text}tickTime=soon\n")).unwrap();
    let refused = tool(&["roll", "2"], &dir).unwrap_err();
    assert!(refused.starts_with("corral-tool: member 2 was not restarted: it would not start again: "), "{refused}");
    assert!(refused.contains("tickTime: \"soon\" is not a whole number"), "{refused}");
    assert_eq!(processes(&dir), now);
    std::fs::write(&config, text).unwrap();

    tool(&["stop", "3"], &dir).unwrap();
    let refused = tool(&["roll", "1"], &dir).unwrap_err();
    assert!(refused.starts_with("corral-tool: nothing was restarted, because ") && refused.lines().count() == 1);
    assert!(refused.contains("member 3 is down"), "{refused}");
    assert_eq!(processes(&dir)[0].0, now[0].0);
}

/// The members take clients with TLS and without at the same port.
fn members_are_asked_over_tls() {
    let dir = tempdir();
    let (settings, client) = certify(dir.path());
    let stranger = dir.path().join("stranger");
    std::fs::create_dir(&stranger).unwrap();
    let (_, stranger) = certify(&stranger);
    let dir = dir.path().join("ensemble");
    let port = first_port(5);
    let _running = Running(&dir);
    let first = port.to_string();
    let mut start = vec!["start", "--port", &first, "-o", "client.portUnification=true"];
    settings.iter().for_each(|setting| start.extend(["-o", setting]));
    tool(&start, &dir).unwrap();
    let started = processes(&dir);
    let client = ["--client-configuration", client.to_str().unwrap()];
    let command = restart_command(port, &dir, "");
    let follower = started.iter().position(|(_, role)| role == "follower").unwrap();
    let member = addresses(port)[follower].to_string();
    roll_hosts(port, &command, &[&client[..], &[&member]].concat()).expect_success();
    let now = processes(&dir);
    let restarted: Vec<bool> = now.iter().zip(&started).map(|(now, old)| now.0 != old.0).collect();
    assert_eq!(restarted, [0, 1, 2].map(|member| member == follower));
    let refused = roll_hosts(port, "false", &["--client-configuration", stranger.to_str().unwrap()]);
    let output = refused.expect_exit(1);
    assert!(output.contains("nothing was restarted") && output.contains("certificate"), "{output}");
    let hosts: Vec<String> = addresses(port).iter().map(SocketAddr::to_string).collect();
    let mut spread = Command::new(env!("CARGO_BIN_EXE_corral-tool"));
    let output = run(spread.args(["ensemble", "spread", "--hosts", &hosts.join(",")]).args(client)).expect_success();
    assert!(steps(&output)[0].starts_with("clients of "), "{output}");
    let auth = std::fs::read_to_string(dir.join("super-user")).unwrap();
    let mut remove = Command::new(env!("CARGO_BIN_EXE_corral-tool"));
    remove.args(["ensemble", "remove", "3", "--hosts", &hosts.join(","), "--auth", auth.trim()]).args(client);
    let output = run(&mut remove).expect_success();
    assert!(output.ends_with("the ensemble has voters 1, 2\n"), "{output}");
    let local = tool(&["spread", client[0], client[1]], &dir).unwrap_err();
    assert_eq!(local, "corral-tool: --client-configuration requires --hosts\n");
}

fn apaches_servers_are_restarted_by_a_command() {
    let dir = tempdir();
    let (program, dir) = (Kind::Apache.program(dir.path()), dir.path().join("ensemble"));
    let port = first_port(3);
    let _running = Running(&dir);
    let program = program.as_str();
    let settings = ["-o", "tickTime=500", "-o", "admin.enableServer=false"];
    tool(&[&["start", "--server", program, "--port", &port.to_string()], &settings[..]].concat(), &dir).unwrap();
    let started = processes(&dir);
    let mut writer = Writer::new(addresses(port));
    writer.create("/a", 0);
    // Otherwise the end of the session would be one more txn.
    writer.client.close().unwrap();
    let command = restart_command(port, &dir, &format!("--server {program}"));
    let output = roll_hosts(port, &command, &[]).expect_success();
    let now = processes(&dir);
    assert!(now.iter().zip(&started).all(|(now, old)| now.0 != old.0 && now.0 != "-"), "{output}{now:?}");
    let restarts: Vec<&str> = steps(&output).into_iter().filter(|step| step.ends_with(": restart")).collect();
    assert!(restarts.len() == 3 && restarts[2].ends_with(" (leader): restart"), "{output}");

    // The new leader shows the zxid with which its epoch begins. Back as a follower, it shows that of the last txn, which is
    // older.
    let leader = now.iter().position(|(_, role)| role == "leader").unwrap();
    roll_hosts(port, &command, &["--timeout", "2m", &addresses(port)[leader].to_string()]).expect_success();
}
