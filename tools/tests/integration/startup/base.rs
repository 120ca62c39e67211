//! Builds the intact directories with real servers, and records which writes they have acknowledged.

use super::host::{Host, Running, stop};
use super::image::{Image, name};
use corral_proto::request::{PathWatch, Request};
use corral_proto::response::Response;
use corral_testkit::ensemble::three_members;
use corral_testkit::{connect, create, eventually, wait_until};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::path::Path;
use std::{fmt, fs};

/// Where a server's first data came from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    New,
    Imported,
    Restored,
}

/// One kind of deployment.
#[derive(Clone, Copy)]
pub(super) struct Shape {
    pub(super) is_member: bool,
    pub(super) has_log_volume: bool,
    pub(super) origin: Origin,
}

/// The acknowledged creation of a child of the root.
pub(super) struct Write {
    pub(super) name: String,
    pub(super) zxid: i64,
}

/// A stopped server, and the material for its faults.
pub(super) struct Base {
    pub(super) host: Host,
    pub(super) peers: Vec<(Host, Image)>,
    pub(super) writes: Vec<Write>,
    pub(super) current: Image,
    /// A copy from before the last run. It has the same snapshots.
    pub(super) recent: Image,
    /// A copy from before the newest snapshot, or from right after the restore.
    pub(super) old: Image,
    /// Another member of the ensemble, or a standalone server with the same zxids and other nodes.
    pub(super) other: Image,
    /// Older data in ZooKeeper's format.
    pub(super) zookeeper: Image,
}

impl Base {
    pub(super) fn new(shape: Shape, dir: &Path, seed: u64) -> Base {
        let mut base = Base::build(shape, &dir.join("own"), seed, "node");
        base.other = match base.peers.first() {
            Some((_, image)) => image.clone(),
            None => Base::build(shape, &dir.join("other"), seed, "foreign").current,
        };

        // The lock file has the path of the log, which is the same on all hosts of a real deployment.
        base.other.replace(Path::new("data/corral.lock"), &base.current);
        base
    }

    fn build(shape: Shape, dir: &Path, seed: u64, prefix: &'static str) -> Base {
        let mut workload = Workload { prefix, rng: SmallRng::seed_from_u64(seed), writes: Vec::new() };
        let backup = dir.join("backup");
        let export = dir.join("export");

        let source = [Host { dir: dir.join("source"), has_log_volume: false, id: None, settings: Vec::new() }];
        workload.run_with_snapshots(&source);
        source[0].tool("backup DATA OTHER", &backup).expect_success();
        source[0].tool("export DATA OTHER", &export).expect_success();

        let mut hosts = shape.hosts(dir);
        let zookeeper = zookeeper_image(&export, &hosts[0]);
        for host in &hosts {
            match shape.origin {
                Origin::New => workload.writes.clear(),
                Origin::Imported => host.install(&zookeeper),
                Origin::Restored => restore(host, &backup),
            }
        }

        // A restored server keeps the backup's snapshot as its only one.
        if shape.origin != Origin::Restored {
            workload.run_with_snapshots(&hosts);
        }
        let old = hosts[0].image();
        if shape.origin != Origin::Restored {
            workload.run_with_snapshots(&hosts);
        }

        workload.run(&hosts);
        let recent = hosts[0].image();
        workload.run(&hosts);

        let host = hosts.remove(0);
        let current = host.image();
        let images: Vec<Image> = hosts.iter().map(Host::image).collect();
        let peers = hosts.into_iter().zip(images).collect();
        Base { host, peers, writes: workload.writes, current, recent, old, other: Image::default(), zookeeper }
    }
}

fn restore(host: &Host, backup: &Path) {
    fs::create_dir_all(host.volumes()).unwrap();
    let line = if host.has_log_volume { "restore OTHER DATA --log-dir LOG" } else { "restore OTHER DATA" };
    host.tool(line, backup).expect_success();
}

/// Distributes an export over the volumes of `host`.
fn zookeeper_image(export: &Path, host: &Host) -> Image {
    let mut image = Image::default();
    image.insert(&host.log_volume().join("version-2"), None);

    for (path, contents) in Image::read(export).0 {
        let volume = if name(&path).starts_with("log.") { host.log_volume() } else { Path::new("data") };
        image.insert(&volume.join(path), contents);
    }
    image
}

struct Workload {
    prefix: &'static str,
    rng: SmallRng,
    writes: Vec<Write>,
}

impl Workload {
    /// Starts the servers, writes a few nodes into a new segment, and stops the servers.
    fn run(&mut self, hosts: &[Host]) {
        let servers = start(hosts, &[]);
        let count = self.rng.random_range(3..8);
        self.write(&servers, count);
        stop(servers);
    }

    /// The same, with enough snapshots for a purge.
    fn run_with_snapshots(&mut self, hosts: &[Host]) {
        let servers = start(hosts, &["snapCount=6"]);

        for _ in 0..3 {
            let before = servers[0].zxid().unwrap();
            let count = self.rng.random_range(6..9);
            self.write(&servers, count);

            let dir = hosts[0].data_dir().join("corral-snapshots");
            let has_snapshot = || corral_engine::snapshot::list(&dir).unwrap().iter().any(|(zxid, _)| zxid.0 > before);
            wait_until("the server has taken a snapshot", has_snapshot);
        }
        stop(servers);
    }

    fn write(&mut self, servers: &[Running], count: usize) {
        let mut client = connect(&[servers[0].address]);

        for _ in 0..count {
            let name = format!("{}-{:03}", self.prefix, self.writes.len());
            let path = format!("/{name}");
            create(&mut client, &path, b"value").unwrap();

            match client.request(&Request::GetData(PathWatch { path: &path, watch: false })).unwrap() {
                Response::Data(_, stat) => self.writes.push(Write { name, zxid: stat.czxid.0 }),
                other => panic!("{other:?}"),
            }
        }

        client.close().unwrap();
        wait_until("all members have the writes", || servers.iter().all(|server| server.zxid() == servers[0].zxid()));
    }
}

fn start(hosts: &[Host], settings: &[&str]) -> Vec<Running> {
    let mut servers = Vec::new();
    for host in hosts {
        host.provision();
        servers.push(host.start(settings).unwrap());
    }

    for server in &servers {
        eventually("the server serves", || server.zxid());
    }
    servers
}

impl Shape {
    pub(super) fn all() -> Vec<Shape> {
        let mut shapes = Vec::new();
        for is_member in [true, false] {
            for has_log_volume in [true, false] {
                for origin in [Origin::New, Origin::Imported, Origin::Restored] {
                    shapes.push(Shape { is_member, has_log_volume, origin });
                }
            }
        }
        shapes
    }

    fn hosts(self, dir: &Path) -> Vec<Host> {
        let mut settings = Vec::new();
        if self.is_member {
            settings.extend(three_members());
            settings.extend(["tickTime=250", "initLimit=80", "syncLimit=80"].map(str::to_owned));

            // Only these members store their member list.
            settings.push(format!("reconfigEnabled={}", self.origin == Origin::New));
        }

        // These servers still have their whole log, so they can do without snapshots.
        if self.origin == Origin::New && !self.has_log_volume {
            settings.push("autopurge.snapRetainCount=100".to_owned());
        }

        let host = |id: usize| Host {
            dir: dir.join(id.to_string()),
            has_log_volume: self.has_log_volume,
            id: self.is_member.then_some(id),
            settings: settings.clone(),
        };
        let count = if self.is_member { 3 } else { 1 };
        (1..=count).map(host).collect()
    }
}

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let role = if self.is_member { "member" } else { "standalone" };
        let volumes = if self.has_log_volume { "two-volumes" } else { "one-volume" };
        let origin = match self.origin {
            Origin::New => "new",
            Origin::Imported => "imported",
            Origin::Restored => "restored",
        };
        write!(f, "{role},{volumes},{origin}")
    }
}
