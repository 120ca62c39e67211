//! The requests that Corral refuses although ZooKeeper may accept them. An application that works with ZooKeeper can
//! fail on one, so each is counted, and logged with its client and its reason.
//!
//! **Invariant**: each reason logs from a call site of its own, so that a flood of one does not suppress the others.
//!
//! **Not here**: the decisions to refuse, and the rate limit of the log (`corral_server::cli`).

use super::identity::Identities;
use corral_proto::SessionId;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The flags of a create contradict its opcode.
    CreateFlags,
    /// The parent has no sequence number left.
    SequenceExhausted,
    /// The identities that replace `auth` would make an ACL too long.
    AclTooLong,
    /// A write of a global session that has ended would pass for one of a local session.
    ExpiredSession,
    /// Only servers send this operation.
    InternalOperation,
    /// The request cannot be decoded, or has a null path.
    Malformed,
    /// The connection has too many identities.
    TooManyIdentities,
    /// The reply would exceed its limit.
    ReplyTooLong,
    /// The client has too many unread events.
    UnreadEvents,
    /// Too many restored watches wait for the client to log in.
    WithheldWatches,
    /// The write would grow the tree beyond its capacity.
    TreeFull,
    /// The memory for watches is short, and the client has much of it.
    TooManyWatches,
    /// The client holds memory that others need.
    MemoryShortage,
    /// The tree is full, and sessions have used up their share.
    TooManySessions,
}

impl Refusal {
    /// All reasons, in the order of their declaration.
    pub const ALL: [Refusal; 14] = [
        Refusal::CreateFlags,
        Refusal::SequenceExhausted,
        Refusal::AclTooLong,
        Refusal::ExpiredSession,
        Refusal::InternalOperation,
        Refusal::Malformed,
        Refusal::TooManyIdentities,
        Refusal::ReplyTooLong,
        Refusal::UnreadEvents,
        Refusal::WithheldWatches,
        Refusal::TreeFull,
        Refusal::TooManyWatches,
        Refusal::MemoryShortage,
        Refusal::TooManySessions,
    ];

    /// The name in the metric and in the log.
    pub const fn name(self) -> &'static str {
        match self {
            Refusal::CreateFlags => "create_flags",
            Refusal::SequenceExhausted => "sequence_exhausted",
            Refusal::AclTooLong => "acl_too_long",
            Refusal::ExpiredSession => "expired_session",
            Refusal::InternalOperation => "internal_operation",
            Refusal::Malformed => "malformed",
            Refusal::TooManyIdentities => "too_many_identities",
            Refusal::ReplyTooLong => "reply_too_long",
            Refusal::UnreadEvents => "unread_events",
            Refusal::WithheldWatches => "withheld_watches",
            Refusal::TreeFull => "tree_full",
            Refusal::TooManyWatches => "too_many_watches",
            Refusal::MemoryShortage => "memory_shortage",
            Refusal::TooManySessions => "too_many_sessions",
        }
    }

    fn log(self, session: SessionId, who: &Identities) {
        macro_rules! warn {
            ($why:literal) => {
                tracing::warn!("session {session} of a client at {who} is refused ({}): {}", self.name(), $why)
            };
        }

        match self {
            Refusal::CreateFlags => warn!("the flags of its create contradict the opcode; correct the client"),
            Refusal::SequenceExhausted => warn!("the parent has no sequence number left; create the parent anew"),
            Refusal::AclTooLong => warn!("its identities make an ACL with auth entries too long; use fewer of them"),
            Refusal::ExpiredSession => warn!("it wrote after its session had ended; it must open a new session"),
            Refusal::InternalOperation => warn!("only servers send deleteContainer or createSession; use delete"),
            Refusal::Malformed => warn!("its request cannot be decoded, or has a null path; correct the client"),
            Refusal::TooManyIdentities => warn!("its connection has too many identities; use several connections"),
            Refusal::ReplyTooLong => warn!(
                "the reply exceeds its limit; read fewer nodes at once, or list them with `corral-tool snapshot dump`"
            ),
            Refusal::UnreadEvents => warn!("it does not read its watch events, so its connection is closed"),
            Refusal::WithheldWatches => {
                warn!("too many watches wait for its login, so some miss their events; log in first")
            }
            // The sequencer logs it, because it knows the path.
            Refusal::TreeFull => {}
            Refusal::TooManyWatches => {
                warn!("its watches take too much memory; remove some, or raise the memory limit")
            }
            Refusal::MemoryShortage => {
                warn!(
                    "it holds memory that others need, so its connection is closed; check it, or raise the memory limit"
                )
            }
            Refusal::TooManySessions => {
                warn!("there is no memory for another session; close sessions, delete nodes, or raise the memory limit")
            }
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Refusals([u64; Refusal::ALL.len()]);

impl Refusals {
    /// Counts and logs a refusal.
    #[cold]
    pub fn record(&mut self, refusal: Refusal, session: SessionId, who: &Identities) {
        self.0[refusal as usize] += 1;
        refusal.log(session, who);
    }

    pub fn count(&self, refusal: Refusal) -> u64 {
        self.0[refusal as usize]
    }

    #[must_use]
    pub fn plus(&self, other: &Refusals) -> Refusals {
        Refusals(std::array::from_fn(|reason| self.0[reason] + other.0[reason]))
    }
}
