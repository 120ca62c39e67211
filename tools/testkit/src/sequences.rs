//! Directories with sequential children, their deletion by mistake, and `corral-tool restore --path`.

use crate::output::{Run, run};
use crate::shell::shell;
use crate::{built, connect, create, get, set, succeed};
use corral_net::client::{BlockingClient, ClientError};
use corral_proto::acl::{encode_acls, perms};
use corral_proto::request::{AddWatchMode, CreateRequest, PathVersion, PathWatch};
use corral_proto::response::Response;
use corral_proto::{Acl, AclList, Request, Stat};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

const SEQUENTIAL: i32 = 2;
const CONTAINER: i32 = 4;
const TTL: i32 = 5;

/// The command that restores `path` from a backup or a data directory. The further options are split as by a shell.
pub fn restore_command(from: &Path, path: &str, target: SocketAddr, options: &str) -> Command {
    let mut command = Command::new(built("corral-tool"));
    command.arg("restore").arg(from).args(["--path", path, "--hosts", &target.to_string()]);
    command.args(shlex::split(options).expect("the quotes are closed"));
    command
}

/// Runs [`restore_command`]. Unless the options name a directory for the saved state, it uses a temporary one.
pub fn restore_path(from: &Path, path: &str, target: SocketAddr, options: &str) -> Run {
    let mut command = restore_command(from, path, target, options);

    let save_dir = crate::temp_dir();
    if !options.contains("--save-dir") {
        command.arg("--save-dir").arg(save_dir.path());
    }
    run(&mut command)
}

/// Runs a command of the shell, in a session of its own.
#[track_caller]
pub fn cli(server: SocketAddr, line: &str) {
    succeed(&mut shell(&server.to_string(), &Vec::from_iter(line.split(' '))));
}

/// The path of the sequential child with this number.
pub fn entry(dir: &str, number: u32) -> String {
    format!("{dir}/n-{number:010}")
}

/// Creates a sequential child, and returns its number.
pub fn push(client: &mut BlockingClient, dir: &str, data: &[u8]) -> Result<u32, ClientError> {
    let path = &format!("{dir}/n-");
    match client.request(&Request::Create(CreateRequest {
        path,
        data: Some(data),
        acl: AclList::OPEN,
        flags: SEQUENTIAL,
    }))? {
        Response::Path(created) => Ok(created[path.len()..].parse().expect("a sequence number")),
        other => panic!("{other:?}"),
    }
}

/// Creates `made` sequential children in a new directory, and lets another session delete the first `consumed` ones.
pub fn fill(client: &mut BlockingClient, dir: &str, made: u32, consumed: u32) {
    let path = &format!("{dir}/n-");
    let creation = Request::Create(CreateRequest { path, data: Some(b"old"), acl: AclList::OPEN, flags: SEQUENTIAL });
    send_all(client, &vec![creation; made as usize]);

    let paths = Vec::from_iter((0..consumed).map(|number| entry(dir, number)));
    let deletions = Vec::from_iter(paths.iter().map(|path| Request::Delete(PathVersion { path, version: -1 })));
    send_all(&mut connect(&[client.address()]), &deletions);
}

fn send_all(client: &mut BlockingClient, requests: &[Request<'_>]) {
    for some in requests.chunks(500) {
        client.pipeline(some, |_, header, _| assert_eq!(header.error, 0)).expect("the server answers");
    }
}

/// The sorted names of a node's children, or `None` if it is missing.
pub fn children(client: &mut BlockingClient, path: &str) -> Option<Vec<String>> {
    let Ok(Response::Children(names)) = client.request(&Request::GetChildren(PathWatch { path, watch: false })) else {
        assert_eq!(get(client, path), None);
        return None;
    };
    let mut names = Vec::from_iter(names.iter().map(str::to_owned));
    names.sort();
    Some(names)
}

pub fn stat(client: &mut BlockingClient, path: &str) -> Stat {
    match client.request(&Request::Exists(PathWatch { path, watch: false })) {
        Ok(Response::Stat(stat)) => stat,
        other => panic!("{path}: {other:?}"),
    }
}

/// The settings that [`check_that_numbers_go_on`] needs.
pub const SETTINGS: &str = "extendedTypesEnabled=true\nenforceQuota=true\nznode.container.checkIntervalMs=2000000000";

/// The directories of [`check_that_numbers_go_on`], each with the numbers of its created and its consumed children. The
/// counter of the log needs more than one multi of the largest size that ZooKeeper accepts.
const DIRECTORIES: [(&str, u32, u32); 8] = [
    ("/app/queue", 150, 50),
    ("/app/log", 12_000, 11_980),
    ("/app/ids", 500, 500),
    ("/app/deep/er", 30, 29),
    ("/app/recreated", 40, 35),
    ("/app/container", 3_000, 2_998),
    ("/app/ttl", 20, 20),
    ("/app/protected", 20, 15),
];

/// Deletes directories of all kinds on `target`, and restores them from the data directory of a member of its ensemble.
/// Checks that their numbers go on, under a tight quota, and that no client notices a temporary child.
pub fn check_that_numbers_go_on(data_dir: &Path, target: SocketAddr) {
    let mut client = connect(&[target]);
    create_directories(&mut client);
    create(&mut client, "/end", b"").expect("the node is new");
    cli(target, "deleteall /app");

    create(&mut client, "/app", b"").expect("it was deleted");
    create(&mut client, "/app/recreated", b"").expect("it was deleted");
    cli(target, "setquota -N 200 /app");
    let plan = restore_path(data_dir, "/app", target, "");
    let (_, advice) = plan.expect_exit(1).split_once("pass --zxid ").expect(&plan.err);
    let zxid = advice.split(',').next().expect("there is a first part");

    client.request(&Request::AddWatch("/", AddWatchMode::Recursive)).expect("the server has such watches");
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _done = crate::StopGuard(&is_done);
        scope.spawn(|| list_until(target, "/app/log", &is_done));
        restore_path(data_dir, "/app", target, &format!("--zxid {zxid} --apply")).expect_success();
    });

    set(&mut client, "/end", b"").expect("the node exists");
    let events = std::iter::from_fn(|| client.wait_event().expect("the server is up"));
    let watched = Vec::from_iter(events.map(|(_, path)| path).take_while(|path| path != "/end"));
    assert!(watched.contains(&entry("/app/log", 11_999)), "{watched:?}");
    for path in &watched {
        assert!(get(&mut client, path).is_some(), "a watch has reported {path}");
    }

    let again = restore_path(data_dir, "/app", target, &format!("--zxid {zxid} --apply")).expect_success();
    assert!(again.contains("There is nothing to restore."), "{again}");
    for (dir, made, consumed) in DIRECTORIES {
        let restored = children(&mut client, dir).expect(dir).into_iter().map(|name| format!("{dir}/{name}"));
        assert!(restored.eq((consumed..made).map(|number| entry(dir, number))), "{dir}");
        assert!(push(&mut client, dir, b"new").expect(dir) >= made, "{dir}");
    }
    assert_eq!(stat(&mut client, "/app/protected").aversion, 0, "the client may create children there anyway");
}

fn create_directories(client: &mut BlockingClient) {
    let local = encode_acls([Acl { perms: perms::ALL, scheme: Some("ip"), id: Some("127.0.0.0/8") }].into_iter());
    let local = AclList::from_encoded(&local).expect("it was just encoded");
    let node = |path, acl, flags| CreateRequest { path, data: None, acl, flags };

    for path in ["/app", "/app/deep"] {
        create(client, path, b"").expect("the node is new");
    }
    for (dir, made, consumed) in DIRECTORIES {
        let creation = match dir {
            "/app/container" => Request::CreateContainer(node(dir, AclList::OPEN, CONTAINER)),
            "/app/ttl" => Request::CreateTtl(node(dir, AclList::OPEN, TTL), 3_600_000),
            "/app/protected" => Request::Create(node(dir, local, 0)),
            _ => Request::Create(node(dir, AclList::OPEN, 0)),
        };
        client.request(&creation).expect("the node is new");
        fill(client, dir, made, consumed);
    }
}

/// Lists a directory all the time, as a consumer does, and checks that it has only entries.
fn list_until(server: SocketAddr, dir: &str, is_done: &AtomicBool) {
    let mut client = connect(&[server]);
    while !is_done.load(Ordering::Relaxed) {
        if let Ok(Response::Children(names)) =
            client.request(&Request::GetChildren(PathWatch { path: dir, watch: false }))
        {
            assert!(names.iter().all(|name| name.starts_with("n-")), "{names:?}");
        }
    }
}
