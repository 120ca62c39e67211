//! `corral-tool top`: which member is slow, who causes the load, and what grows. It also ends a session.
//!
//! `gather` queries the members and merges their answers, `render` makes lines of them, and `live` keeps them on a
//! terminal.
//!
//! **Invariant**: looking opens no session and writes nothing.

mod gather;
mod live;
mod render;

use crate::discovery::admin::AdminOptions;
use crate::discovery::host::{DEFAULT_HOST, Host};
use crate::ensemble::admin::Admin;
use crate::failure::Failure;
use corral_machine::replica::Intervention;
use corral_proto::SessionId;
use corral_server::admin::protected::{Protected, parse_session};
use corral_server::cli::client_options::ClientOptions;
use corral_table::{printable, printable_json};
use gather::{Members, View};
use serde_json::json;
use std::io::{IsTerminal, Write};
use std::time::Duration;

/// The pause between two queries of the members.
const REFRESH: Duration = Duration::from_secs(1);
/// A single report waits at most this many times for the walks of the tree.
const WAITS_MAX: u32 = 45;
const COMMAND_TIMEOUT: Duration = Duration::from_secs(15);

/// Options of `corral-tool top`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Exit codes: 0 success; 1 no member serves clients, or the command has failed; 2 invalid input")]
pub struct Options {
    /// The client addresses of all members
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',', default_value = DEFAULT_HOST)]
    hosts: Vec<Host>,
    /// Print one JSON object. Otherwise a terminal gets a live view, and a pipe one report
    #[arg(long, group = "action")]
    json: bool,
    /// Print one report, and exit with code 1 unless all members are known to be healthy
    #[arg(long, conflicts_with_all = ["end_session", "close_connection"])]
    fail_if_unhealthy: bool,
    /// End this session as if it had expired, which removes its ephemeral nodes and watches
    #[arg(long, value_name = "SESSION", value_parser = session_id, allow_negative_numbers = true, group = "action")]
    end_session: Option<SessionId>,
    /// Close the connection of this session. Its client reconnects and keeps the session
    #[arg(long, value_name = "SESSION", value_parser = session_id, allow_negative_numbers = true, group = "action")]
    close_connection: Option<SessionId>,
    #[command(flatten)]
    client: ClientOptions,
    #[command(flatten)]
    admin: AdminOptions,
}

fn session_id(text: &str) -> Result<SessionId, &'static str> {
    parse_session(text).ok_or("expected a session id, such as 0x100000b07320000")
}

pub fn run(options: &Options, out: &mut dyn Write, warn: &mut dyn FnMut(&str)) -> Result<(), Failure> {
    let security = options.client.security().map_err(Failure::Usage)?;
    let mut hosts = options.hosts.clone();
    hosts.sort_by(|one, other| one.name.cmp(&other.name));
    hosts.dedup();
    let members = Members { hosts, security, admin: options.admin.clone() };

    if let Some(session) = options.end_session {
        intervene(&members, Intervention::EndSession, session)?;
        return Ok(writeln!(out, "Session {session} has ended.")?);
    }
    if let Some(session) = options.close_connection {
        intervene(&members, Intervention::CloseConnection, session)?;
        return Ok(writeln!(out, "The connection of session {session} is closed.")?);
    }

    let view = members.query();
    if view.reached == 0 {
        return Err(Failure::Failed(format!("{}; check --hosts", printable(&view.notes.join("; ")))));
    }
    if !options.json && !options.fail_if_unhealthy && std::io::stdout().is_terminal() {
        return Ok(live::show(members, view, REFRESH)?);
    }

    let view = await_growth(&members, view, warn);
    let lines = if options.json { vec![printable_json(json!(view))] } else { render::lines(&view, None) };
    let printed = writeln!(out, "{}", lines.join("\n"));

    // The verdict counts even if the reader has closed the pipe.
    let verdict = &view.overview.verdict;
    if !view.is_served || options.fail_if_unhealthy && verdict.is_healthy != Some(true) {
        return Err(Failure::Failed(printable(&verdict.text)));
    }
    Ok(printed?)
}

/// A server walks its tree only when somebody looks, and knows the growth after the second walk.
#[expect(clippy::disallowed_methods, reason = "it polls the servers")]
fn await_growth(members: &Members, mut view: View, warn: &mut dyn FnMut(&str)) -> View {
    for waits in 0..WAITS_MAX {
        if !view.awaits_tree {
            break;
        }
        if waits == 4 {
            warn("waiting for the servers to measure the tree");
        }
        std::thread::sleep(REFRESH);
        view = members.query();
    }
    view
}

/// Tries the members in turn. Any Corral member will do unless the ensemble is mixed.
fn intervene(members: &Members, what: Intervention, session: SessionId) -> Result<(), Failure> {
    let command = Protected::Intervene(what).name();
    let body = json!({ "session": session.to_string() }).to_string();

    let mut refusal = None;
    let mut unreachable = String::new();
    for host in &members.hosts {
        let name = &host.name;
        let route = members.admin.find(host, &members.security);
        let admin = route.map(|route| Admin { route, identity: members.admin.identity() });
        let response = match admin.and_then(|admin| admin.post(command, &body, COMMAND_TIMEOUT)) {
            Ok(response) => response,
            Err(why) => {
                unreachable = format!("{name} {why}; run this on a member, or use --admin-port or --admin-via");
                continue;
            }
        };

        match response.fields["error"].as_str() {
            None if response.fields["session"].is_string() => return Ok(()),
            Some(error) if error.starts_with("Not auth") => {
                return Err(Failure::Failed(format!(
                    "{name} refuses the command; pass --auth with all permissions on /"
                )));
            }
            Some(error) if !error.starts_with("Unknown command") => refusal = Some(format!("{name}: {error}")),
            _ => unreachable = format!("{name} lacks this command; use a member that runs this release of Corral"),
        }
    }
    Err(Failure::Failed(printable(&refusal.unwrap_or(unreachable))))
}
