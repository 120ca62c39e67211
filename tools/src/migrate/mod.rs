//! `corral-tool migrate`: inspects a running Apache ZooKeeper ensemble over the network, and reports what would not work with
//! Corral or needs a change.
//!
//! **Invariant**: it only reads. Its one write is the session that it opens and closes.
//!
//! **Not here**: the migration itself, in which the operator replaces one server at a time.

mod acls;
mod local_process;
mod rules;
mod server;

use crate::failure::Failure;
use crate::log::counted;
use corral_net::Endpoint;
use corral_net::client::{BlockingClient, ClientError, Session};
use corral_proto::request::{PathWatch, Request};
use corral_proto::response::Response;
use corral_server::cli::client_options::ClientOptions;
use corral_server::config::text;
use corral_table::Table;
use rules::{Finding, Weight};
use serde_json::json;
use server::{ServerView, TIMEOUT};
use std::io::Write;
use std::path::PathBuf;

/// Options of `corral-tool migrate`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// The client addresses of the ensemble's servers
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',', required_unless_present = "config")]
    check: Vec<String>,
    #[command(flatten)]
    client: ClientOptions,
    /// The configuration file of a server, if its admin server does not show it
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The port of the admin servers [default: 8080, if the server there has the same client port]
    #[arg(long, value_name = "PORT")]
    admin_port: Option<u16>,
    /// Credentials for reading nodes that are not world-readable
    #[arg(long, value_name = "USER:PASSWORD")]
    auth: Option<String>,
    /// Check the access control lists of at most this many nodes
    #[arg(long, value_name = "N", default_value = "100000")]
    nodes: usize,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Prints the findings.
///
/// # Errors
/// When something is in the way, or a file cannot be read.
pub fn run(options: &Options, out: &mut dyn Write) -> Result<(), Failure> {
    let file = options.config.as_ref().map(|path| match std::fs::read(path) {
        Ok(bytes) => Ok((path, text::decode(&bytes))),
        Err(error) => Err(Failure::Usage(format!("{}: cannot be read: {error}", path.display()))),
    });
    let file = file.transpose()?;
    let security = options.client.security().map_err(Failure::Usage)?;
    let (mut servers, mut found, mut members) = (Vec::new(), Vec::new(), None);
    for name in &options.check {
        match ServerView::query(name, &security, options.admin_port) {
            Ok((server, endpoint)) => {
                if members.is_none() && server.mode().is_some() {
                    let tree = inspect_tree(&endpoint, options);
                    let (text, acls) = tree.map_err(|error| Failure::Failed(error.to_string()))?;
                    members = Some(text);
                    found.extend(acls);
                }
                servers.push(server);
            }
            Err(error) => {
                let action = match &security.tls {
                    Some(_) => "start it, or correct the address",
                    None => "start it, or correct the address; a TLS port needs --client-configuration",
                };
                found.push(Finding::new(Weight::Blocks, error.to_string(), action));
            }
        }
    }
    let members = members.unwrap_or_default();
    servers.iter().for_each(|server| {
        found.extend(rules::of_server(server, &members, file.as_ref().map(|(_, text)| text.as_str())))
    });
    found.extend(missing(&members, options.check.len()));
    if let Some((path, text)) = &file {
        found.extend(rules::of_file(path, text, &members, &corral_server::os::variables()));
    }
    if options.check.is_empty() {
        let what = "Java flags that are set elsewhere, such as in ZooKeeper's systemd unit, were not checked";
        found.push(Finding::new(Weight::Note, what, "add --check with the address of the running server"));
    }
    let found = rules::joined(found);
    if options.json {
        let seen = |server: &ServerView| {
            json!({"server": server.name, "version": server.version(), "mode": server.mode(),
                "nodes": server.metric("znode_count"), "bytes": server.metric("approximate_data_size")})
        };
        let servers: Vec<_> = servers.iter().map(seen).collect();
        writeln!(out, "{:#}", json!({"servers": servers, "findings": found}))?;
    } else {
        print(&servers, &found, out)?;
        writeln!(
            out,
            "\nReview cron jobs and runbooks: neither zkCleanup.sh nor removing version-2 affects Corral's data."
        )?;
    }
    let in_the_way = found.iter().filter(|finding| finding.weight < Weight::Note).count();
    match in_the_way {
        0 => Ok(()),
        count => Err(Failure::Failed(format!(
            "{} must be resolved before migrating to Corral",
            counted(count as u64, "finding")
        ))),
    }
}

/// Reads the list of members, and checks the access control lists.
fn inspect_tree(server: &Endpoint, options: &Options) -> Result<(String, Vec<Finding>), ClientError> {
    let mut client = BlockingClient::connect(server, Session::new(TIMEOUT), TIMEOUT)?;
    if let Some(user) = &options.auth {
        client.request(&Request::Auth { scheme: Some("digest"), auth: Some(user.as_bytes()) })?;
    }
    let config = Request::GetData(PathWatch { path: "/zookeeper/config", watch: false });
    let members = match client.request(&config) {
        Ok(Response::Data(data, _)) => String::from_utf8_lossy(data.unwrap_or_default()).into_owned(),
        Ok(_) | Err(ClientError::Refused { .. }) => String::new(),
        Err(error) => return Err(error),
    };
    let found = rules::of_acls(&acls::scan(&mut client, options.nodes)?);
    client.close()?;
    Ok((members, found))
}

/// Says so if the ensemble has more members than were named.
fn missing(members: &str, named: usize) -> Option<Finding> {
    let all = members.lines().filter(|line| line.starts_with("server.")).count();
    let what = format!("the ensemble has {all} members, and only {named} were checked");
    (named > 0 && all > named).then(|| Finding::new(Weight::Note, what, "list all of them"))
}

fn print(servers: &[ServerView], found: &[Finding], out: &mut dyn Write) -> Result<(), Failure> {
    let number = |number: Option<u64>| number.map_or("-".to_owned(), |number| number.to_string());
    if !servers.is_empty() {
        let mut rows = vec![["SERVER", "VERSION", "MODE", "NODES", "BYTES"].map(str::to_owned)];
        rows.extend(servers.iter().map(|server| {
            let (nodes, bytes) = (server.metric("znode_count"), server.metric("approximate_data_size"));
            let [version, mode] = [server.version(), server.mode().unwrap_or("-")].map(str::to_owned);
            [server.name.clone(), version, mode, number(nodes), number(bytes)]
        }));
        write!(out, "{}", Table::of_text(&rows))?;
        writeln!(out)?;
    }
    if found.is_empty() {
        writeln!(out, "nothing blocks a migration to Corral")?;
        return Ok(());
    }
    let mut rows = vec![["", "SERVER", "FINDING"].map(str::to_owned)];
    for finding in found {
        let weight = match finding.weight {
            Weight::Blocks => "blocks",
            Weight::Change => "change",
            Weight::Note => "note",
        };
        let is_all = finding.servers.is_empty() || finding.servers.len() == servers.len() && servers.len() > 1;
        let at = if is_all { "all".to_owned() } else { finding.servers.join(" ") };
        rows.push([weight.to_owned(), at, finding.what.clone()]);
        if !finding.action.is_empty() {
            rows.push([String::new(), String::new(), format!("→ {}", finding.action)]);
        }
    }
    Ok(write!(out, "{}", Table::of_text(&rows))?)
}
