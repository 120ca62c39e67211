//! `corral-tool ensemble`: runs several servers on this machine, to try out an ensemble and its failures. It also
//! performs a rolling restart of any ensemble, moves its leader, and changes its members.
//!
//! All state of an ensemble on this machine is in one directory: for each member its configuration, data, server log
//! and process id. A member counts as running if the process with that id was started with that configuration.
//!
//! **Not here**: which ensemble is meant (`selection`), the table of its members (`status`),
//! a single member (`local`, `remote`), the order and the waits of a rolling restart (`roll`) and of a
//! change of members (`change`), how clients are spread over the members (`spread`), moving the leader
//! (`leadership`), and the recovery from a lost quorum (`recover`).

#![expect(clippy::disallowed_methods, reason = "waiting for processes needs a clock")]

pub(crate) mod admin;
mod change;
mod deployment;
mod leadership;
mod local;
mod probe;
mod recover;
mod remote;
mod roll;
mod selection;
mod spread;
mod status;
mod view;

use crate::discovery::admin::AdminOptions;
use crate::discovery::host::Host;
use crate::failure::Failure;
use crate::time::parse_duration;
use change::{Change, Named};
use clap::{Args, Subcommand};
use corral_proto::ServerId;
use corral_server::cli::client_options::ClientOptions;
use deployment::Deployment;
use local::{Local, LocalMember, Location, POLL_INTERVAL, TIMEOUT, chosen, members, server_program};
use probe::Access;
use remote::Remote;
use roll::Target;
use rustix::process::Signal;
use selection::{Members, Selection};
use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Options of `ensemble`.
#[derive(Debug, Args)]
pub struct Options {
    #[command(subcommand)]
    command: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Start the members that are not running, and wait until they serve; the first start creates the
    /// ensemble
    Start(Start),
    /// Stop members (SIGTERM), and wait until their processes have exited
    Stop(Which),
    /// Kill members without a clean shutdown (SIGKILL)
    Kill(Which),
    /// Perform a rolling restart, leader last and after a handover, waiting for each member to rejoin; then rebalance
    /// the clients across the members
    Roll(Roll),
    /// Move the leadership to another voter; clients stay connected
    MoveLeader {
        /// The id of the new leader [default: the voter that is furthest ahead]
        #[arg(value_name = "MEMBER")]
        target: Option<u64>,
        #[command(flatten)]
        ensemble: AdminTargets,
    },
    /// Rebalance clients: members with too many close some connections, and those clients reconnect elsewhere and keep
    /// their sessions
    Spread(AdminTargets),
    /// Show the address, role and newest zxid of each member
    Status(Selection),
    /// Add a member once it has caught up, or change the role of a member
    Add {
        /// Its id, or with --hosts its line, like '4=zk4:2888:3888;2181' [default: the next id]
        #[arg(value_name = "MEMBER")]
        new: Option<Named>,
        /// Make it an observer instead of a voter
        #[arg(long)]
        observer: bool,
        #[command(flatten)]
        joiner: JoinerOptions,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Remove a member, unless the others would have no quorum
    Remove {
        /// The id of the member
        #[arg(value_name = "MEMBER")]
        old: u32,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Replace a member by a new one, which has a new id or the same one
    Replace {
        /// The id of the member that leaves
        old: u32,
        /// The id of the new member, or with --hosts its line, like '4=zk4:2888:3888;2181' [default: the next id]
        new: Option<Named>,
        #[command(flatten)]
        joiner: JoinerOptions,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// After a majority is lost for good, make the surviving servers the voters; writes that only the lost ones had are
    /// lost
    Recover(recover::Options),
}

/// Which ensemble is changed, and by whom.
#[derive(Debug, Args)]
struct ChangeOptions {
    #[command(flatten)]
    selection: Selection,
    /// Credentials with write permission on /zookeeper/config [default on this machine: those in DIR/super-user]
    #[arg(long, value_name = "USER:PASSWORD")]
    auth: Option<String>,
    /// How long to wait for each step, such as a new member catching up
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_duration)]
    timeout: Duration,
}

/// How a new member is started or reached.
#[derive(Debug, Default, Args)]
struct JoinerOptions {
    /// The server binary [default: the corral-server next to this tool]
    #[arg(long, value_name = "FILE", conflicts_with = "hosts")]
    server: Option<PathBuf>,
    /// The client address of the new member, if this tool cannot reach it at the one in its line
    #[arg(long, value_name = "HOST:PORT", requires = "hosts")]
    new_host: Option<Host>,
}

#[derive(Debug, Args)]
struct Start {
    #[command(flatten)]
    location: Location,
    /// Start only these members
    #[arg(value_name = "MEMBER")]
    members: Vec<u8>,
    /// Number of members of a new ensemble [default: 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=9))]
    servers: Option<u8>,
    /// Client port of the first member of a new ensemble [default: 2181]; the others get the next ports. Quorum,
    /// election and admin ports are 1000, 2000 and 3000 higher
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=i64::from(local::FIRST_PORT_MAX)))]
    port: Option<u16>,
    /// A setting for the configuration file of every member of a new ensemble; may be repeated
    #[arg(short = 'o', long = "option", value_name = "KEY=VALUE")]
    options: Vec<String>,
    /// The server binary [default: the corral-server next to this tool]
    #[arg(long, value_name = "FILE")]
    server: Option<PathBuf>,
}

#[derive(Debug, Args)]
struct Which {
    #[command(flatten)]
    location: Location,
    /// Only these members [default: all]
    #[arg(value_name = "MEMBER")]
    members: Vec<u8>,
}

#[derive(Debug, Args)]
#[command(mut_arg("hosts", |hosts| {
    hosts.requires("restart").conflicts_with("server").help("The client addresses of all members, if they are not on this machine")
}))]
struct Roll {
    #[command(flatten)]
    selection: Selection,
    /// Only these members, given by id or by their address in --hosts [default: all]
    #[arg(value_name = "MEMBER")]
    members: Vec<String>,
    /// The command that restarts a member of --hosts, run with `sh -c`. {host} and {port} are replaced by the member's
    /// address
    #[arg(long, value_name = "COMMAND", requires = "hosts")]
    restart: Option<String>,
    /// The server binary [default: the corral-server next to this tool]
    #[arg(long, value_name = "FILE")]
    server: Option<PathBuf>,
    /// How long to wait for a restarted member to rejoin
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_duration)]
    timeout: Duration,
    /// Check the ensemble and print the restart order, without restarting anything
    #[arg(long)]
    dry_run: bool,
    /// Do not rebalance the clients afterwards, which leaves the last restarted member without any
    #[arg(long)]
    no_spread: bool,
    #[command(flatten)]
    admin: AdminOptions,
}

// The members whose admin servers a command uses.
#[derive(Debug, Args)]
struct AdminTargets {
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    admin: AdminOptions,
}

impl AdminTargets {
    fn find(&self) -> Result<Members, Failure> {
        self.selection.find_all(self.admin.auth.as_deref())
    }
}

pub fn run(options: &Options, out: &mut dyn Write) -> Result<(), Failure> {
    match &options.command {
        Action::Start(start) => self::start(start, out),
        Action::Stop(which) => signal_members(which, Signal::TERM, out),
        Action::Kill(which) => signal_members(which, Signal::KILL, out),
        Action::Roll(options) => roll(options, out),
        Action::MoveLeader { target, ensemble } => move_leader(ensemble, *target, out),
        Action::Spread(options) => spread(options, out),
        Action::Recover(options) => recover::run(options, out),
        Action::Status(selection) => match selection.find_all(None)? {
            Members::Local(dir) => status::local(&members(&dir)?, out),
            Members::Remote(hosts, security) => status::remote(&hosts, &security, out),
        },
        Action::Add { new, observer, joiner, options } => change(options, joiner, out)?.add(new.as_ref(), *observer),
        Action::Remove { old, options } => {
            change(options, &JoinerOptions::default(), out)?.remove(ServerId((*old).into()))
        }
        Action::Replace { old, new, joiner, options } => {
            change(options, joiner, out)?.replace(ServerId((*old).into()), new.as_ref())
        }
    }
}

/// Finds the ensemble that is to be changed.
fn change<'a>(options: &ChangeOptions, joiner: &JoinerOptions, out: &'a mut dyn Write) -> Result<Change<'a>, Failure> {
    let ChangeOptions { selection, auth, timeout } = options;
    let (access, (deployment, committed)) = match selection.find_any()? {
        Members::Local(dir) => {
            let auth = auth.clone().or_else(|| local::super_user(&dir));
            let access = Access { security: selection.client.security().map_err(Failure::Usage)?, auth };
            let found = Deployment::local(dir, joiner.server.clone(), &access)?;
            (access, found)
        }
        Members::Remote(hosts, security) => {
            let access = Access { security, auth: auth.clone() };
            let found = Deployment::remote(&hosts, joiner.new_host.clone(), &access)?;
            (access, found)
        }
    };
    Change::new(deployment, committed, access, *timeout, out)
}

/// Writes the configurations of a new ensemble.
fn create(start: &Start) -> Result<(), Failure> {
    let dir = &start.location.dir;
    local::create(dir, start.servers.unwrap_or(3), start.port.unwrap_or(2181), &start.options)
        .map_err(|error| Failure::Failed(format!("{}: cannot create an ensemble: {error}", dir.display())))
}

/// Refuses options for a new ensemble that the existing one does not have.
fn refuse_other(start: &Start, members: &[LocalMember]) -> Result<(), Failure> {
    let port = local::first_port(members);
    // Of several options with the same key, the last one counts.
    let settings: BTreeMap<_, _> = start.options.iter().map(|line| (line.split('=').next(), line)).collect();
    let option = if start.port.is_some_and(|wanted| wanted != port) {
        "--port"
    } else if start.servers.is_some_and(|wanted| usize::from(wanted) != members.len()) {
        "--servers"
    } else if settings.values().any(|line| !members[0].has_line(line)) {
        "--option"
    } else {
        return Ok(());
    };

    let dir = start.location.dir.display();
    let count = members.len();
    Err(Failure::Usage(format!(
        "{option} applies only to a new ensemble, but {dir} already has one, with {count} members starting at port \
         {port}; choose another directory with --dir, or edit the members' zoo.cfg files"
    )))
}

fn start(start: &Start, out: &mut dyn Write) -> Result<(), Failure> {
    if let Some(option) = start.options.iter().find(|option| !option.contains('=')) {
        return Err(Failure::Usage(format!("option {option:?} must have the form KEY=VALUE")));
    }
    if !local::exists(&start.location.dir) {
        create(start)?;
    }

    let server = server_program(start.server.as_deref())?;
    let all = members(&start.location.dir)?;
    refuse_other(start, &all)?;

    for member in chosen(members(&start.location.dir)?, &start.members)? {
        if member.pid().is_none() {
            member.launch(&server)?;
        }
    }
    await_serving(&all);
    status::local(&all, out)?;

    for member in &all {
        let is_chosen = start.members.is_empty() || start.members.contains(&member.id);
        if is_chosen && member.pid().is_none() {
            return Err(Failure::Failed(format!("member {} {}", member.id, member.why_stopped())));
        }
    }
    Ok(())
}

/// Waits until all running members serve, at most for `TIMEOUT`.
fn await_serving(all: &[LocalMember]) {
    let running = || all.iter().filter(|member| member.pid().is_some());
    let voters = all.iter().filter(|member| !member.is_observer).count();
    // Without a majority of running voters, no member ever serves.
    let has_quorum = || running().filter(|member| !member.is_observer).count() > voters / 2;

    let deadline = Instant::now() + TIMEOUT;
    while has_quorum() && running().any(|member| member.mode().is_none()) && Instant::now() < deadline {
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn signal_members(which: &Which, signal: Signal, out: &mut dyn Write) -> Result<(), Failure> {
    let all = members(&which.location.dir)?;
    let targets = chosen(members(&which.location.dir)?, &which.members)?;

    for member in &targets {
        member.signal(signal)?;
    }
    for member in &targets {
        member.await_exit()?;
    }
    status::local(&all, out)
}

/// Prepares the members for commands. `command` restarts a remote one, and `server` a local one.
fn targets(
    found: &Members,
    admin: &AdminOptions,
    command: &str,
    server: &Path,
) -> Result<Vec<Box<dyn Target>>, Failure> {
    match found {
        Members::Local(_) if admin.has_tunnel() => Err(Failure::Usage("--admin-via requires --hosts".to_owned())),
        Members::Local(dir) => {
            let local = |member| Box::new(Local::new(member, server.to_owned(), admin.identity())) as Box<dyn Target>;
            Ok(members(dir)?.into_iter().map(local).collect())
        }
        Members::Remote(hosts, security) => {
            if let Some((_, twice)) = hosts.iter().enumerate().find(|(index, host)| hosts[..*index].contains(host)) {
                return Err(Failure::Usage(format!("--hosts lists {} twice", twice.name)));
            }
            let remote = |host: &Host| Remote::new(host.clone(), security.clone(), command, admin.clone());
            Ok(hosts.iter().map(|host| Box::new(remote(host)) as Box<dyn Target>).collect())
        }
    }
}

/// What to do if an admin server cannot be reached to rebalance the clients.
fn spread_remedy(found: &Members, admin: &AdminOptions, client: &ClientOptions) -> String {
    let hosts = match found {
        Members::Remote(hosts, _) if !admin.has_tunnel() => Vec::from_iter(hosts.iter().map(|host| &*host.name)),
        _ => return "try again with `corral-tool ensemble spread`".to_owned(),
    };
    let client_option = match &client.client_configuration {
        Some(file) => format!(" --client-configuration {}", file.display()),
        None => String::new(),
    };
    format!(
        "if it listens only on localhost, use `corral-tool ensemble spread --hosts {}{client_option} {}`",
        hosts.join(","),
        admin.suggested_tunnel()
    )
}

fn roll(options: &Roll, out: &mut dyn Write) -> Result<(), Failure> {
    let Roll { selection, admin, .. } = options;
    // The members that a command restarts are never guessed.
    let (found, server) = match options.restart {
        Some(_) => (selection.find_any()?, PathBuf::new()),
        None => (selection.local()?, server_program(options.server.as_deref())?),
    };
    let mut all = targets(&found, admin, options.restart.as_deref().unwrap_or_default(), &server)?;

    let names: Vec<&str> = all.iter().map(|member| member.name()).collect();
    if let Some(unknown) = options.members.iter().find(|name| !names.contains(&name.as_str())) {
        return Err(Failure::Usage(format!("there is no member {unknown}; the ensemble has {}", names.join(", "))));
    }
    let is_chosen =
        |index: &usize| options.members.is_empty() || options.members.iter().any(|name| name == names[*index]);
    let chosen = (0..all.len()).filter(is_chosen).collect();

    match roll::roll(&mut all, chosen, options.timeout, options.dry_run, out)? {
        Some(clients) if !options.no_spread => {
            spread::spread(&all, Some(&clients), &spread_remedy(&found, admin, &selection.client), out)
        }
        _ => Ok(()),
    }
}

fn move_leader(options: &AdminTargets, target: Option<u64>, out: &mut dyn Write) -> Result<(), Failure> {
    let found = options.find()?;
    let remedy = match found {
        Members::Local(_) => "check the admin settings in its zoo.cfg".to_owned(),
        Members::Remote(..) if options.admin.has_tunnel() => "check the command of --admin-via".to_owned(),
        Members::Remote(..) => format!(
            "check --admin-port, or if it listens only on localhost, run this on its host or add {}",
            options.admin.suggested_tunnel()
        ),
    };
    leadership::move_leader(&targets(&found, &options.admin, "", Path::new(""))?, target, &remedy, out)
}

fn spread(options: &AdminTargets, out: &mut dyn Write) -> Result<(), Failure> {
    let found = options.find()?;
    let all = targets(&found, &options.admin, "", Path::new(""))?;

    roll::poll_members(&all).map_err(|roll::MemberError { member, what }| {
        Failure::Failed(format!("the clients were not rebalanced, because member {} {what}", all[member].name()))
    })?;
    spread::spread(&all, None, &spread_remedy(&found, &options.admin, &options.selection.client), out)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        start: Start,
    }

    #[test]
    fn options_for_a_new_ensemble_are_refused_for_another_one_that_exists() {
        let dir = corral_testkit::temp_dir();
        let base_args = ["start", "--dir", dir.path().to_str().unwrap()];
        let parse = |words: &[&str]| Line::parse_from([&base_args[..], words].concat()).start;
        create(&parse(&["--port", "2191", "-o", "tickTime=200"])).unwrap();
        let all = members(dir.path()).unwrap();
        for words in [&[][..], &["--port", "2191"], &["--servers", "3", "-o", "tickTime=1", "-o", "tickTime=200"]] {
            refuse_other(&parse(words), &all).unwrap();
        }
        for words in [["--port", "2181"], ["--servers", "5"], ["--option", "tickTime=2000"]] {
            let refused = refuse_other(&parse(&words), &all).unwrap_err().to_string();
            assert!(refused.starts_with(words[0]), "{refused}");
            assert!(refused.contains("3 members starting at port 2191"), "{refused}");
        }
        std::fs::write(dir.path().join("2/server.log"), "one\ncorral-server: the address is in use\n\n").unwrap();
        let why = all[1].why_stopped();
        assert!(why.ends_with("2/server.log: corral-server: the address is in use"), "{why}");
    }
}
