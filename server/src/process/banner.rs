//! The banner that an operator sees at the start: where the server runs, who may use it, where its data is, and how it
//! makes writes durable.

use super::security;
use super::server::Server;
use crate::admin::authorization;
use crate::config::processors::listed;
use crate::config::{Config, HostConfig, Https};
use crate::storage::store::Store;
use corral_engine::Tree;
use corral_engine::disk::durability::Durability;
use corral_engine::disk::filesystem::FileSystem;
use corral_engine::txnlog::Recovered;
use std::fmt::Write;
use std::path::Path;

/// The text of the banner, without a final newline.
pub(crate) fn banner(config: &Config, server: &Server, store: &Described, tree: &TreeSize) -> String {
    let mut out = format!("Corral {} (pid {})\n", env!("CARGO_PKG_VERSION"), std::process::id());
    let mut line = |what: &str, value: String| {
        let _ = writeln!(out, "  {what:<9} {value}");
    };

    let what = match &config.members {
        None => "standalone".to_owned(),
        Some(members) if !members.all.contains_key(&members.me) => format!("server.{}, not a member", members.me),
        Some(members) => format!("server.{} of {}", members.me, members.all.len()),
    };
    line("serving", format!("{}, {what}, {} core threads", server.address(), config.host.core_threads));

    if let Some((address, certificate)) = server.secure_address().zip(server.certificate()) {
        line("tls", format!("{address}, {certificate}"));
    }
    if let Some(logins) = server.logins() {
        line("sasl", logins);
    }
    if let Some((tls, certificate)) =
        config.peer_tls.as_ref().and_then(|tls| tls.members).zip(server.peer_certificate())
    {
        let plain = if tls.takes_plain { "TLS or plaintext" } else { "TLS" };
        line("members", format!("{plain}, {certificate}"));
    }
    if let Some(address) = server.admin_address() {
        let scheme = if config.http.https == Https::Only { "https" } else { "http" };
        line("admin", format!("{scheme}://{address}/"));
    }
    line("access", security::access(config, &server.shared.session_passwords, Some(is_root_open(config, server))));

    line("data", store.data.clone());
    line("log", store.log.clone());
    line("log mode", store.mode.clone());

    let tuning = host_tuning(&config.host);
    if !tuning.is_empty() {
        line("host", tuning.join(", "));
    }

    let depth = config.log.pipeline_depth;
    let plural = if depth == 1 { "" } else { "s" };
    line("segments", format!("{} MiB each, {depth} write{plural} in flight", store.segment_bytes >> 20));
    line(
        "tree",
        format!(
            "{} nodes, {} sessions, last zxid {} ({} transactions replayed)",
            tree.nodes, tree.sessions, tree.zxid, tree.replayed
        ),
    );
    out.trim_end().to_owned()
}

/// Describes the settings for a dedicated host that are in effect.
fn host_tuning(host: &HostConfig) -> Vec<String> {
    let mut tuning = Vec::new();
    if !host.processors.is_empty() {
        tuning.push(format!("core threads pinned to CPUs {}", listed(host.processors.iter().copied())));
    }
    if !host.busy_poll.is_zero() {
        tuning.push(format!("busy polling for {} us", host.busy_poll.as_micros()));
    }
    if host.locks_memory {
        tuning.push("memory locked".to_owned());
    }
    tuning
}

/// Returns true if the ACL of `/` gives all permissions to whoever connects.
pub(super) fn is_root_open(config: &Config, server: &Server) -> bool {
    authorization::is_root_open(&config.access, &server.shared.exchange.tree.read())
}

/// The store's directories, log mode and segment size as text.
#[derive(Clone, Debug)]
pub(crate) struct Described {
    data: String,
    log: String,
    mode: String,
    segment_bytes: u64,
}

impl Described {
    /// Reads the file systems of the directories.
    pub(crate) fn new(config: &Config, store: &Store) -> Described {
        let mode = &store.mode;
        Described {
            data: describe_dir(&config.data_dir),
            log: describe_dir(&store.history.layout().log_dir()),
            mode: format!("{} / {} ({})", mode.io, mode.sync, mode.why),
            segment_bytes: store.segment_bytes,
        }
    }
}

/// The size of the recovered tree, and how much of the log was replayed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TreeSize {
    nodes: usize,
    sessions: usize,
    zxid: corral_proto::Zxid,
    replayed: u64,
}

impl TreeSize {
    /// Reads the sizes of `tree`, and the number of replayed transactions from `recovered`.
    pub(crate) fn new(tree: &Tree, recovered: &Recovered) -> TreeSize {
        TreeSize {
            // As `srvr` counts them.
            nodes: tree.len() + 1,
            sessions: tree.sessions().len(),
            zxid: tree.last_applied(),
            replayed: recovered.records,
        }
    }
}

fn describe_dir(dir: &Path) -> String {
    let Some(system) = FileSystem::of(dir) else { return dir.display().to_string() };
    let warning = match Durability::of(dir).volatile {
        Some(why) => format!(", NOT DURABLE: {why}"),
        None if system.is_served() => ", not a local device: durability depends on its server".to_owned(),
        None => String::new(),
    };
    format!("{} ({} on {}{warning})", dir.display(), system.kind, system.device)
}
