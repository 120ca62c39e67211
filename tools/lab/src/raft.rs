//! Raft: a leader orders all writes in its log, and the others copy it.
//!
//! 1. A member that hears no leader starts a new *term* and requests votes. Each member has one vote in a term, and
//!    gives it only to a candidate whose log is at least as new as its own. A majority makes a leader.
//! 2. The leader appends each request to its log and sends it to the others. They accept it only if their logs agree
//!    up to there, and they replace what conflicts with the leader's log.
//! 3. An entry **of the leader's own term** is committed when a majority has it, and all entries before it are too. To
//!    count copies of an older entry is wrong: a later leader may still replace it (figure 8 of the paper).
//!
//! Sections: Ongaro, Ousterhout, *In Search of an Understandable Consensus Algorithm* (extended version), 2014.
//!
//! **Not here**: snapshots (section 7), changing the members (section 6).

use crate::member::{Answer, Id, MemberConfig, Outbox, Protocol, Write};
use crate::mutation::{self, Mutation};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// An entry of the replicated log: the term of the leader that appended it, and the write. A new leader begins its
/// term with an entry without a write.
pub type Entry = (u32, Option<Write>);

/// Identifies an entry. Of two logs, the one whose last entry has the greater id is more up to date.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EntryId {
    term: u32,
    index: u64,
}

/// A message of Raft. The first field is always the sender's term.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Message {
    /// A candidate requests a vote, with the id of its last entry.
    RequestVote(u32, EntryId),
    Vote(u32, bool),
    /// The leader sends an entry.
    Append {
        term: u32,
        /// The entry before it.
        after: EntryId,
        /// The entry. None in a heartbeat.
        entry: Option<Entry>,
        /// Everything up to this index is committed.
        commit: u64,
    },
    /// The follower has the leader's log up to this index, or (`false`) misses something at it.
    Appended(u32, bool, u64),
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Message::RequestVote(term, last) => {
                write!(f, "REQUEST VOTE term {term}, last entry {} of term {}", last.index, last.term)
            }
            Message::Vote(term, granted) => write!(f, "VOTE {} term {term}", if *granted { "yes" } else { "no" }),
            Message::Append { term, entry: None, commit, .. } => write!(f, "LEADS term {term}, committed {commit}"),
            Message::Append { term, after, entry: Some(entry), commit } => {
                write!(f, "APPEND term {term}, entry {}: {}, committed {commit}", after.index + 1, DisplayEntry(*entry))
            }
            Message::Appended(_, true, index) => write!(f, "OK up to {index}"),
            Message::Appended(term, false, 0) => write!(f, "REFUSED, term {term} has begun"),
            Message::Appended(_, false, index) => write!(f, "REFUSED, entry {index} differs or is missing"),
        }
    }
}

struct DisplayEntry(Entry);

impl fmt::Display for DisplayEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            (term, Some(write)) => write!(f, "{write} of term {term}"),
            (term, None) => write!(f, "start of term {term}"),
        }
    }
}

/// A record on the disk (figure 2, persistent state).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// The current term, and who got this member's vote in it.
    Term(u32, Option<Id>),
    /// An entry of the log. It replaces what was at this index and after it.
    Entry(u64, Entry),
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Record::Term(term, None) => write!(f, "term {term}"),
            Record::Term(term, Some(id)) => write!(f, "term {term}, vote for {id}"),
            Record::Entry(index, entry) => write!(f, "entry {index}: {}", DisplayEntry(*entry)),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Role {
    Follower(Option<Id>),
    Candidate(BTreeSet<Id>),
    /// The next entry to send to each member, and the last one that each is known to have.
    Leader {
        next: BTreeMap<Id, u64>,
        matched: BTreeMap<Id, u64>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Raft {
    config: MemberConfig,
    term: u32,
    voted_for: Option<Id>,
    log: Vec<Entry>,
    role: Role,
    committed: u64,
    /// Requests of this member's clients, at the index where they were appended.
    clients: BTreeMap<u64, Write>,
    /// Ticks since the last sign of a leader, or since the leader's last heartbeat.
    ticks: u32,
}

type Out = Outbox<Message, Record>;

impl Protocol for Raft {
    type Message = Message;
    type Record = Record;

    fn start(config: MemberConfig, log: &[Record], _: &mut Out) -> Raft {
        let mut raft = Raft {
            config,
            term: 0,
            voted_for: None,
            log: Vec::new(),
            role: Role::Follower(None),
            committed: 0,
            clients: BTreeMap::new(),
            ticks: 0,
        };

        for record in log {
            match record {
                Record::Term(term, vote) => {
                    raft.term = *term;
                    raft.voted_for = *vote;
                }
                Record::Entry(index, entry) => raft.put(*index, *entry),
            }
        }
        raft
    }

    /// Section 5.3. Section 8: a member that does not lead names the leader.
    fn request(&mut self, write: Write, out: &mut Out) {
        match self.role {
            Role::Leader { .. } => {
                self.clients.insert(self.last() + 1, write);
                self.append(Some(write), out);
            }
            Role::Follower(leader) => out.reply(write, Answer::NotLeader(leader)),
            Role::Candidate(_) => out.reply(write, Answer::NotLeader(None)),
        }
    }

    fn message(&mut self, from: Id, message: Message, out: &mut Out) {
        let (Message::RequestVote(term, _)
        | Message::Vote(term, _)
        | Message::Append { term, .. }
        | Message::Appended(term, ..)) = message;

        // Section 5.1: the later term wins, whatever this member was.
        if term > self.term {
            self.term = term;
            self.voted_for = None;
            self.role = Role::Follower(None);
            out.append(Record::Term(term, None));
        }

        match message {
            Message::RequestVote(_, last) => self.vote(from, term, last, out),
            Message::Vote(_, granted) => {
                if let Role::Candidate(votes) = &mut self.role
                    && granted
                    && term == self.term
                {
                    votes.insert(from);
                    if self.config.is_majority(votes.len()) {
                        self.lead(out);
                    }
                }
            }
            Message::Append { after, entry, commit, .. } => self.on_append(from, term, after, entry, commit, out),
            Message::Appended(_, success, index) => self.on_appended(from, term, success, index, out),
        }
    }

    fn tick(&mut self, out: &mut Out) {
        self.ticks += 1;
        if self.leads() {
            if self.ticks >= self.config.heartbeat() {
                self.ticks = 0;
                self.replicate(out);
            }
        } else if self.ticks > self.timeout() {
            self.campaign(out);
        }
    }

    fn leads(&self) -> bool {
        matches!(self.role, Role::Leader { .. })
    }
}

impl Raft {
    /// Returns true if the log has this write, committed or not.
    pub fn has(&self, write: Write) -> bool {
        self.log.iter().any(|(_, logged)| *logged == Some(write))
    }

    /// Returns true if `message` has an entry that has overtaken the one before it.
    #[cfg(test)]
    pub(crate) fn is_early(&self, message: &Message) -> bool {
        let Message::Append { term, after, entry: Some(_), .. } = message else { return false };
        *term >= self.term && after.index > self.last()
    }

    fn last(&self) -> u64 {
        self.log.len() as u64
    }

    fn term_at(&self, index: u64) -> u32 {
        if index == 0 {
            return 0;
        }
        let (term, _) = self.log[index as usize - 1];
        term
    }

    fn id_at(&self, index: u64) -> EntryId {
        EntryId { term: self.term_at(index), index }
    }

    fn put(&mut self, index: u64, entry: Entry) {
        self.log.truncate(index as usize - 1);
        self.log.push(entry);
    }

    /// Section 5.2: time-outs differ, so that members seldom stand at the same time. The paper's are random.
    fn timeout(&self) -> u32 {
        let MemberConfig { me, life, timeout_ticks, .. } = self.config;
        let spread = u32::from(me.0).wrapping_mul(4).wrapping_add(self.term.wrapping_mul(7)).wrapping_add(life);
        timeout_ticks + spread % timeout_ticks
    }

    /// Section 5.2: stands for election in a new term.
    fn campaign(&mut self, out: &mut Out) {
        self.term += 1;
        self.voted_for = Some(self.config.me);
        self.role = Role::Candidate(BTreeSet::new());
        self.ticks = 0;

        out.append(Record::Term(self.term, self.voted_for));
        let last = self.id_at(self.last());
        out.broadcast_durably(self.config.all(), Message::RequestVote(self.term, last));
    }

    /// Section 5.4.1: a candidate whose log is older would lack committed entries.
    fn vote(&mut self, candidate: Id, term: u32, last: EntryId, out: &mut Out) {
        let is_free = self.voted_for.is_none_or(|id| id == candidate);
        let is_up_to_date = last >= self.id_at(self.last()) || mutation::is_on(Mutation::ShorterLogsWin);
        let granted = term == self.term && is_free && is_up_to_date;

        if granted {
            self.ticks = 0;
            if self.voted_for.is_none() {
                self.voted_for = Some(candidate);
                out.append(Record::Term(self.term, self.voted_for));
            }
        }
        out.send_durably(candidate, Message::Vote(self.term, granted));
    }

    /// Section 8: the entry without a write lets a new leader find out what is committed.
    fn lead(&mut self, out: &mut Out) {
        let next = self.config.others().map(|id| (id, self.last() + 1)).collect();
        self.role = Role::Leader { next, matched: self.config.all().map(|id| (id, 0)).collect() };
        self.append(None, out);
    }

    /// The leader's own copy counts when it is durable, like all others.
    fn append(&mut self, write: Option<Write>, out: &mut Out) {
        let entry = (self.term, write);
        self.log.push(entry);
        out.append(Record::Entry(self.last(), entry));
        out.send_durably(self.config.me, Message::Appended(self.term, true, self.last()));
        self.replicate(out);
    }

    fn replicate(&mut self, out: &mut Out) {
        for follower in self.config.others() {
            self.send(follower, out);
        }
    }

    /// Sends a follower all entries that it lacks, or a heartbeat if it has all. It does not wait for answers. (The
    /// paper's leader may put several entries into one message. One in each is easier to follow.)
    fn send(&mut self, to: Id, out: &mut Out) {
        let last = self.last();
        let Role::Leader { next, .. } = &mut self.role else { return };
        let first = next.insert(to, last + 1).expect("a leader knows all members");

        for index in first..=last.max(first) {
            let after = self.id_at(index - 1);
            let entry = self.log.get(index as usize - 1).copied();
            out.send(to, Message::Append { term: self.term, after, entry, commit: self.committed });
        }
    }

    /// Section 5.3, the follower.
    fn on_append(&mut self, from: Id, term: u32, after: EntryId, entry: Option<Entry>, commit: u64, out: &mut Out) {
        if term < self.term {
            out.send_durably(from, Message::Appended(self.term, false, 0));
            return;
        }

        self.role = Role::Follower(Some(from));
        self.ticks = 0;
        if after.index > self.last() || self.term_at(after.index) != after.term {
            out.send_durably(from, Message::Appended(term, false, after.index.min(self.last() + 1)));
            return;
        }

        let matched = after.index + u64::from(entry.is_some());
        // Only an entry that conflicts is replaced, with all after it: a message may be older than the log.
        if let Some(entry @ (entry_term, _)) = entry
            && (matched > self.last() || self.term_at(matched) != entry_term)
        {
            self.put(matched, entry);
            out.append(Record::Entry(matched, entry));
        }

        out.send_durably(from, Message::Appended(term, true, matched));
        self.commit(commit.min(matched), out);
    }

    /// Sections 5.3 and 5.4.2, the leader.
    fn on_appended(&mut self, from: Id, term: u32, success: bool, index: u64, out: &mut Out) {
        let Role::Leader { next, matched } = &mut self.role else { return };
        if term != self.term {
            return;
        }
        if !success {
            // The next heartbeat sends the rest. An answer to each refusal would multiply the messages.
            next.entry(from).and_modify(|next| *next = index.clamp(1, *next));
            return;
        }

        let known = matched.entry(from).or_default();
        *known = index.max(*known);

        let mut all: Vec<u64> = matched.values().copied().collect();
        all.sort_unstable();
        // More than half of the members have this entry.
        let on_majority = all[(all.len() - 1) / 2];
        if on_majority > self.committed
            && (self.term_at(on_majority) == self.term || mutation::is_on(Mutation::EarlierTermsAreCounted))
        {
            self.commit(on_majority, out);
            self.replicate(out);
        }
    }

    fn commit(&mut self, upto: u64, out: &mut Out) {
        while self.committed < upto {
            let (_, write) = self.log[self.committed as usize];
            self.committed += 1;
            out.commit(self.committed, write);
            if let Some(requested) = self.clients.remove(&self.committed) {
                // Another leader may have replaced the entry.
                let is_own = write == Some(requested);
                out.reply(requested, if is_own { Answer::Committed } else { Answer::Aborted });
            }
        }
    }
}
