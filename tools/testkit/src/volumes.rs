//! Data directories as ZooKeeper leaves them, for tests of the conversion. They hold a snapshot and a log of a real
//! ZooKeeper.

use crate::output::{Run, run};
use crate::{Node, Server, assert_refused, command, dump, temp_dir};
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

pub const SNAPSHOT: &[u8] = include_bytes!("../../tests/golden/snapshot.0");

pub const LOG: &[u8] = include_bytes!("../../tests/golden/log.100000001");

pub struct Volumes {
    _dir: tempfile::TempDir,
    pub data: PathBuf,
    pub log: PathBuf,
    pub setting: String,
}

impl Volumes {
    pub fn of_zookeeper(is_log_separate: bool) -> Volumes {
        let dir = temp_dir();
        let data = dir.path().join("data");
        let log = dir.path().join(if is_log_separate { "log" } else { "data" });
        let volumes = Volumes { setting: format!("dataLogDir={}", log.display()), _dir: dir, data, log };
        volumes.write_zookeepers_files();
        volumes
    }

    pub fn files(&self, level: &str) -> [(PathBuf, &'static [u8]); 2] {
        [(self.data.join(level).join("snapshot.0"), SNAPSHOT), (self.log.join(level).join("log.100000001"), LOG)]
    }

    pub fn write_zookeepers_files(&self) {
        for (path, bytes) in self.files("version-2") {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, bytes).unwrap();
        }
    }

    pub fn has_zookeepers_files(&self, level: &str) -> bool {
        self.files(level).iter().all(|(path, bytes)| fs::read(path).is_ok_and(|found| found == *bytes))
    }

    pub fn is_fenced(&self) -> bool {
        self.data.join("version-2").is_file()
    }

    pub fn settings(&self) -> [&str; 3] {
        [&self.setting, "preAllocSize=64", "skipACL=yes"]
    }

    pub fn start(&self) -> Server {
        Server::start(&self.data, &self.settings())
    }

    pub fn tree(&self) -> BTreeMap<String, Node> {
        let server = self.start();
        dump(server.address)
    }

    pub fn refuses(&self, words: &[&str]) {
        assert_refused(&self.data, &self.settings(), 3, words);
    }

    pub fn revert(&self) -> Run {
        run(command(&self.data, &self.settings()).args(["--revert", "--end-sessions"]))
    }
}
