//! What a comparison measures: the *cells* (configurations of a server) and the *scenarios* (the conditions in which
//! each cell is measured). Cells are compared only with cells in the same scenario and under the same load.
//!
//! **Invariants**: no cell occurs twice. The report names all settings of a cell.
//!
//! **Not here**: running ([`crate::commands::disks::run::measurement`]); whether a cell works in its directory (the run
//! tries it, and reports the result).

use super::headroom::Objective;
use super::noise::Noise;
use super::sampling::Sampling;
use crate::cli::command_line::without_secret;
use corral_engine::disk::BlockSize;
use corral_measure::load::intensity::Load;
use corral_measure::statistics::once;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::str::FromStr;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) enum Server {
    /// One Corral server, or one on each host of `--ensemble`.
    Corral,
    /// An ensemble of three Corral servers. They take these directories in turn, for log and snapshots.
    Ensemble(Vec<PathBuf>),
    /// Apache ZooKeeper, from the jars in this directory.
    Apache(PathBuf),
}

impl Server {
    fn has(&self, key: &str) -> bool {
        let is_corrals = ["log.", "cpu.", "memory."].iter().any(|family| key.starts_with(family))
            || ["coreThreads", "replica.ownCore", "snapshot.compression", "snapshot.rateLimitMiB"].contains(&key);
        match self {
            Server::Corral => true,
            // Peers write their log as they do by default. Its servers cannot all have the same processors.
            Server::Ensemble(_) => !["log.io", "log.sync"].contains(&key) && !key.starts_with("cpu."),
            Server::Apache(_) => !is_corrals,
        }
    }
}

impl FromStr for Server {
    type Err = String;

    /// Parses `apache=DIR` or `ensemble=DIR[,DIR…]`.
    fn from_str(text: &str) -> Result<Server, String> {
        let dirs = |dirs: &str| dirs.split(',').map(|dir| PathBuf::from(dir.trim())).collect();
        match text.split_once('=') {
            Some(("apache", jars)) if !jars.is_empty() => Ok(Server::Apache(jars.into())),
            Some(("ensemble", list)) if !list.split(',').any(|dir| dir.trim().is_empty()) => {
                Ok(Server::Ensemble(dirs(list)))
            }
            _ => Err(format!("\"{text}\" is not apache=DIR_OF_JARS or ensemble=DIR,DIR,DIR")),
        }
    }
}

/// A directory with a name, from a matrix file. The commands are the user's, and run around each of its measurements.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Configuration {
    pub name: String,
    pub dir: PathBuf,
    pub setup: Option<String>,
    pub teardown: Option<String>,
}

/// One configuration of a server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cell {
    pub server: Server,
    /// What prepares its directories, if it has a name.
    pub configuration: Option<Configuration>,
    /// Parent directory of its log.
    pub log_dir: PathBuf,
    /// Parent directory of its snapshots.
    pub data_dir: PathBuf,
    /// Its settings, as `(key, value)`, without the directories. If a key occurs twice, the later one counts.
    pub settings: Vec<(String, String)>,
}

impl Cell {
    pub(crate) fn name(&self) -> Option<&str> {
        self.configuration.as_ref().map(|configuration| configuration.name.as_str())
    }

    /// Its name in reports, such as `uring-direct/dsync log.pipelineDepth=2`.
    pub(crate) fn mode(&self) -> String {
        let value =
            |wanted: &str| self.settings.iter().rfind(|(key, _)| key == wanted).map_or("auto", |(_, value)| value);
        let name = match &self.server {
            Server::Corral => format!("{}/{}", value("log.io"), value("log.sync")),
            Server::Ensemble(_) => "ensemble of 3".to_owned(),
            Server::Apache(_) => "apache".to_owned(),
        };

        let others = self.settings.iter().filter(|(key, _)| !["log.io", "log.sync"].contains(&key.as_str()));
        others.fold(name, |name, (key, value)| format!("{name} {}", without_secret(&format!("{key}={value}"))))
    }

    /// Its settings, as `key=value`.
    pub(crate) fn settings(&self) -> Vec<String> {
        self.settings.iter().map(|(key, value)| format!("{key}={value}")).collect()
    }

    /// The directories of its logs, one for each server.
    pub(crate) fn log_dirs(&self) -> &[PathBuf] {
        match &self.server {
            Server::Ensemble(dirs) => dirs,
            _ => std::slice::from_ref(&self.log_dir),
        }
    }

    pub(crate) fn dirs(&self) -> impl Iterator<Item = &Path> {
        self.log_dirs().iter().chain([&self.data_dir]).map(PathBuf::as_path)
    }
}

/// The block size in these `key=value` settings. `None` means `auto`.
pub(crate) fn block_size(settings: &[String]) -> Option<BlockSize> {
    let configured = settings.iter().rev().find_map(|setting| setting.strip_prefix("log.blockBytes="));
    BlockSize::new(configured?.parse().ok()?)
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Axes {
    /// Directories for logs. If only one of `log_dirs` and `data_dirs` is given, each cell has its log and
    /// its snapshots in the same directory.
    pub log_dirs: Vec<PathBuf>,
    /// More of them, with names.
    pub configurations: Vec<Configuration>,
    /// Directories for snapshots.
    pub data_dirs: Vec<PathBuf>,
    /// Each key with its values.
    pub settings: Vec<(String, Vec<String>)>,
    pub peers: Vec<Server>,
}

impl Axes {
    /// The cross product.
    pub(crate) fn cells(&self) -> Vec<Cell> {
        let servers = [Server::Corral].into_iter().chain(self.peers.iter().cloned());
        once(servers.flat_map(|server| self.cells_of(&server)))
    }

    fn cells_of(&self, server: &Server) -> Vec<Cell> {
        let cell_in = |configuration: Option<&Configuration>, log_dir: &PathBuf, data_dir: &PathBuf| Cell {
            server: server.clone(),
            configuration: configuration.cloned(),
            log_dir: log_dir.clone(),
            data_dir: data_dir.clone(),
            settings: Vec::new(),
        };
        let named = self.configurations.iter().map(|configuration| (Some(configuration), &configuration.dir));
        let logs: Vec<_> = self.log_dirs.iter().map(|dir| (None, dir)).chain(named).collect();
        let mut cells: Vec<Cell> = match (server, logs.as_slice(), self.data_dirs.as_slice()) {
            (Server::Ensemble(dirs), ..) => vec![cell_in(None, &dirs[0], &dirs[0])],
            (_, [], datas) => datas.iter().map(|dir| cell_in(None, dir, dir)).collect(),
            (_, logs, []) => logs.iter().map(|(named, dir)| cell_in(*named, dir, dir)).collect(),
            (_, logs, datas) => {
                logs.iter().flat_map(|(named, log)| datas.iter().map(|data| cell_in(*named, log, data))).collect()
            }
        };

        for (key, values) in self.settings.iter().filter(|(key, _)| server.has(key)) {
            let with = |cell: &Cell, value: &String| {
                let mut cell = cell.clone();
                cell.settings.push((key.clone(), value.clone()));
                cell
            };
            cells = cells.iter().flat_map(|cell| values.iter().map(|value| with(cell, value))).collect();
        }
        cells
    }
}

/// The conditions in which cells are measured. Cells in different scenarios are not compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Scenario {
    /// Number of nodes that the tree has before the first load.
    pub nodes: usize,
    /// What else uses the disks.
    pub noise: Noise,
}

/// Everything that a comparison measures: each cell in each scenario, under each load.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub cells: Vec<Cell>,
    pub scenarios: Vec<Scenario>,
    /// The first one is the main load.
    pub loads: Vec<Load>,
    /// How long each of them runs in a round.
    pub samplings: Vec<Sampling>,
    /// True if each cell is measured once, for long, to see how it does over time.
    pub is_steady: bool,
    /// What the cells must meet under the main load.
    pub objective: Option<Objective>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn axes() -> Axes {
        let words = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
        let settings = [
            ("log.io", words(&["uring-direct", "pwrite", "pwrite"])),
            ("log.sync", words(&["dsync", "none"])),
            ("log.pipelineDepth", words(&["1", "2", "4"])),
        ];
        Axes {
            log_dirs: vec!["/a".into(), "/b".into()],
            settings: settings.map(|(key, values)| (key.to_owned(), values)).into(),
            ..Axes::default()
        }
    }

    #[test]
    fn the_cells_are_the_cross_product_without_duplicates() {
        let cells = axes().cells();
        assert_eq!(cells.len(), 2 * 2 * 2 * 3);
        assert!(cells.iter().all(|cell| cell.log_dir == cell.data_dir));
        assert_eq!(cells[1].mode(), "uring-direct/dsync log.pipelineDepth=2");
        assert_eq!(cells[1].settings(), ["log.io=uring-direct", "log.sync=dsync", "log.pipelineDepth=2"]);
        let apart = Axes { data_dirs: vec!["/c".into(), "/d".into(), "/e".into()], ..axes() };
        assert_eq!(apart.cells().len(), 2 * 3 * 2 * 2 * 3);
        let only_data = Axes { log_dirs: vec![], data_dirs: vec!["/c".into()], ..axes() };
        assert!(only_data.cells().iter().all(|cell| cell.log_dir == cell.data_dir));
    }

    #[test]
    fn peers_have_the_settings_that_they_know() {
        let mut axes =
            Axes { peers: vec!["apache=/jars".parse().unwrap(), "ensemble=/a,/b".parse().unwrap()], ..axes() };
        axes.settings.push(("snapCount".to_owned(), vec!["1000".to_owned()]));
        axes.settings.push(("cpu.pin".to_owned(), vec!["1".to_owned()]));
        let cells = axes.cells();
        let found: Vec<(String, &Path)> =
            cells[24..].iter().map(|cell| (cell.mode(), cell.log_dir.as_path())).collect();
        let apache = "apache snapCount=1000".to_owned();
        let ensemble = "ensemble of 3 log.pipelineDepth=2 snapCount=1000";
        assert_eq!(found[..2], [(apache.clone(), Path::new("/a")), (apache, Path::new("/b"))]);
        assert_eq!((found.len(), found[3].0.as_str(), cells[26].log_dirs().len()), (5, ensemble, 2));
        for wrong in ["apache", "apache=", "etcd=/x", "ensemble=/a,,/b"] {
            assert!(wrong.parse::<Server>().unwrap_err().contains("apache=DIR"), "{wrong}");
        }
    }

    #[test]
    fn loads_are_written_as_they_are_read() {
        for text in ["1x1", "16x64", "5000/s", "0.5/s"] {
            let load: Result<Load, String> = text.parse();
            assert!(load.map_or(text == "0.5/s", |load| load.to_string() == text), "{text}");
        }
        assert!("16x64".parse::<Load>().unwrap().compares_throughput());
        assert!(!"10x1".parse::<Load>().unwrap().compares_throughput());
        for wrong in ["", "1", "x", "0x1", "1x0", "-1/s", "fast/s", "2x2x2", "200000x1"] {
            assert!(wrong.parse::<Load>().unwrap_err().contains("5000/s"), "{wrong}");
        }
    }
}
