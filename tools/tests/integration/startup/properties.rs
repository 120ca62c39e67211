//! Checks the properties on one directory with injected faults.

use super::base::{Base, Write};
use super::host::{Running, State};
use super::image::Image;
use super::operator;
use super::oracle;
use corral_testkit::output::Run;
use std::path::Path;

/// The nodes of an empty tree, as the server's banner counts them.
const BUILT_IN_NODES: usize = 5;

/// A remedy can uncover the next problem: for example, a repaired log is shorter than the high-water mark. Each of
/// two faults may take three steps.
const REMEDIES_MAX: usize = 6;

const TOOLS: [&str; 5] = [
    "log verify DATA",
    "snapshot verify DATA --log LOG",
    "log repair DATA --to OTHER",
    "backup DATA OTHER --log-dir LOG --require-confirmed=false",
    "export DATA OTHER --log-dir LOG",
];

/// What the server has done with a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    Complete,
    Refused,
    Abstained,
    Resynchronized,
    Excused,
    Failed,
}

pub(super) struct Case<'a> {
    pub(super) base: &'a Base,
    /// Also restart the server without its deletable files, and let a member that abstains join its peers.
    pub(super) is_thorough: bool,
    pub(super) violations: Vec<String>,
}

impl Case<'_> {
    pub(super) fn check(&mut self, image: &Image) -> Outcome {
        let host = &self.base.host;
        host.install(image);
        let before = host.image();

        // Only the lock file tells where a separate log is.
        let is_log_known = !host.has_log_volume || host.data_dir().join("corral.lock").exists();
        let lines = TOOLS.into_iter().filter(|line| is_log_known || line.contains("LOG"));
        let runs: Vec<_> = lines.map(|line| (line, host.tool(line, &host.scratch()))).collect();
        self.check_unchanged(&before, "a tool");

        let clues = Clues::new(&before);
        let started = host.start(&[]);
        let state = started.as_ref().map(|server| server.state);
        for (line, run) in &runs {
            if !agrees(line, run, state.ok(), &clues) {
                self.violations.push(format!("prediction: `{line}` gave {run:?}, but the server {state:x?}"));
            }
        }

        let outcome = match started {
            Ok(server) => self.check_started(server, image),
            Err(message) => self.check_refused(message, before),
        };
        outcome.unwrap_or_else(|violation| {
            self.violations.push(violation);
            Outcome::Failed
        })
    }

    fn check_unchanged(&mut self, before: &Image, actor: &str) {
        if let Some(path) = before.difference(&self.base.host.image()) {
            self.violations.push(format!("unchanged: {} was changed by {actor}", path.display()));
        }
    }

    fn check_refused(&mut self, mut message: String, mut before: Image) -> Result<Outcome, String> {
        let host = &self.base.host;
        let mut settings = Vec::new();
        let mut followed = String::new();

        for _ in 0..REMEDIES_MAX {
            self.check_unchanged(&before, &format!("the refusal {message:?}"));
            settings.extend(operator::follow(self.base, &message).map_err(|why| format!("remedy: {why}"))?);
            followed += &message;

            before = host.image();
            match host.start(&Vec::from_iter(settings.iter().map(String::as_str))) {
                Ok(_) => return Ok(Outcome::Refused),
                Err(next) => message = next,
            }
        }
        Err(format!("remedy: the server still refuses with {message:?} after {followed:?}"))
    }

    fn check_started(&self, mut server: Running, image: &Image) -> Result<Outcome, String> {
        let state = server.state;
        let output = server.output.clone();
        if self.is_thorough {
            server = self.restart(server)?;
        }

        if state.abstains {
            return if self.is_thorough { self.resynchronize(&server) } else { Ok(Outcome::Abstained) };
        }

        // Nothing of this server remains, so it may also have imported unrelated data.
        if ["corral", "epochs", "log-", "snapshot-"].iter().all(|prefix| image.files(prefix).next().is_none()) {
            return Ok(Outcome::Excused);
        }

        let lost = if self.base.peers.is_empty() { self.not_served(&server) } else { self.not_in_vote(state)? };
        if lost.is_empty() {
            return Ok(Outcome::Complete);
        }
        oracle::excuse(self.base, image, &lost, state.last_zxid)
            .map(|()| Outcome::Excused)
            .map_err(|proof| format!("durability: {} writes are missing, although {proof}: {output:?}", lost.len()))
    }

    fn not_served(&self, server: &Running) -> Vec<&Write> {
        let children = server.children();
        self.base.writes.iter().filter(|write| !children.contains(&write.name)).collect()
    }

    /// A member is checked without its peers, because they would conceal a vote with an incomplete history.
    fn not_in_vote(&self, state: State) -> Result<Vec<&Write>, String> {
        let (claimed, lost): (Vec<_>, _) = self.base.writes.iter().partition(|write| write.zxid <= state.last_zxid);
        if state.nodes != BUILT_IN_NODES + claimed.len() {
            return Err(format!("durability: the member votes with {state:?} for {} writes", claimed.len()));
        }
        Ok(lost)
    }

    /// Kills the server, and checks that it comes back in the same state without its deletable files.
    fn restart(&self, server: Running) -> Result<Running, String> {
        let before = server.state;
        drop(server);
        operator::free_space(&self.base.host).map_err(|why| format!("catalog: {why}"))?;

        let server = self.base.host.start(&[]).map_err(|message| format!("restart: {message}"))?;
        if server.state != before {
            return Err(format!("restart: {before:x?} became {:x?}", server.state));
        }
        Ok(server)
    }

    fn resynchronize(&self, server: &Running) -> Result<Outcome, String> {
        let mut peers = Vec::new();
        for (host, image) in &self.base.peers {
            host.install(image);
            peers.push(host.start(&[]).unwrap());
        }

        match self.not_served(server).len() {
            0 => Ok(Outcome::Resynchronized),
            lost => Err(format!("durability: {lost} writes are missing after the resynchronization")),
        }
    }
}

/// What a tool, which has no configuration, can know about a directory.
struct Clues {
    /// Something in `dataDir` distinguishes it from an empty directory and from a `dataLogDir`.
    is_data_dir: bool,
    /// The server is a member, but has lost the epochs that show it.
    is_hidden_member: bool,
}

impl Clues {
    fn new(image: &Image) -> Clues {
        let has = |name: &str| image.0.contains_key(&Path::new("data").join(name));
        Clues {
            is_data_dir: has("corral-snapshots") || has("corral-log-end") || has("corral.lock"),
            is_hidden_member: has("myid") && !has("epochs"),
        }
    }
}

/// Returns true if a tool has predicted the start. `state` is `None` if the server has refused.
fn agrees(line: &str, run: &Run, state: Option<State>, clues: &Clues) -> bool {
    let text = format!("{}{}", run.out, run.err).to_lowercase();
    let says_starts = text.contains("the server starts");
    let says_refuses = text.contains("the server refuses");
    let is_verify = line.contains("verify");
    let is_repair = line.contains("repair");
    let has_same_end = state.is_some_and(|state| text.contains(&format!("{:#x}", state.last_zxid)));

    let has_succeeded = match run.code {
        Some(0) => true,
        Some(1 | 2) => false,
        _ => return false,
    };

    if !clues.is_data_dir && !says_starts && !says_refuses {
        // The log commands may read a log by itself.
        return !has_succeeded || has_same_end || line.starts_with("log ");
    }
    if clues.is_hidden_member
        && let Some((_, verdict)) = text.split_once("as a member of an ensemble, it would ")
    {
        return verdict.starts_with("refuse") == state.is_none();
    }

    match state {
        None if says_starts => false,
        None if is_verify => !has_succeeded && says_refuses,
        None if is_repair => {
            says_refuses || text.contains("the server would") || !text.contains("no corruption was found")
        }
        None => says_refuses || !has_succeeded,
        Some(_) if says_refuses => false,
        Some(_) if !has_succeeded => says_starts,
        Some(_) if is_repair => true,
        Some(state) if state.abstains => says_starts,
        Some(_) => is_verify || has_same_end,
    }
}
