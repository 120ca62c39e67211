//! The operations that a run counts separately, and their names in reports and conditions.
//!
//! **Invariant**: an operation has the name of its type only if it is the only one of that type.

use super::model::{Action, OperationSpec};
use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// The type of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ValueEnum)]
pub enum Operation {
    Set,
    Get,
    Multi,
    MultiRead,
    List,
    Create,
    Delete,
    Exists,
    Sync,
    /// The end of a session.
    Close,
    /// Any other recorded request.
    Other,
    /// The arrival of a watch event. It has no request of its own.
    Event,
    /// Closing a session and opening the next.
    Session,
    /// Acquiring and releasing a lock.
    Lock,
    Check,
    GetAcl,
    SetAcl,
    CountChildren,
    ListEphemerals,
    WhoAmI,
    AddWatch,
    CheckWatch,
    RemoveWatch,
}

impl Operation {
    pub fn name(self) -> &'static str {
        match self {
            Operation::Set => "set",
            Operation::Get => "get",
            Operation::Multi => "multi",
            Operation::MultiRead => "multi_read",
            Operation::List => "list",
            Operation::Create => "create",
            Operation::Delete => "delete",
            Operation::Exists => "exists",
            Operation::Sync => "sync",
            Operation::Close => "close",
            Operation::Other => "other",
            Operation::Event => "event",
            Operation::Session => "session",
            Operation::Lock => "lock",
            Operation::Check => "check",
            Operation::GetAcl => "get_acl",
            Operation::SetAcl => "set_acl",
            Operation::CountChildren => "count_children",
            Operation::ListEphemerals => "list_ephemerals",
            Operation::WhoAmI => "who_am_i",
            Operation::AddWatch => "add_watch",
            Operation::CheckWatch => "check_watch",
            Operation::RemoveWatch => "remove_watch",
        }
    }
}

/// The requests of one type that one entry of the mix causes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperationId {
    pub kind: Operation,
    /// The index in the mix. It is 0 for recorded requests and for events.
    pub entry: u8,
}

impl From<Operation> for OperationId {
    fn from(kind: Operation) -> OperationId {
        OperationId { kind, entry: 0 }
    }
}

#[derive(Clone, Debug)]
pub struct NamedOperation {
    pub id: OperationId,
    pub name: String,
    /// The share of the requests that its entry should have. `None` if it is a side effect, or recorded.
    pub share: Option<f64>,
}

impl From<Operation> for NamedOperation {
    fn from(kind: Operation) -> NamedOperation {
        NamedOperation { id: kind.into(), name: kind.name().to_owned(), share: None }
    }
}

impl Action {
    /// Its name in a workload file.
    pub fn name(self) -> &'static str {
        self.kind().name()
    }

    pub(super) fn kind(self) -> Operation {
        match self {
            Action::Get => Operation::Get,
            Action::Exists => Operation::Exists,
            Action::List => Operation::List,
            Action::Set => Operation::Set,
            Action::Create => Operation::Create,
            Action::Delete => Operation::Delete,
            Action::Multi => Operation::Multi,
            Action::MultiRead => Operation::MultiRead,
            Action::Session => Operation::Session,
            Action::Lock => Operation::Lock,
            Action::Sync => Operation::Sync,
            Action::Check => Operation::Check,
            Action::GetAcl => Operation::GetAcl,
            Action::SetAcl => Operation::SetAcl,
            Action::CountChildren => Operation::CountChildren,
            Action::ListEphemerals => Operation::ListEphemerals,
            Action::WhoAmI => Operation::WhoAmI,
            Action::AddWatch => Operation::AddWatch,
            Action::CheckWatch => Operation::CheckWatch,
            Action::RemoveWatch => Operation::RemoveWatch,
        }
    }
}

pub(super) fn named(mix: &[OperationSpec]) -> Vec<NamedOperation> {
    let total: f64 = mix.iter().map(|spec| spec.weight).sum();
    let count = |specs: &[OperationSpec], action| {
        let causes =
            |spec: &&OperationSpec| spec.action == action || action == Action::Delete && spec.max_nodes.is_some();
        specs.iter().filter(causes).count()
    };

    let mut all = Vec::new();
    for (entry, spec) in (0..).zip(mix) {
        let default_name = |action: Action| match count(mix, action) {
            1 => action.name().to_owned(),
            _ => format!("{}-{}", action.name(), count(&mix[..=usize::from(entry)], action)),
        };
        let name = spec.name.clone().unwrap_or_else(|| default_name(spec.action));
        let id = OperationId { kind: spec.action.kind(), entry };
        all.push(NamedOperation { id, name, share: Some(spec.weight / total) });

        if spec.max_nodes.is_some() {
            let name = spec.name.as_ref().map_or_else(|| default_name(Action::Delete), |name| format!("{name}-delete"));
            all.push(NamedOperation { id: OperationId { kind: Operation::Delete, entry }, name, share: None });
        }
    }

    if mix.iter().any(|spec| spec.watch > 0.0 || spec.watched || spec.action == Action::Lock) {
        all.push(Operation::Event.into());
    }
    all
}
