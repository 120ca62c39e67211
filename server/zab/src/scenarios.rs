//! Plays the scenario files in `testdata`, and compares what the members do with what the files say. `README.md` has
//! the commands.
//!
//! With `CORRAL_ZAB_REWRITE=1`, the expected output is written instead.

#![expect(clippy::disallowed_methods, reason = "the environment asks for the files to be rewritten")]

use crate::election::ElectionTimeouts;
use crate::harness::{Cluster, End, RECONFIG, Run, Step, TICK, configuration, designated, text};
use crate::{Action, PeerOptions, ZabPeer};
use corral_proto::peer::PacketKind;
use corral_proto::{ServerId, Zxid};
use std::time::Duration;

/// A line of a scenario: a name, perhaps a list of servers, and then flags and `key=list` arguments.
struct Command<'a>(Vec<&'a str>);

impl Command<'_> {
    fn has(&self, flag: &str) -> bool {
        self.0.contains(&flag)
    }

    /// The numbers after `prefix`.
    fn list(&self, prefix: &str) -> Vec<i64> {
        let numbers = |word: &&str| word.strip_prefix(prefix)?.split(',').map(|item| item.parse().ok()).collect();
        self.0.iter().find_map(numbers).unwrap_or_default()
    }

    fn number(&self, prefix: &str) -> Option<usize> {
        self.list(prefix).first().map(|number| *number as usize)
    }

    /// Does something to the cluster, and prints the actions.
    fn run(&self, cluster: &mut Cluster, output: &mut Vec<String>, act: impl FnOnce(&mut Cluster, &mut Run)) {
        let mut run = Run { log_reach: self.has("from-log").then_some(Zxid::ZERO), ..Run::default() };
        act(cluster, &mut run);
        cluster.check();

        let is_shown = |(_, action): &&(ServerId, Action)| match action {
            Action::Notify(..) => self.has("votes"),
            Action::Send(_, message) if message.kind == PacketKind::Ping => designated(message).is_some(),
            _ => true,
        };
        output.extend(run.actions.iter().filter(is_shown).filter_map(|(id, action)| text::action(*id, action)));
    }

    fn take(&self, cluster: &mut Cluster, output: &mut Vec<String>, step: Step) {
        if let Step::Flush(id, upto) = step {
            output.push(format!("{id} has flushed {}", text::zxid(cluster.members[&id].disk.log[upto - 1].0)));
        }
        self.run(cluster, output, |cluster, run| cluster.take(step, run));
    }

    /// Returns true if `step` must wait, because of a slow disk or a packet that is delayed.
    fn delays(&self, cluster: &Cluster, step: Step) -> bool {
        match step {
            Step::Flush(id, _) => self.list("slow-disks=").contains(&id.0),
            Step::Deliver(..) if self.list("not-reading=").contains(&cluster.parties(step).0.0) => true,
            Step::Deliver(link, end) => {
                let kind = format!("{:?}", cluster.links[&link].ends[end as usize].inbox[0].kind);
                self.has(&format!("hold={}", kind.to_uppercase()))
            }
            _ => false,
        }
    }

    /// The step that the command `name` stands for at server `id`.
    fn step(&self, name: &str, cluster: &Cluster, id: ServerId) -> Step {
        let disk = &cluster.members[&id].disk;
        match name {
            "start" => Step::Start(id, self.number("memory=").unwrap_or(usize::MAX)),
            "crash" => Step::Crash(id, disk.durable),
            "flush" => Step::Flush(id, disk.log.len()),
            "propose" => Step::Propose(id),
            "transfer" => Step::Transfer(id, ServerId(self.list("to=")[0])),
            "request-leadership" => Step::RequestLeadership(id),
            "disconnect" => {
                Step::Close(cluster.peer(id).and_then(ZabPeer::learner).expect("it follows").0, End::Master)
            }
            "time-out" => Step::TimeOut(id),
            _ => panic!("{name} is no command"),
        }
    }

    fn play(&self, cluster: &mut Cluster) -> Vec<String> {
        let mut output = vec![];
        let servers = self.list("");
        let voters = self.list("voters=");
        let observers = self.list("observers=");

        match self.0[0] {
            "ensemble" => {
                let options = PeerOptions {
                    election_timeouts: ElectionTimeouts { finish: TICK / 10, repeat_min: TICK, repeat_max: TICK },
                    reconfig: self.has("reconfig").then_some(RECONFIG),
                    has_observer_masters: self.has("observer-masters"),
                    ..PeerOptions::new(ServerId(0), TICK)
                };
                *cluster = Cluster::new(&voters, &observers, &self.list("spares="), options);
                for id in Vec::from_iter(cluster.members.keys().copied()) {
                    cluster.member(id).commits_early = self.has("early-commit");
                }
            }
            "stabilize" => {
                let may = |cluster: &Cluster, step| {
                    let (id, other) = cluster.parties(step);
                    let takes_part =
                        |id: ServerId| servers.is_empty() || servers.contains(&id.0) || cluster.peer(id).is_none();
                    takes_part(id) && takes_part(other) && !self.delays(cluster, step)
                };
                let duration = Duration::from_millis(self.number("ms=").unwrap_or(0) as u64);
                cluster.stabilize(duration, may, |cluster, step| self.take(cluster, &mut output, step));
            }
            "elect" => {
                let id = ServerId(servers[0]);
                let leader = ServerId(self.list("leader=")[0]);
                self.run(cluster, &mut output, |cluster, run| cluster.elect(id, leader, usize::MAX, run));
            }
            "status" => output = text::status(cluster),
            "reconfig" => {
                let next = configuration(&voters, &observers);
                let mut outcome = Ok(());
                self.run(cluster, &mut output, |cluster, run| {
                    outcome = cluster.reconfigure(ServerId(servers[0]), &next, run)
                });
                if let Err(refusal) = outcome {
                    output.push(format!("{:?}: {}", refusal.code, refusal.why));
                }
            }
            name => {
                for id in servers.into_iter().map(ServerId) {
                    let step = self.step(name, cluster, id);
                    self.take(cluster, &mut output, step);
                }
            }
        }

        if self.has("quiet") { vec![] } else { output }
    }
}

/// Returns `script` with the output that its commands really have. Its blocks are separated by empty lines.
fn replay(script: &str) -> String {
    let mut cluster = Cluster::default();
    let block = |block: &str| {
        let mut lines: Vec<String> = block.lines().take_while(|line| *line != "----").map(str::to_owned).collect();
        let commands =
            lines.iter().filter(|line| !line.starts_with('#')).map(|line| Command(line.split(' ').collect()));
        let output: Vec<String> = commands.flat_map(|command| command.play(&mut cluster)).collect();
        if !output.is_empty() {
            lines.push("----".to_owned());
            lines.extend(output);
        }
        lines.join("\n") + "\n"
    };

    script.split("\n\n").map(block).collect::<Vec<_>>().join("\n")
}

#[test]
fn the_members_do_what_the_scenario_files_say() {
    let files = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/testdata")).unwrap();
    for path in files.map(|file| file.unwrap().path()) {
        println!("playing {}", path.display());
        let expected = std::fs::read_to_string(&path).unwrap();
        let actual = replay(&expected);

        if std::env::var("CORRAL_ZAB_REWRITE").is_ok_and(|text| text == "1") {
            std::fs::write(&path, actual).unwrap();
            continue;
        }

        for (expected, actual) in expected.split("\n\n").zip(actual.split("\n\n")) {
            assert!(expected == actual, "{} has:\n{expected}\n\nBut this has happened:\n{actual}", path.display());
        }
    }
}
