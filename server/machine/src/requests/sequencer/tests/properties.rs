//! Property test: results depend neither on the number of outstanding txns, nor on when a write was prepared.

use super::*;
use corral_proto::keeper::{CHECK_NOT_EXISTS, CREATE_IF_NOT_EXISTS, REMOVE_RECURSIVE};

/// A random request. Its path is chosen among all paths that were ever created, so most requests find a node.
#[derive(Clone, Debug)]
enum Operation {
    Create {
        parent: usize,
        name: usize,
        flags: i32,
        second: bool,
        locked: bool,
    },
    Delete {
        at: usize,
        version: i32,
    },
    Set {
        at: usize,
        version: i32,
    },
    SetAcl {
        at: usize,
        version: i32,
        locked: bool,
    },
    Check {
        at: usize,
        version: i32,
    },
    /// An extension of ClickHouse Keeper inside a multi: its operation number, and a request with the same body.
    Extended(i32, Box<Operation>),
    Multi(Vec<Operation>),
    Close,
}

fn simple() -> impl Strategy<Value = Operation> {
    let version = || prop_oneof![4 => Just(-1), 3 => 0..3i32];
    let rarely = || prop::bool::weighted(0.05);
    prop_oneof![
        6 => (any::<usize>(), 0..5usize, 0..4i32, any::<bool>(), rarely()).prop_map(
            |(parent, name, flags, second, locked)| Operation::Create { parent, name, flags, second, locked }
        ),
        4 => (any::<usize>(), version()).prop_map(|(at, version)| Operation::Delete { at, version }),
        2 => (any::<usize>(), version()).prop_map(|(at, version)| Operation::Set { at, version }),
    ]
}

fn operation() -> impl Strategy<Value = Operation> {
    let version = || prop_oneof![4 => Just(-1), 3 => 0..3i32];
    let locked = prop::bool::weighted(0.2);
    let checked = (any::<usize>(), version()).prop_map(|(at, version)| Operation::Check { at, version });
    let extended = (simple(), 0..20i32).prop_map(|(operation, limit)| match operation {
        Operation::Delete { at, .. } => {
            Operation::Extended(REMOVE_RECURSIVE, Box::new(Operation::Delete { at, version: limit }))
        }
        Operation::Set { at, version } => {
            Operation::Extended(CHECK_NOT_EXISTS, Box::new(Operation::Check { at, version }))
        }
        create => Operation::Extended(CREATE_IF_NOT_EXISTS, Box::new(create)),
    });
    let parts = prop::collection::vec(prop_oneof![8 => simple(), 1 => checked, 6 => extended], 0..5);
    prop_oneof![
        12 => simple(),
        1 => (any::<usize>(), version(), locked)
            .prop_map(|(at, version, locked)| Operation::SetAcl { at, version, locked }),
        4 => parts.prop_map(Operation::Multi),
        1 => Just(Operation::Close),
    ]
}

impl Operation {
    fn op(&self) -> OpCode {
        match self {
            Operation::Create { second: false, .. } => OpCode::Create,
            Operation::Create { second: true, .. } => OpCode::Create2,
            Operation::Delete { .. } => OpCode::Delete,
            Operation::Set { .. } => OpCode::SetData,
            Operation::SetAcl { .. } => OpCode::SetAcl,
            Operation::Check { .. } => OpCode::Check,
            Operation::Multi(_) | Operation::Extended(..) => OpCode::Multi,
            Operation::Close => OpCode::CloseSession,
        }
    }

    fn body(&self, known: &[String]) -> Vec<u8> {
        let list = |locked: &bool| if *locked { AclList::READ_ONLY } else { AclList::OPEN };
        let path = |at: &usize| known[*at % known.len()].as_str();
        match self {
            Operation::Create { parent, name, flags, locked, .. } => {
                let parent = path(parent);
                let base = if parent == "/" { "" } else { parent };
                let path = format!("{base}/{}", ["a", "b", "c", "n-", "n-"][*name]);
                creation(&path, list(locked), *flags).to_vec()
            }
            Operation::Delete { at, version } => delete(path(at), *version).to_vec(),
            Operation::Set { at, version } => set(path(at), *version).to_vec(),
            Operation::SetAcl { at, version, locked } => set_acl(path(at), list(locked), *version).to_vec(),
            Operation::Check { at, version } => PathVersion { path: path(at), version: *version }.to_vec(),
            Operation::Extended(_, operation) => operation.body(known),
            Operation::Multi(parts) => {
                let mut body = Vec::new();
                for part in parts {
                    let op = if let Operation::Extended(op, _) = part { *op } else { part.op().code() };
                    body.extend(op.to_be_bytes());
                    body.extend([0, 0xff, 0xff, 0xff, 0xff]);
                    body.extend(part.body(known));
                }
                body.extend([0xff, 0xff, 0xff, 0xff, 1, 0xff, 0xff, 0xff, 0xff]);
                body
            }
            Operation::Close => Vec::new(),
        }
    }
}

/// Adds the paths that a txn creates to `known`.
fn created(txn: &Txn<'_>, known: &mut Vec<String>) {
    match txn {
        Txn::Create(create) | Txn::Create2(create) => known.push(create.path.to_owned()),
        Txn::Multi(parts) => {
            for part in parts.iter() {
                created(&part, known);
            }
        }
        _ => {}
    }
}

proptest! {
    #![proptest_config(Config {
        cases: 500, rng_seed: RngSeed::Fixed(0x5e9), failure_persistence: None, ..Config::default()
    })]

    /// The sequencer may be many txns ahead of the tree or only one. The txns and replies must be the same.
    /// This allows the server to sequence a batch while the previous batch is still being written.
    #[test]
    fn results_do_not_depend_on_the_number_of_outstanding_txns(
        operations in prop::collection::vec((0..3i64, operation()), 1..80),
        lags in prop::collection::vec(prop_oneof![3 => Just(0usize), 2 => 1..3usize, 1 => Just(9usize)], 1..80),
        batch in 1..20usize,
    ) {
        let mut at_once = Rig::new();
        let mut known = vec!["/".to_owned()];
        let mut lives = [0, 16, 32];
        let mut stream = Vec::new();
        let mut entries = Vec::new();
        let mut answers = Vec::new();
        for (who, operation) in &operations {
            let who = *who as usize;
            let session = SessionId(0x100 + lives[who]);
            if matches!(operation, Operation::Close) {
                lives[who] += 1;
            }
            let body = operation.body(&known);
            let entry = at_once.entry(session, operation.op(), &body);
            created(&TxnEntry::decode(&entry).unwrap().txn, &mut known);
            answers.push(at_once.apply_one().unwrap());
            entries.push(entry);
            stream.push((session, operation.op(), body));
        }
        let mut late = Rig::new();
        let mut late_entries = Vec::new();
        let mut late_answers = Vec::new();
        let mut lags = lags.iter().cycle();
        for requests in stream.chunks(batch) {
            // Another core prepares them ahead, so many of its hints are stale when they are used.
            let mut mailbox = PreparedWrites::default();
            let mut own = PreparedWrites::default();
            let mut shapes = Vec::new();
            for (_, op, body) in requests {
                let mut decoded = PreparedWrites::default();
                let shape = decoded.decode(*op, body, 800).shape;
                shapes.push(shape.and_then(|shape| own.push(decoded.sole_request(shape, body), 400)));
                own.find_nodes(&late.tree);
                mailbox.append(&mut own);
            }

            for ((session, op, body), shape) in requests.iter().zip(shapes) {
                late_entries.push(match shape {
                    Some(shape) => late.sequence(*session, mailbox.take(shape, body)),
                    None => late.entry(*session, *op, body),
                });
                late_answers.extend((0..*lags.next().unwrap()).map_while(|_| late.apply_one()));
            }
        }
        late_answers.extend(std::iter::from_fn(|| late.apply_one()));
        for (index, (late, at_once)) in late_entries.iter().zip(&entries).enumerate() {
            let line = |bytes| line(&TxnEntry::decode(bytes).unwrap().txn);
            prop_assert_eq!(line(late), line(at_once), "request {}", index);
        }
        prop_assert_eq!(late_entries, entries);
        prop_assert_eq!(late_answers, answers);
        prop_assert_eq!(contents(&late.tree), contents(&at_once.tree));
        prop_assert_eq!(late.tree.ephemeral_count(), at_once.tree.ephemeral_count());
    }
}
