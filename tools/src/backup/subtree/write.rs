//! Carries out the steps that restore a subtree, in pipelined batches.
//!
//! **Invariants**: each step says what it [expects](Expected) of its node. That is checked one round trip before the
//! write, which is conditional on the version that the check has seen. A run that cannot remove one of its markers
//! fails. The counters are read back before the temporary ACLs are removed.

use super::PROGRESS_NODES;
use super::comparison::find_reused;
use super::counters::{Counter, next_number, sequence_number};
use super::multi::{Multi, failed_op, increment_bytes};
use super::plan::{Plan, advance};
use super::step::{Action, Expected, Markers, Step, THIS_CLIENT};
use crate::notation::Tally;
use corral_engine::Tree;
use corral_engine::tree::NodeId;
use corral_net::client::{BlockingClient, error_name};
use corral_proto::acl::{encode_acls, perms};
use corral_proto::multi::MultiOp;
use corral_proto::request::{CreateMode, CreateRequest, Lifetime, PathWatch, SetAclRequest, SetDataRequest};
use corral_proto::response::Response;
use corral_proto::{Acl, AclList, Decoder, ErrorCode, OpCode, Request, SessionId, Stat};
use corral_table::printable;
use std::collections::{BTreeMap, BTreeSet};

/// Progress is reported after each so many increments.
const PROGRESS_INCREMENTS: u64 = 250_000;
const BATCH_STEPS: usize = 500;
const BATCH_BYTES: usize = 1 << 20;
/// The replies to these increments fit into a socket's buffer, because none is read before all are sent.
const BATCH_INCREMENT_BYTES: usize = 128 << 10;

pub(super) struct Written {
    pub(super) restored: usize,
    /// Another client has written them since the plan was made.
    pub(super) overtaken: usize,
    /// Clients have created them with old sequence numbers, before a counter had reached its target.
    pub(super) reused: Tally,
}

/// The ACLs are set last, because they may forbid the creation of children.
pub(super) fn apply(
    client: &mut BlockingClient,
    tree: &Tree,
    plan: &Plan,
    progress: &mut dyn FnMut(&str),
) -> Result<Written, String> {
    let (acls, others): (Vec<Step>, Vec<Step>) = plan.steps.iter().partition(|step| step.action == Action::SetAcl);
    let mut writer = Writer { client, tree, markers: plan.markers, overtaken: BTreeSet::new(), progress };
    writer.run("nodes", &others)?;
    let mut reused = writer.verify_counters(plan)?;
    writer.run("ACLs", &acls)?;

    let taken = others.iter().filter(|step| step.expected == Expected::Missing && writer.overtaken.contains(&step.id));
    for path in taken.map(|step| tree.path(step.id)).filter(|path| sequence_number(path).is_some()) {
        reused.add(&path);
    }

    let changed =
        BTreeSet::from_iter(plan.steps.iter().filter(|step| step.action != Action::Advance).map(|step| step.id));
    let overtaken = writer.overtaken.len();
    Ok(Written { restored: changed.len() - overtaken, overtaken, reused })
}

struct Writer<'a> {
    client: &'a mut BlockingClient,
    tree: &'a Tree,
    markers: Markers,
    overtaken: BTreeSet<NodeId>,
    progress: &'a mut dyn FnMut(&str),
}

/// The number of writes and of increments in these steps.
fn measure(steps: &[Step]) -> (usize, u64) {
    let writes = steps.iter().filter(|step| step.action != Action::Advance).count();
    (writes, steps.iter().map(|step| u64::from(step.increments)).sum())
}

impl Writer<'_> {
    fn run(&mut self, what: &str, mut steps: &[Step]) -> Result<(), String> {
        let (all, all_increments) = measure(steps);
        let mut done = 0;
        let mut incremented = 0;

        while !steps.is_empty() {
            let (batch, rest) = steps.split_at(self.batch_len(steps));
            self.write_batch(batch).map_err(|why| format!("the restore is incomplete: {why}"))?;

            let (writes, increments) = measure(batch);
            if (done + writes) / PROGRESS_NODES > done / PROGRESS_NODES {
                (self.progress)(&format!("wrote {} of {all} {what}", done + writes));
            }
            if (incremented + increments) / PROGRESS_INCREMENTS > incremented / PROGRESS_INCREMENTS {
                (self.progress)(&format!("advanced the counters by {} of {all_increments}", incremented + increments));
            }
            done += writes;
            incremented += increments;
            steps = rest;
        }
        Ok(())
    }

    /// How many of these steps one round trip takes. That is at least one.
    fn batch_len(&self, steps: &[Step]) -> usize {
        let mut data_bytes = 0;
        let mut increments_bytes = 0;
        for (index, step) in steps.iter().enumerate() {
            if step.increments > 0 {
                increments_bytes += step.increments as usize * increment_bytes(&self.tree.path(step.id));
            }
            if index == BATCH_STEPS || data_bytes >= BATCH_BYTES || increments_bytes > BATCH_INCREMENT_BYTES {
                return index.max(1);
            }
            data_bytes += self.tree.data_len(step.id);
        }
        steps.len()
    }

    /// Completes the counters that are still behind, because a client has created the directory or one of its children
    /// first. Returns the children to which old numbers were given meanwhile.
    fn verify_counters(&mut self, plan: &Plan) -> Result<Tally, String> {
        let advanced =
            plan.counters.iter().filter(|(_, counter)| counter.gap() > 0 && counter.stays_behind().is_none());
        let mut steps = Vec::new();
        let mut reused = Tally::default();

        for batch in Vec::from_iter(advanced).chunks(BATCH_STEPS) {
            let paths = Vec::from_iter(batch.iter().map(|(id, _)| self.tree.path(*id)));
            for (((id, planned), path), stat) in batch.iter().zip(&paths).zip(self.stats(&paths)?) {
                let Some(stat) = stat else { continue };
                let found = Counter { current: next_number(&stat), ..*planned };
                if found.gap() <= planned.gap() {
                    steps.extend(advance(*id, path, found.gap()));
                } else if !planned.is_optional {
                    return Err(format!("{} was deleted and created again during the restore", printable(path)));
                }

                let has_other_writer = found.current != planned.current + planned.increments() + planned.restored;
                if !planned.is_optional && (has_other_writer || self.overtaken.contains(id)) {
                    find_reused(self.client, self.tree, path, planned.current..planned.target, &mut reused)
                        .map_err(|error| error.to_string())?;
                }
            }
        }

        self.run("counters", &steps)?;
        Ok(reused)
    }

    /// The metadata of each node. It is `None` if the node is missing or not readable.
    fn stats(&mut self, paths: &[String]) -> Result<Vec<Option<Stat>>, String> {
        let requests = Vec::from_iter(paths.iter().map(|path| Request::Exists(PathWatch { path, watch: false })));
        let mut stats = Vec::new();
        let asked = self.client.pipeline(&requests, |index, header, body| {
            let response = Response::decode(OpCode::Exists, &mut Decoder::new(body));
            stats.push(match (ErrorCode::from_code(header.error), response) {
                (Some(ErrorCode::NoNode | ErrorCode::NoAuth), _) => Ok(None),
                (_, Ok(Response::Stat(stat))) => Ok(Some(stat)),
                _ => Err(format!("{} cannot be checked: {}", printable(&paths[index]), error_name(header.error))),
            });
        });

        asked.map_err(|error| error.to_string())?;
        stats.into_iter().collect()
    }

    /// A node is created, or gets its marker, in the first round.
    fn write_batch(&mut self, steps: &[Step]) -> Result<(), String> {
        let is_marked =
            |step: &&Step| matches!(step.expected, Expected::Empty | Expected::Locked | Expected::Unfinished);
        let (marked, others): (Vec<Step>, Vec<Step>) = steps.iter().partition(is_marked);
        for mut round in [others, marked] {
            let stats = self.check(&round)?;
            round.retain(|step| match step.expected {
                Expected::Any => true,
                Expected::Unfinished => stats.contains_key(&step.id),
                _ => !self.overtaken.contains(&step.id),
            });
            self.send(&round, &stats)?;
        }
        Ok(())
    }

    /// Returns the metadata of the existing nodes that are as expected. The others count as overtaken.
    fn check(&mut self, steps: &[Step]) -> Result<BTreeMap<NodeId, Stat>, String> {
        let steps =
            Vec::from_iter(steps.iter().filter(|step| !matches!(step.expected, Expected::Any | Expected::Missing)));
        let paths = Vec::from_iter(steps.iter().map(|step| self.tree.path(step.id)));
        let requests = Vec::from_iter(paths.iter().map(|path| Request::GetAcl(path)));

        let mut stats = BTreeMap::new();
        let mut failure = None;
        let asked = self.client.pipeline(&requests, |index, header, body| {
            let Step { id, expected, .. } = *steps[index];
            match expected.check(header.error, body) {
                Ok(Some(stat)) => _ = stats.insert(id, stat),
                Ok(None) => _ = self.overtaken.insert(id),
                Err(why) => _ = failure.get_or_insert(format!("{} cannot be checked: {why}", printable(&paths[index]))),
            }
        });

        asked.map_err(|error| error.to_string())?;
        failure.map_or(Ok(stats), Err)
    }

    fn send(&mut self, steps: &[Step], stats: &BTreeMap<NodeId, Stat>) -> Result<(), String> {
        let tree = self.tree;
        let parts = Vec::from_iter(steps.iter().map(|step| Parts::new(tree, *step, self.markers)));
        let requests = steps.iter().zip(&parts).map(|(step, parts)| parts.request(tree, *step, stats.get(&step.id)));

        let mut failure = None;
        let mut answered = 0;
        let sent = self.client.pipeline(&Vec::from_iter(requests), |index, header, body| {
            answered = index + 1;
            match outcome(steps[index], header.error, body) {
                Ok(Outcome::Done) => {}
                Ok(Outcome::Overtaken) => _ = self.overtaken.insert(steps[index].id),
                Err(why) => _ = failure.get_or_insert_with(|| format!("{} {why}", printable(&parts[index].path))),
            }
        });
        if let Err(error) = sent {
            let path = parts.get(answered).map_or(String::new(), |parts| printable(&parts.path));
            return Err(format!("{error}, at {path}; if that recurs, a node may exceed the server's jute.maxbuffer"));
        }
        failure.map_or(Ok(()), Err)
    }
}

enum Outcome {
    Done,
    /// A client has written the node first.
    Overtaken,
}

/// Takes the reply to a step. An error is the rest of a sentence that begins with the node's path.
fn outcome(step: Step, error: i32, body: &[u8]) -> Result<Outcome, String> {
    let (index, code) = if step.increments == 0 {
        (0, error)
    } else {
        let failed = failed_op(error, body).map_err(|why| format!("cannot be written: {why}"))?;
        failed.map_or((0, 0), |(index, error)| (index, error.code()))
    };

    let remedy = match (ErrorCode::from_code(code), step.expected) {
        _ if code == 0 => return Ok(Outcome::Done),
        (Some(ErrorCode::NodeExists), Expected::Missing) if index == 0 => return Ok(Outcome::Overtaken),
        (Some(ErrorCode::BadVersion), Expected::Unchanged { .. } | Expected::Empty) => return Ok(Outcome::Overtaken),
        // A server may delete an empty container at any time. If the node is needed, its children fail.
        (Some(ErrorCode::NoNode), Expected::Any) => return Ok(Outcome::Done),
        (Some(ErrorCode::NoAuth), _) => "; pass --auth of the superuser, or of a user with that permission",
        (Some(ErrorCode::Unimplemented), _) => "; a TTL node needs extendedTypesEnabled=true",
        (Some(ErrorCode::QuotaExceeded), _) => "; raise the quota",
        _ => "",
    };
    Err(format!("was refused with {}{remedy}", error_name(code)))
}

/// What the request of a step borrows.
struct Parts {
    path: String,
    temporary_acl: Option<Vec<u8>>,
    /// The whole request, if the step has increments.
    multi: Option<Multi>,
}

impl Parts {
    fn new(tree: &Tree, step: Step, markers: Markers) -> Parts {
        let entries = match step.action {
            Action::CreateUnfinished => {
                Some(Vec::from_iter(tree.acl(step.id).iter().chain([THIS_CLIENT, markers.unfinished])))
            }
            Action::CreateClosed => {
                let own = tree.acl(step.id).iter().map(|entry| Acl { perms: entry.perms & !perms::CREATE, ..entry });
                Some(Vec::from_iter(own.chain([THIS_CLIENT, markers.unfinished])))
            }
            Action::CreateLocked | Action::Lock => Some(vec![THIS_CLIENT, markers.locked]),
            _ => None,
        };
        let temporary_acl = entries.map(|entries| encode_acls(entries.into_iter()));
        let mut parts = Parts { path: tree.path(step.id), temporary_acl, multi: None };

        if step.increments > 0 {
            let mut multi = Multi::default();
            if step.action != Action::Advance {
                multi = multi.with(parts.creation(tree, step));
            }
            parts.multi = Some(multi.increment(&parts.path, step.increments));
        }
        parts
    }

    fn acl<'a>(&'a self, tree: &'a Tree, id: NodeId) -> AclList<'a> {
        let temporary = self.temporary_acl.as_deref();
        temporary.map_or(tree.acl(id), |acl| AclList::from_encoded(acl).expect("it was just encoded"))
    }

    fn creation<'a>(&'a self, tree: &'a Tree, Step { id, action, .. }: Step) -> MultiOp<'a> {
        let data = if matches!(action, Action::CreateLocked | Action::CreateEmpty) { None } else { tree.data(id) };
        let create = |lifetime| {
            let flags = CreateMode { lifetime, sequential: false }.flags();
            CreateRequest { path: &self.path, data, acl: self.acl(tree, id), flags }
        };

        match tree.persisted(id).owner {
            SessionId::CONTAINER => MultiOp::CreateContainer(create(Lifetime::Container)),
            owner if let Some(ttl_ms) = owner.ttl_ms() => MultiOp::CreateTtl(create(Lifetime::Ttl), ttl_ms),
            _ => MultiOp::Create(create(Lifetime::Persistent)),
        }
    }

    /// `stat` is that of the node if it exists.
    fn request<'a>(&'a self, tree: &'a Tree, step: Step, stat: Option<&Stat>) -> Request<'a> {
        if let Some(multi) = &self.multi {
            return multi.request();
        }

        let path = &*self.path;
        let checked = || stat.expect("an existing node was checked");
        match step.action {
            Action::SetData => {
                Request::SetData(SetDataRequest { path, data: tree.data(step.id), version: checked().version })
            }
            Action::Lock | Action::SetAcl => {
                Request::SetAcl(SetAclRequest { path, acl: self.acl(tree, step.id), version: checked().aversion })
            }
            _ => match self.creation(tree, step) {
                MultiOp::Create(node) => Request::Create(node),
                MultiOp::CreateContainer(node) => Request::CreateContainer(node),
                MultiOp::CreateTtl(node, ttl_ms) => Request::CreateTtl(node, ttl_ms),
                _ => unreachable!("it is a creation"),
            },
        }
    }
}
