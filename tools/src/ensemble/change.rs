//! `corral-tool ensemble add`, `remove` and `replace`: changes the members of a running ensemble.
//!
//! A change is one reconfiguration, with two exceptions, in which a member is removed first and then added again. A
//! server that takes over an id would otherwise be that voter before it has the data. And a leader does not count an
//! observer for the quorum of a configuration that makes it a voter, but it does count a follower that is no member.
//!
//! **Invariants**: a server gets a vote only after it has caught up. A request is sent only while the synchronized
//! members are a quorum before and after it. It names the version that it expects, so it can be repeated after a
//! connection loss.
//!
//! **Not here**: starting and stopping servers ([`super::deployment`]), querying one ([`super::probe`]).

use super::deployment::Deployment;
use super::probe::{Access, Synchronized};
use super::roll::{FIRST_REMINDER, REMINDER, pause, report, seconds};
use crate::failure::Failure;
use corral_net::client::ClientError;
use corral_proto::request::ReconfigRequest;
use corral_proto::{ErrorCode, ServerId, Zxid};
use corral_zab::Configuration;
use corral_zab::server_spec::ServerSpec;
use std::collections::BTreeMap;
use std::io::Write;
use std::str::FromStr;
use std::time::{Duration, Instant};

/// A member on the command line: its id, or its whole line.
#[derive(Clone, Debug)]
pub(super) struct Named {
    id: ServerId,
    spec: Option<ServerSpec>,
}

impl FromStr for Named {
    type Err = String;

    fn from_str(text: &str) -> Result<Named, String> {
        let invalid = || "expected an id, or a line like '4=zk4:2888:3888;2181' in quotes".to_owned();
        let (id, line) = text.split_once('=').map_or((text, None), |(id, line)| (id, Some(line)));
        let id: u32 = id.trim_start_matches("server.").parse().map_err(|_| invalid())?;

        let has_client = |spec: &ServerSpec| spec.client.is_some() || spec.secure_client.is_some();
        let spec = line.map(|line| ServerSpec::parse(line).filter(has_client).ok_or_else(invalid));
        Ok(Named { id: ServerId(id.into()), spec: spec.transpose()? })
    }
}

struct Joining {
    id: ServerId,
    spec: ServerSpec,
}

/// What must happen before a joining server can catch up.
enum Startup {
    /// Nothing, because it is an observer that was removed in order to be promoted.
    Running,
    /// It is started.
    New,
    /// It is started after the old server with its id has stopped.
    Replacement { old_address: Option<String> },
}

/// What each server has answered: its state, or a phrase that follows its name.
type MemberStates = BTreeMap<ServerId, Result<Synchronized, String>>;

/// The result of one attempt: done, or what is missing for that.
type Attempt<T> = Result<T, String>;

pub(super) struct Change<'a> {
    deployment: Deployment,
    access: Access,
    /// Only this tool is expected to change it.
    committed: Configuration,
    /// The longest time for one wait.
    timeout: Duration,
    out: &'a mut dyn Write,
}

impl<'a> Change<'a> {
    /// Refuses an ensemble that these commands cannot change.
    pub(super) fn new(
        deployment: Deployment,
        committed: Configuration,
        access: Access,
        timeout: Duration,
        out: &'a mut dyn Write,
    ) -> Result<Change<'a>, Failure> {
        // A leader with reconfigEnabled gives the configuration a version before it serves.
        if committed.version() == Zxid::ZERO {
            return Err(unchanged(DISABLED));
        }
        if committed.is_hierarchical() {
            return Err(unchanged("the ensemble has groups; change it with `corral-cli reconfig -file FILE`"));
        }
        Ok(Change { deployment, access, committed, timeout, out })
    }

    /// Adds a member, or changes its role.
    pub(super) fn add(mut self, new: Option<&Named>, is_observer: bool) -> Result<(), Failure> {
        let joining = self.joining(new, is_observer)?;
        self.refuse_move(&joining)?;
        self.apply(None, Some(&joining))
    }

    pub(super) fn remove(mut self, id: ServerId) -> Result<(), Failure> {
        // It was never added, or another program has removed it.
        if !self.committed.servers().contains_key(&id) && self.deployment.find(id).is_some() {
            return report(self.out, &self.deployment.retire(id)?);
        }
        self.member(id)?;
        self.apply(Some(id), None)
    }

    /// Replaces a member. A new member without a line gets the role of the old one.
    pub(super) fn replace(mut self, old: ServerId, new: Option<&Named>) -> Result<(), Failure> {
        let has_line = new.is_some_and(|new| new.spec.is_some());
        let joining = self.joining(new, self.member(old)?.is_observer && !has_line)?;
        if joining.id != old {
            self.refuse_move(&joining)?;
        }
        self.apply(Some(old), Some(&joining))
    }

    fn member(&self, id: ServerId) -> Result<&ServerSpec, Failure> {
        let unknown = || format!("there is no member {id}; the ensemble has {}", describe(&self.committed));
        self.committed.servers().get(&id).ok_or_else(|| Failure::Usage(unknown()))
    }

    /// The id and the line of the server that joins. By default, it gets the id after the highest one.
    fn joining(&self, new: Option<&Named>, is_observer: bool) -> Result<Joining, Failure> {
        let next = ServerId(self.committed.servers().keys().last().map_or(1, |id| id.0 + 1));
        let id = new.map_or(next, |new| new.id);

        let present =
            self.committed.servers().get(&id).filter(|spec| spec.client.is_some() || spec.secure_client.is_some());
        let spec = match (new.and_then(|new| new.spec.clone()), &self.deployment) {
            (Some(_), Deployment::Local { .. }) => {
                return Err(Failure::Usage(format!("a line requires --hosts; on this machine, give only the id {id}")));
            }
            (Some(spec), _) => ServerSpec { is_observer: is_observer || spec.is_observer, ..spec },
            (None, _) => match present {
                Some(spec) => ServerSpec { is_observer, ..spec.clone() },
                None => ServerSpec { is_observer, ..self.deployment.line(id)? },
            },
        };
        Ok(Joining { id, spec })
    }

    /// Refuses an id that belongs to a member at other addresses.
    fn refuse_move(&self, joining: &Joining) -> Result<(), Failure> {
        let Joining { id, spec } = joining;
        let Some(present) = self.committed.servers().get(id) else { return Ok(()) };

        let has_other_client = present.client.is_some() && present.client != spec.client;
        if present.addresses != spec.addresses || has_other_client {
            return Err(Failure::Usage(format!(
                "member {id} exists, as {present}; choose another id, or use `corral-tool ensemble replace {id}`"
            )));
        }
        Ok(())
    }

    fn apply(&mut self, leaving: Option<ServerId>, joining: Option<&Joining>) -> Result<(), Failure> {
        let target = changed(&self.committed, leaving, joining)?;
        let takes_over = joining.is_some_and(|new| leaving == Some(new.id));
        if !takes_over && target.has_same_members(&self.committed) {
            return report(self.out, &format!("nothing to change: the ensemble has {}", describe(&self.committed)));
        }

        let states = self.poll_members(&self.committed);
        let removed_first = self.leaves_first(&states, &target, takes_over, joining)?;
        let newcomer = joining.filter(|new| takes_over || !self.committed.servers().contains_key(&new.id));
        self.check_quorums(&states, removed_first, &target, newcomer.map(|new| new.id))?;

        // Members that verify each other's hosts accept a new one only when it is listed, and an observer needs no data
        // for that.
        let is_listed_first = leaving.is_none() && matches!(self.deployment, Deployment::Remote { .. });
        if is_listed_first
            && let Some(new) = newcomer
            && new.spec.is_observer
        {
            self.add_observer(new)?;
            return self.report_members();
        }

        let is_two_step = removed_first.is_some();
        let startup = match newcomer {
            Some(new) if takes_over => Some(Startup::Replacement { old_address: self.predecessor(new, &states)? }),
            Some(_) => Some(Startup::New),
            None if is_two_step => Some(Startup::Running),
            None => None,
        };
        if is_two_step {
            self.commit(removed_first, None)?;
        }
        if let Some(new) = joining
            && let Some(startup) = startup
        {
            self.catch_up(new, startup).map_err(|failure| self.with_next_step(failure, joining, is_two_step))?;
        }

        let removed_last = if takes_over { None } else { leaving };
        self.commit(removed_last, joining).map_err(|failure| self.with_next_step(failure, joining, is_two_step))?;
        if let Some(id) = removed_last {
            let retired = self.deployment.retire(id)?;
            self.report_progress(&retired);
        }
        self.report_members()
    }

    /// Fails unless every configuration on the way to `target` has a quorum. The `newcomer` counts only in `target`.
    fn check_quorums(
        &self,
        states: &MemberStates,
        removed_first: Option<ServerId>,
        target: &Configuration,
        newcomer: Option<ServerId>,
    ) -> Result<(), Failure> {
        let check = |configuration: &Configuration, expected| match lack_of_quorum(configuration, states, expected) {
            Some(why) => Err(unchanged(&format!("{why}; bring the missing members back, or remove them first"))),
            None => Ok(()),
        };
        let intermediate = removed_first.map(|id| changed(&self.committed, Some(id), None)).transpose()?;

        check(&self.committed, None)?;
        if let Some(intermediate) = &intermediate {
            check(intermediate, None)?;
        }
        check(target, newcomer)
    }

    /// Starts a joining server if necessary, and waits until it has caught up as a follower without a vote.
    fn catch_up(&mut self, new: &Joining, startup: Startup) -> Result<(), Failure> {
        match startup {
            Startup::Running => {}
            Startup::New => self.start(new)?,
            Startup::Replacement { old_address } => {
                self.end_predecessor(new.id, old_address.as_deref())?;
                self.start(new)?;
            }
        }
        self.await_learner(new.id, &new.spec, "follower")
    }

    fn start(&mut self, new: &Joining) -> Result<(), Failure> {
        let started = self.deployment.start(new.id, &new.spec, &self.committed)?;
        self.report_progress(&started);
        Ok(())
    }

    /// Lists an observer in the configuration, and then starts it.
    fn add_observer(&mut self, observer: &Joining) -> Result<(), Failure> {
        let Joining { id, spec } = observer;
        self.commit(None, Some(observer))?;
        self.start(observer)?;
        self.await_learner(*id, spec, "observer").map_err(|failure| {
            Failure::Failed(format!("{failure}; it stays an observer until `corral-tool ensemble remove {id}`"))
        })
    }

    /// Adds to a failure what the operator must do about a joining server that is no member now.
    fn with_next_step(&self, failure: Failure, joining: Option<&Joining>, was_removed: bool) -> Failure {
        let Some(Joining { id, .. }) = joining else { return failure };
        if self.committed.servers().contains_key(id) {
            return failure;
        }

        let next_step = if was_removed {
            format!("member {id} has been removed, so finish with `corral-tool ensemble add`")
        } else if self.deployment.find(*id).is_some() {
            format!("to discard the new server, run `corral-tool ensemble remove {id}`")
        } else {
            return failure;
        };
        Failure::Failed(format!("{failure}; {next_step}"))
    }

    fn report_members(&mut self) -> Result<(), Failure> {
        report(self.out, &format!("the ensemble has {}", describe(&self.committed)))
    }

    /// The member that must be removed before it is added.
    fn leaves_first(
        &self,
        states: &MemberStates,
        target: &Configuration,
        takes_over: bool,
        joining: Option<&Joining>,
    ) -> Result<Option<ServerId>, Failure> {
        let Some(Joining { id, spec }) = joining else { return Ok(None) };
        if takes_over {
            return Ok(Some(*id));
        }

        let is_promoted =
            !spec.is_observer && self.committed.servers().get(id).is_some_and(|present| present.is_observer);
        if !is_promoted {
            return Ok(None);
        }

        if let Err(what) = &states[id] {
            return Err(unchanged(&format!("member {id} {what}; it must catch up before it may vote")));
        }
        let is_needed = !target.ensemble().is_quorum(|voter| voter != *id && is_up(states, voter));
        Ok(is_needed.then_some(*id))
    }

    /// The address of a server on another host that still has the id of a new one, unless the new one gets that
    /// address, too.
    fn predecessor(&self, new: &Joining, states: &MemberStates) -> Result<Option<String>, Failure> {
        let Joining { id, spec } = new;
        let Deployment::Remote { .. } = self.deployment else { return Ok(None) };

        let old = self.deployment.address(*id, &self.committed.servers()[id]).ok();
        if old != self.deployment.new_address(spec) {
            return Ok(old);
        }

        // The tool could not tell the old server from the new one.
        if is_up(states, *id) {
            return Err(unchanged(&format!(
                "member {id} still serves at the address of its replacement; stop it first"
            )));
        }
        Ok(None)
    }

    /// Makes sure that the server at `old` does not compete with its successor for their id.
    fn end_predecessor(&mut self, id: ServerId, old: Option<&str>) -> Result<(), Failure> {
        let retired = self.deployment.retire(id)?;
        self.report_progress(&retired);

        let Some(old) = old else { return Ok(()) };
        self.wait(&format!("the old server {id} has stopped"), |this| {
            let still_serves = this.access.probe(old).is_ok();
            Ok(if still_serves { Err(format!("it still serves at {old}")) } else { Ok(()) })
        })
    }

    /// Waits until a server without a vote serves in this `mode` and has caught up.
    fn await_learner(&mut self, id: ServerId, spec: &ServerSpec, mode: &str) -> Result<(), Failure> {
        let goal = format!("server {id} has caught up");
        self.report_progress(&format!("waiting until {goal}"));

        self.wait(&goal, |this| {
            let address = this.deployment.address(id, spec).map_err(|what| {
                let what = this.deployment.find(id).map_or(what, |member| member.why_stopped());
                Failure::Failed(format!("server {id} was not added: it {what}"))
            })?;
            Ok(match this.probe(id, &address, &this.committed) {
                Ok(found) if found.mode == mode => Ok(()),
                Ok(found) => Err(format!("it serves as {}, not as {mode}", found.mode)),
                Err(what) => Err(format!("it {what}")),
            })
        })
    }

    /// Makes one reconfiguration, and waits until the members that were synchronized serve with it.
    fn commit(&mut self, leaving: Option<ServerId>, joining: Option<&Joining>) -> Result<(), Failure> {
        let target = changed(&self.committed, leaving, joining)?;
        let removed = leaving.map(|id| id.to_string());
        let added = joining.map(|new| format!("server.{}={}", new.id, new.spec));
        let request = ReconfigRequest {
            joining: added.as_deref(),
            leaving: removed.as_deref(),
            members: None,
            version: self.committed.version().0,
        };

        let mut steps = Vec::new();
        if let Some(line) = &added {
            steps.push(format!("adding {line}"));
        }
        if let Some(id) = &removed {
            steps.push(format!("removing member {id}"));
        }
        self.report_progress(&steps.join(", and "));

        let mut before = None;
        self.committed = self.wait("the change is committed", |this| this.try_commit(request, &target, &mut before))?;

        let before = before.unwrap_or_default();
        let leader = self.wait("all members use the new configuration", |this| Ok(this.check_active(&before)))?;
        let leader = leader.map_or(String::new(), |id| format!("; member {id} leads"));
        self.report_progress(&format!("configuration {:x} is active{leader}", self.committed.version().0));
        Ok(())
    }

    /// Checks that the members that were synchronized `before` serve in their new roles. Returns the leader.
    fn check_active(&self, before: &MemberStates) -> Attempt<Option<ServerId>> {
        let states = self.poll_members(&self.committed);
        for (id, state) in states.iter().filter(|(id, _)| is_up(before, **id)) {
            let found = state.as_ref().map_err(|what| format!("member {id} {what}"))?;
            if (found.mode == "observer") != self.committed.servers()[id].is_observer {
                return Err(format!("member {id} still serves as {}", found.mode));
            }
        }

        let leader = find_leader(&states);
        if leader.is_none() && find_leader(before).is_some() {
            return Err("none of them leads".to_owned());
        }
        Ok(leader)
    }

    /// Returns the new configuration if a member has it, and otherwise sends the request, if that is safe. So a lost
    /// reply is handled like any other. `before` gets the state of the members when the request is first sent.
    fn try_commit(
        &self,
        request: ReconfigRequest<'_>,
        target: &Configuration,
        before: &mut Option<MemberStates>,
    ) -> Result<Attempt<Configuration>, Failure> {
        let mut servers = target.servers().clone();
        servers.extend(self.committed.servers().clone());
        let address = |id: &ServerId| self.deployment.address(*id, &servers[id]);
        let query = |id: &ServerId| (*id, address(id).and_then(|address| self.access.probe(&address)));
        let states: MemberStates = servers.keys().map(query).collect();

        let mut configurations = states.values().flatten().map(|found| &found.configuration);
        if let Some(newer) = configurations.find(|found| found.version() > self.committed.version()) {
            if has_same_peers(newer, target) {
                return Ok(Ok(newer.clone()));
            }
            return Err(Failure::Failed(format!(
                "another client has changed the ensemble, which now has {}; check whether your change is still needed",
                describe(newer)
            )));
        }

        let check =
            |(id, found): (ServerId, Attempt<_>)| (id, found.and_then(|found| belongs(found, id, &self.committed)));
        let states: MemberStates = states.into_iter().map(check).collect();
        for configuration in [&self.committed, target] {
            if let Some(why) = lack_of_quorum(configuration, &states, None) {
                return Ok(Err(why));
            }
        }

        // A member that keeps its role is the most likely to deliver the reply.
        let up = self.committed.servers().keys().filter(|id| is_up(&states, **id));
        let via = up.max_by_key(|id| target.servers().get(id) == servers.get(id)).expect("a quorum has a member");
        before.get_or_insert(states);

        let retry_reason = match address(via).and_then(|address| self.access.reconfigure(&address, request)) {
            Err(what) => format!("member {via} {what}"),
            Ok(Ok(())) => "the leader has committed it, but no member shows it yet".to_owned(),
            Ok(Err(error)) => check_retryable(&error, target)?,
        };
        Ok(Err(retry_reason))
    }

    fn poll_members(&self, configuration: &Configuration) -> MemberStates {
        let query =
            |id, spec| self.deployment.address(id, spec).and_then(|address| self.probe(id, &address, configuration));
        configuration.servers().iter().map(|(id, spec)| (*id, query(*id, spec))).collect()
    }

    fn probe(&self, id: ServerId, address: &str, configuration: &Configuration) -> Attempt<Synchronized> {
        belongs(self.access.probe(address)?, id, configuration)
    }

    /// Repeats `attempt` until `goal` is reached, and says from time to time what is missing.
    fn wait<T>(
        &mut self,
        goal: &str,
        mut attempt: impl FnMut(&Self) -> Result<Attempt<T>, Failure>,
    ) -> Result<T, Failure> {
        let began = Instant::now();
        let mut reminder = FIRST_REMINDER;
        loop {
            let missing = match attempt(self)? {
                Ok(done) => return Ok(done),
                Err(missing) => missing,
            };

            let waited = began.elapsed();
            if waited >= self.timeout {
                return Err(Failure::Failed(format!(
                    "timeout after {} of waiting until {goal}: {missing}; check the servers' logs, or raise --timeout",
                    seconds(waited)
                )));
            }
            if waited >= reminder {
                reminder = waited + REMINDER;
                self.report_progress(&format!("waiting for {} until {goal}: {missing}", seconds(waited)));
            }
            pause(waited, self.timeout);
        }
    }

    /// Reports progress. A closed output does not stop a change halfway: it makes the last line fail.
    fn report_progress(&mut self, text: &str) {
        let _ = report(self.out, text);
    }
}

const DISABLED: &str = "reconfiguration is disabled; add reconfigEnabled=true to the zoo.cfg of every member, and \
    restart them with `corral-tool ensemble roll`";

fn unchanged(why: &str) -> Failure {
    Failure::Failed(format!("nothing was changed, because {why}"))
}

/// Describes a transient error of the reconfiguration to `target`, and fails on a permanent one.
fn check_retryable(error: &ClientError, target: &Configuration) -> Result<String, Failure> {
    let refused = |why: &str| Err(Failure::Failed(format!("the leader has refused the change: {why}")));
    match error.code() {
        Some(ErrorCode::ReconfigDisabled) => refused(DISABLED),
        Some(ErrorCode::NoAuth) => refused(
            "it needs write permission on /zookeeper/config; give a superuser's credentials (see \
             DigestAuthenticationProvider.superDigest) with --auth or --client-configuration",
        ),
        Some(ErrorCode::BadArguments) if target.ensemble().voters().len() == 1 => {
            refused("a single voter needs standaloneEnabled=false; set it on all members, and restart them")
        }
        Some(ErrorCode::BadArguments) => {
            refused("the new line is invalid, or has an address of another member; see the leader's log")
        }
        Some(ErrorCode::NewConfigNoQuorum) => Ok("the leader sees no quorum of the new voters".to_owned()),
        Some(ErrorCode::ReconfigInProgress) => Ok("another reconfiguration is in progress".to_owned()),
        Some(ErrorCode::BadVersion) => Ok("the configuration has just changed".to_owned()),
        _ if matches!(error, ClientError::Refused { .. }) => refused(&format!("{error}; see the leader's log")),
        _ => Ok(format!("the request got no reply, and may still be committed: {error}")),
    }
}

/// What a request makes of `committed`.
fn changed(
    committed: &Configuration,
    leaving: Option<ServerId>,
    joining: Option<&Joining>,
) -> Result<Configuration, Failure> {
    let mut servers = committed.servers().clone();
    if let Some(id) = leaving {
        servers.remove(&id);
    }
    if let Some(new) = joining {
        servers.insert(new.id, new.spec.clone());
    }

    if servers.values().all(|spec| spec.is_observer) {
        return Err(unchanged("the ensemble would have no voter left; add another member first"));
    }
    Configuration::new(servers, BTreeMap::new(), BTreeMap::new()).map_err(|error| Failure::Usage(error.to_string()))
}

/// Checks that `found` is the server `id`, and follows the ensemble that has this configuration.
fn belongs(found: Synchronized, id: ServerId, configuration: &Configuration) -> Attempt<Synchronized> {
    let own = &found.configuration;
    if !found.has_id(id) {
        Err(format!("is not at its address, where a server with myid {} answers", found.id_byte()))
    } else if own.version() != configuration.version() || !has_same_peers(own, configuration) {
        Err(format!("has another configuration, version {:x} with {}", own.version().0, describe(own)))
    } else {
        Ok(found)
    }
}

/// Compares all but the client addresses, which servers may leave out.
fn has_same_peers(one: &Configuration, other: &Configuration) -> bool {
    let mut lines = one.servers().values().zip(other.servers().values());
    one.ensemble() == other.ensemble() && lines.all(|(one, other)| one.addresses == other.addresses)
}

fn is_up(states: &MemberStates, id: ServerId) -> bool {
    states.get(&id).is_some_and(Result::is_ok)
}

fn find_leader(states: &MemberStates) -> Option<ServerId> {
    let (id, _) = states.iter().find(|(_, state)| state.as_ref().is_ok_and(|found| found.mode == "leader"))?;
    Some(*id)
}

/// Says why the synchronized voters of a configuration are no quorum. `expected` counts, although it has not joined
/// yet.
fn lack_of_quorum(configuration: &Configuration, states: &MemberStates, expected: Option<ServerId>) -> Option<String> {
    let ensemble = configuration.ensemble();
    let counts = |id| Some(id) == expected || is_up(states, id);
    if ensemble.is_quorum(counts) {
        return None;
    }

    let mut missing = Vec::new();
    for id in ensemble.voters().filter(|id| !counts(*id)) {
        if let Some(Err(what)) = states.get(&id) {
            missing.push(format!("member {id} {what}"));
        }
    }
    Some(format!("the voters {} would have no quorum: {}", listed(ensemble.voters()), missing.join(", ")))
}

/// The members by role.
fn describe(configuration: &Configuration) -> String {
    let mut roles = Vec::new();
    for (name, is_observer) in [("voter", false), ("observer", true)] {
        let ids = configuration.servers().iter().filter(|(_, spec)| spec.is_observer == is_observer);
        let ids: Vec<ServerId> = ids.map(|(id, _)| *id).collect();
        if !ids.is_empty() {
            let plural = if ids.len() == 1 { "" } else { "s" };
            roles.push(format!("{name}{plural} {}", listed(ids)));
        }
    }
    roles.join(" and ")
}

fn listed(ids: impl IntoIterator<Item = ServerId>) -> String {
    ids.into_iter().map(|id| id.to_string()).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_an_id_or_a_line_with_a_client_port() {
        let parse =
            |text: &str| text.parse::<Named>().map(|named| (named.id.0, named.spec.map(|spec| spec.to_string())));
        assert_eq!(parse("4"), Ok((4, None)));
        assert_eq!(parse("server.4=a:1:2:observer;3"), Ok((4, Some("a:1:2:observer;0.0.0.0:3".to_owned()))));
        // A shell cuts a line without quotes at the semicolon.
        for text in ["", "-1", "a:1:2;3", "4=", "4=a:1:2", "4=a:1:2;3,5=b:1:2;3"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
