//! `corral-tool migrate`: inspects a running Apache ZooKeeper ensemble over the network, and reports what would not
//! work with Corral or needs a change.
//!
//! **Invariant**: it only reads. Its only writes are the sessions that it opens and closes.
//!
//! **Not here**: the migration itself, in which the operator replaces one server at a time.

mod acls;
mod digests;
mod finding;
mod java_files;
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
use corral_table::printable_json;
use finding::{Finding, Severity};
use serde_json::json;
use server::{ServerView, TIMEOUT};
use std::io::Write;
use std::path::{Path, PathBuf};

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
    /// The port of the admin servers [default: the one that a server reports, or else 8080]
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

pub fn run(options: &Options, out: &mut dyn Write) -> Result<(), Failure> {
    let config_text = options.config.as_deref().map(read_config).transpose()?;
    let Inspection { servers, members, mut findings } = inspect_ensemble(options)?;

    for server in &servers {
        findings.extend(rules::of_server(server, &members, config_text.as_deref()));
    }
    findings.extend(unchecked_members(&members, options.check.len()));
    findings.extend(rules::of_observers([&*members].into_iter().chain(config_text.as_deref())));
    if let Some(path) = &options.config
        && let Some(text) = &config_text
    {
        findings.extend(rules::of_file(path, text, &members, &corral_server::os::variables()));
    }
    if options.check.is_empty() {
        let what = "Java flags that are set elsewhere, such as in ZooKeeper's systemd unit, were not checked";
        findings.push(Finding::new(Severity::Note, what, "add --check with the address of the running server"));
    }
    let findings = rules::joined(findings);

    if options.json {
        print_json(&servers, &findings, out)?;
    } else {
        print(&servers, &findings, out)?;
        writeln!(
            out,
            "\nReview cron jobs and runbooks: neither zkCleanup.sh nor removing version-2 affects Corral's data."
        )?;
    }

    let unresolved = findings.iter().filter(|finding| finding.weight < Severity::Note).count();
    if unresolved > 0 {
        let count = counted(unresolved as u64, "finding");
        return Err(Failure::Failed(format!("{count} must be resolved before migrating to Corral")));
    }
    Ok(())
}

fn read_config(path: &Path) -> Result<String, Failure> {
    match std::fs::read(path) {
        Ok(bytes) => Ok(text::decode(&bytes)),
        Err(error) => Err(Failure::Usage(format!("{}: cannot be read: {error}", path.display()))),
    }
}

/// What the running servers report.
struct Inspection {
    servers: Vec<ServerView>,
    /// The text of `/zookeeper/config`.
    members: String,
    /// The findings about unreachable servers, ACLs and digests.
    findings: Vec<Finding>,
}

/// Queries every server, and inspects the tree on the first one that serves clients.
fn inspect_ensemble(options: &Options) -> Result<Inspection, Failure> {
    let security = options.client.security().map_err(Failure::Usage)?;

    let mut servers = Vec::new();
    let mut findings = Vec::new();
    let mut members = None;
    for name in &options.check {
        match ServerView::query(name, &security, options.admin_port) {
            Ok((server, endpoint)) => {
                if members.is_none() && server.mode().is_some() {
                    let tree = inspect_tree(&endpoint, options);
                    let (text, acls) = tree.map_err(|error| Failure::Failed(error.to_string()))?;
                    members = Some(text);
                    findings.extend(acls);
                }
                servers.push((server, endpoint));
            }
            Err(why) => {
                let action = match &security.tls {
                    Some(_) => "start it, or correct the address",
                    None => "start it, or correct the address; a TLS port needs --client-configuration",
                };
                findings.push(Finding::new(Severity::Blocks, format!("{name} {why}"), action));
            }
        }
    }

    findings.extend(digests::check(&servers));
    let servers = servers.into_iter().map(|(server, _)| server).collect();
    Ok(Inspection { servers, members: members.unwrap_or_default(), findings })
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

    let findings = rules::of_acls(&acls::scan(&mut client, options.nodes)?);
    client.close()?;
    Ok((members, findings))
}

/// Says so if the ensemble has more members than were named.
fn unchecked_members(members: &str, named: usize) -> Option<Finding> {
    let all = members.lines().filter(|line| line.starts_with("server.")).count();
    if named == 0 || all <= named {
        return None;
    }

    let what = format!("the ensemble has {all} members, and only {named} were checked");
    Some(Finding::new(Severity::Note, what, "list all of them"))
}

fn print_json(servers: &[ServerView], findings: &[Finding], out: &mut dyn Write) -> Result<(), Failure> {
    let describe = |server: &ServerView| {
        json!({
            "server": server.name,
            "version": server.version(),
            "mode": server.mode(),
            "nodes": server.metric("znode_count"),
            "bytes": server.metric("approximate_data_size"),
        })
    };
    let servers: Vec<_> = servers.iter().map(describe).collect();
    let report = json!({"servers": servers, "findings": findings});
    Ok(writeln!(out, "{}", printable_json(format_args!("{report:#}")))?)
}

fn print(servers: &[ServerView], findings: &[Finding], out: &mut dyn Write) -> Result<(), Failure> {
    let number = |number: Option<u64>| number.map_or("-".to_owned(), |number| number.to_string());
    if !servers.is_empty() {
        let mut rows = vec![["SERVER", "VERSION", "MODE", "NODES", "BYTES"].map(str::to_owned)];
        for server in servers {
            rows.push([
                server.name.clone(),
                server.version().to_owned(),
                server.mode().unwrap_or("-").to_owned(),
                number(server.metric("znode_count")),
                number(server.metric("approximate_data_size")),
            ]);
        }
        write!(out, "{}", Table::of_text(&rows))?;
        writeln!(out)?;
    }

    if findings.is_empty() {
        writeln!(out, "nothing blocks a migration to Corral")?;
        return Ok(());
    }

    let mut rows = vec![["", "SERVER", "FINDING"].map(str::to_owned)];
    for finding in findings {
        let weight = match finding.weight {
            Severity::Blocks => "blocks",
            Severity::Change => "change",
            Severity::Note => "note",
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
