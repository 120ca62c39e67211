//! The sessions of the ensemble: timeouts, expiry, and the connection that owns each session.
//!
//! Expiry times are rounded up to a multiple of the tick, and all sessions with the same expiry time are in one
//! bucket. A touch moves a session to a later bucket; only a client that resumes its session with a shorter timeout
//! moves it to an earlier one. So a session expires up to one tick late and never early (Apache's `ExpiryQueue`).
//!
//! **Invariants**: a session is in exactly one bucket, and in none while it is closing. A touch does not revive
//! a closing session. No session id is used twice, not even after a restart, unless the wall clock goes back.
//!
//! **Not here**: the txns that open and close sessions (the replica sequences them), clocks (`now` is an
//! argument).

use crate::requests::session_mark::{is_marked, with_mark};
use corral_engine::mutation::{self, Mutation};
use corral_proto::{ErrorCode, ServerId, SessionId, Zxid};
use corral_zab::LinkId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnId {
    pub core: u16,
    pub slot: u32,
    /// The number of the connection, from a counter of its core. A late message for an earlier connection in
    /// the same slot does not match it.
    pub generation: u32,
}

/// The place where the client of a session is connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// This server.
    Client(ConnId),
    /// The learner behind this link.
    Learner(LinkId),
}

#[derive(Debug)]
struct Session {
    timeout: Duration,
    bucket: Duration,
    owner: Option<Owner>,
    closing: bool,
}

#[derive(Debug)]
pub struct SessionIds(SessionId);

impl SessionIds {
    pub fn new(first: SessionId) -> SessionIds {
        SessionIds(first)
    }

    /// Returns an id for a new session. Skips ids for which `taken` returns true.
    pub fn next(&mut self, taken: impl Fn(SessionId) -> bool) -> SessionId {
        loop {
            let id = self.0;
            self.0 = SessionId(id.0.wrapping_add(1));
            // 0 means no session, and the lowest number marks containers.
            if id != SessionId::NONE && id.0 != i64::MIN && !taken(id) {
                return id;
            }
        }
    }
}

/// A handshake that resumes a session on a new connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Renewal {
    pub conn: ConnId,
    /// `None` if the client's password is wrong.
    pub session: Option<SessionId>,
    pub timeout_ms: i32,
    /// The newest zxid that the client has seen.
    pub seen: Zxid,
    /// Its password is right only if the session is not [marked](crate::requests::session_mark).
    pub has_public_password: bool,
}

/// A table of sessions. The leader has one with all global sessions, and each member one with its local sessions.
#[derive(Debug)]
pub struct Sessions {
    tick: Duration,
    has_leases: bool,
    sessions: BTreeMap<SessionId, Session>,
    buckets: BTreeMap<Duration, BTreeSet<SessionId>>,
    closing: usize,
}

/// The most by which a lease exceeds a third of the session's timeout, so that a client that pings in time never waits
/// for a confirmation. It depends on no setting, because the next leader may have other ones.
pub(crate) fn lease_slack_max(timeout: Duration) -> Duration {
    (timeout / 4).min(Duration::from_secs(1))
}

/// How long a report may stay unconfirmed before its clients should try another member. Busy links explain a delay,
/// and the other members are probably as late, so a client then stays for as long as it would by itself.
pub(crate) fn contact_timeout(timeout: Duration, has_busy_links: bool) -> Duration {
    if has_busy_links { timeout * 2 / 3 } else { timeout / 3 }
}

/// The first session id that a server uses: the server id in the high byte, then 40 bits of the clock in ms,
/// then a counter of 16 bits. This is the layout of Apache's `SessionTrackerImpl`.
pub fn first_id(server_id: u8, wall_ms: i64) -> SessionId {
    let id = (((wall_ms << 24) as u64 >> 8) as i64) | (i64::from(server_id) << 56);
    unmarked(SessionId(id))
}

/// On server 255, with a clock that begins in 1970, the first id would be the mark of a TTL node.
fn unmarked(id: SessionId) -> SessionId {
    if id.ttl_ms().is_some() { SessionId(id.0 | 1 << 40) } else { id }
}

/// The first session id of server `me` among these `members`, in the order of their ids. Session ids have bits for only
/// one byte of a server id. Members that share it have different numbers in the highest bits of the clock, as many bits
/// as they need. So two members never assign the same id, unless the clock of one of them is wrong by years.
pub fn first_id_among(me: ServerId, members: impl IntoIterator<Item = ServerId>, wall_ms: i64) -> SessionId {
    let byte = |id: ServerId| id.0 as u8;
    let alike: Vec<ServerId> = members.into_iter().filter(|id| byte(*id) == byte(me)).collect();
    let index = alike.iter().position(|id| *id == me).unwrap_or_default() as i64;

    let bits = alike.len().next_power_of_two().trailing_zeros();
    let shift = 56 - bits;
    let clock = first_id(byte(me), wall_ms).0 & !(((1 << bits) - 1) << shift);
    unmarked(SessionId(clock | index << shift))
}

impl Sessions {
    /// An empty table. `tick` is the width of a bucket.
    pub fn new(tick: Duration) -> Sessions {
        Sessions { tick, has_leases: false, sessions: BTreeMap::new(), buckets: BTreeMap::new(), closing: 0 }
    }

    /// The same table, which keeps each session for a grace period if members lease it to its client.
    pub(crate) fn with_leases(self, has_leases: bool) -> Sessions {
        Sessions { has_leases, ..self }
    }

    /// It exceeds the slack of any lease by half, for the way to the client and for clock drift. A member of 0.5.0
    /// always takes half a tick.
    fn grace(&self, timeout: Duration) -> Duration {
        let slack =
            if mutation::is_on(Mutation::LeasesDependOnTheTick) { Duration::ZERO } else { lease_slack_max(timeout) };
        if self.has_leases { slack.max(self.tick / 2) * 3 / 2 } else { Duration::ZERO }
    }

    /// The number of sessions, including those that are closing.
    #[expect(clippy::len_without_is_empty, reason = "it is only a metric")]
    pub fn len(&self) -> usize {
        self.sessions.len()
    }

    /// The number of sessions that are closing: their `closeSession` txn is outstanding.
    pub fn closing(&self) -> usize {
        self.closing
    }

    pub fn is_closing(&self, id: SessionId) -> bool {
        self.sessions.get(&id).is_some_and(|session| session.closing)
    }

    /// The timeout of a session, also of one that is closing. `None` if it does not exist.
    pub fn timeout(&self, id: SessionId) -> Option<Duration> {
        self.sessions.get(&id).map(|session| session.timeout)
    }

    /// Where the client of a session is connected, if that is known.
    pub(crate) fn owner(&self, id: SessionId) -> Option<Owner> {
        self.sessions.get(&id)?.owner
    }

    /// The connection to this server that owns a session.
    pub(crate) fn connection(&self, id: SessionId) -> Option<ConnId> {
        match self.owner(id)? {
            Owner::Client(conn) => Some(conn),
            Owner::Learner(_) => None,
        }
    }

    /// Adds a session that is new, or that existed before this leader began. Its full timeout starts at `now`.
    /// An older entry with the same id is replaced.
    pub fn open(&mut self, id: SessionId, timeout: Duration, owner: Option<Owner>, now: Duration) {
        let bucket = self.bucket(now, timeout);
        if let Some(before) = self.sessions.insert(id, Session { timeout, bucket, owner, closing: false }) {
            self.closing -= usize::from(before.closing);
            self.remove_from_bucket(before.bucket, id);
        }
        self.buckets.entry(bucket).or_default().insert(id);
    }

    /// Moves a session to a new owner, changes its timeout and touches it. Returns the previous owner if there
    /// was another one. The outer None means that the session does not exist or is closing.
    pub fn move_to(&mut self, id: SessionId, timeout: Duration, owner: Owner, now: Duration) -> Option<Option<Owner>> {
        let session = self.sessions.get_mut(&id).filter(|session| !session.closing)?;
        session.timeout = timeout;
        let before = session.owner.replace(owner).filter(|before| *before != owner);
        let bucket = self.bucket(now, timeout);
        self.put_into_bucket(id, bucket);
        Some(before)
    }

    /// Adds or removes the [mark](crate::requests::session_mark) of an open session. Returns its new timeout, if
    /// that has changed.
    pub(crate) fn set_mark(&mut self, id: SessionId, has_mark: bool) -> Option<i32> {
        let session = self.sessions.get_mut(&id).filter(|session| !session.closing)?;
        let before = session.timeout.as_millis() as i32;
        let timeout_ms = with_mark(before, has_mark);
        session.timeout = Duration::from_millis(timeout_ms as u64);
        (timeout_ms != before).then_some(timeout_ms)
    }

    /// Returns true if session `id` is not marked, and has no other owner than `sender`.
    pub(crate) fn lacks_mark(&self, id: SessionId, sender: Owner) -> bool {
        self.sessions.get(&id).is_some_and(|session| {
            !is_marked(session.timeout.as_millis() as i32) && session.owner.is_none_or(|owner| owner == sender)
        })
    }

    /// Returns true if `conn` owns session `id` and the session is not closing. Only then `conn` may send
    /// requests for it.
    pub fn is_owned_by(&self, conn: ConnId, id: SessionId) -> bool {
        self.sessions.get(&id).is_some_and(|session| !session.closing && session.owner == Some(Owner::Client(conn)))
    }

    /// Returns true if a learner may open session `id`: the id is free, or the learner owns the session
    /// already.
    pub fn learner_may_open(&self, link: LinkId, id: SessionId) -> bool {
        self.sessions.get(&id).is_none_or(|session| !session.closing && session.owner == Some(Owner::Learner(link)))
    }

    /// Checks that a learner may send requests for session `id`. After a change of leader a session may have no
    /// owner yet. Then the first learner that sends a request for it becomes its owner (Apache's
    /// `checkSession`). Fails with [`ErrorCode::SessionExpired`] if the session does not exist or is closing, and with
    /// [`ErrorCode::SessionMoved`] if its client is connected elsewhere. The client behind the learner gets this error.
    pub fn check_learner(&mut self, link: LinkId, id: SessionId) -> Result<(), ErrorCode> {
        self.claim(Owner::Learner(link), id)
    }

    /// Like [`Sessions::check_learner`], for any sender.
    pub(crate) fn claim(&mut self, sender: Owner, id: SessionId) -> Result<(), ErrorCode> {
        let session = self.sessions.get_mut(&id).filter(|session| !session.closing).ok_or(ErrorCode::SessionExpired)?;
        let owner = *session.owner.get_or_insert(sender);
        if owner != sender && !mutation::is_on(Mutation::SessionsHaveManyOwners) {
            return Err(ErrorCode::SessionMoved);
        }
        Ok(())
    }

    /// Restarts the timeout of the session, because its client gave a sign of life. Returns false if the session does
    /// not exist or is closing.
    pub fn touch(&mut self, id: SessionId, now: Duration) -> bool {
        let Some(session) = self.sessions.get(&id).filter(|session| !session.closing) else { return false };
        let timeout = if mutation::is_on(Mutation::SessionsEndEarly) { session.timeout / 8 } else { session.timeout };
        if now + timeout + self.grace(timeout) >= session.bucket {
            self.put_into_bucket(id, self.bucket(now, timeout));
        }
        true
    }

    /// Marks the session as closing: it takes no more requests and cannot expire again. Returns false if the
    /// session does not exist or is closing already.
    pub fn start_closing(&mut self, id: SessionId) -> bool {
        let Some(session) = self.sessions.get_mut(&id).filter(|session| !session.closing) else { return false };
        session.closing = true;
        self.closing += 1;
        let bucket = session.bucket;
        self.remove_from_bucket(bucket, id);
        true
    }

    /// Removes the session. Returns its last owner.
    pub fn close(&mut self, id: SessionId) -> Option<Owner> {
        let session = self.sessions.remove(&id)?;
        self.closing -= usize::from(session.closing);
        self.remove_from_bucket(session.bucket, id);
        session.owner
    }

    /// Up to `limit` sessions whose timeout is over.
    pub fn expired(&self, now: Duration, limit: usize) -> Vec<SessionId> {
        self.buckets.range(..=now).flat_map(|(_, sessions)| sessions).copied().take(limit).collect()
    }

    /// The expiry times, as time since the start of the server, and the sessions that expire at each.
    pub fn buckets(&self) -> impl Iterator<Item = (Duration, Vec<SessionId>)> {
        self.buckets.iter().map(|(at, sessions)| (*at, sessions.iter().copied().collect()))
    }

    /// The earliest expiry time. None if no session can expire.
    pub fn deadline(&self) -> Option<Duration> {
        self.buckets.keys().next().copied()
    }

    fn bucket(&self, now: Duration, timeout: Duration) -> Duration {
        round_up(now + timeout + self.grace(timeout), self.tick)
    }

    /// Moves an open session to this bucket.
    fn put_into_bucket(&mut self, id: SessionId, bucket: Duration) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        let old = std::mem::replace(&mut session.bucket, bucket);
        if old != bucket {
            self.remove_from_bucket(old, id);
            self.buckets.entry(bucket).or_default().insert(id);
        }
    }

    fn remove_from_bucket(&mut self, bucket: Duration, id: SessionId) {
        if let Some(set) = self.buckets.get_mut(&bucket) {
            set.remove(&id);
            if set.is_empty() {
                self.buckets.remove(&bucket);
            }
        }
    }
}

/// The end of the bucket that contains `at`, rounded as Apache does.
pub fn round_up(at: Duration, tick: Duration) -> Duration {
    // Nanoseconds in 64 bits last for 584 years and are fast to divide. Every ping of every client calls this
    // function.
    let at_ns = at.as_nanos() as u64;
    let tick_ns = tick.as_nanos() as u64;
    Duration::from_nanos((at_ns / tick_ns + 1) * tick_ns)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Duration = Duration::from_secs(2);

    fn secs(secs: u64) -> Duration {
        Duration::from_secs(secs)
    }

    #[test]
    fn a_session_expires_late_rather_than_early() {
        let mut sessions = Sessions::new(TICK);
        sessions.open(SessionId(1), secs(4), None, secs(1));
        assert_eq!(sessions.deadline(), Some(secs(6)));
        assert!(sessions.expired(secs(5), 9).is_empty());
        sessions.touch(SessionId(1), secs(3));
        assert!(sessions.expired(secs(7), 9).is_empty());
        assert_eq!(sessions.expired(secs(8), 9), [SessionId(1)]);
        assert!(sessions.start_closing(SessionId(1)));
        assert!(!sessions.start_closing(SessionId(1)));
        sessions.touch(SessionId(1), secs(9));
        assert!(sessions.expired(secs(100), 9).is_empty(), "a closing session does not expire again");
    }

    /// Before, the session stayed in its first bucket too, and expired there again and again.
    #[test]
    fn a_session_that_is_opened_twice_expires_once() {
        let mut sessions = Sessions::new(TICK);
        sessions.open(SessionId(1), secs(4), None, secs(1));
        sessions.open(SessionId(1), secs(8), Some(Owner::Learner(LinkId(1))), secs(1));
        assert!(sessions.expired(secs(9), 9).is_empty());
        assert!(sessions.learner_may_open(LinkId(1), SessionId(1)));
        assert!(!sessions.learner_may_open(LinkId(2), SessionId(1)));
        assert_eq!(sessions.expired(secs(10), 9), [SessionId(1)]);
        sessions.close(SessionId(1));
        assert_eq!(sessions.deadline(), None);
    }

    /// The locks of a client that reconnects with a short timeout and dies must not be held for the long one.
    #[test]
    fn a_shorter_timeout_counts_from_the_reconnect() {
        let mut sessions = Sessions::new(TICK);
        let new = Owner::Learner(LinkId(1));
        sessions.open(SessionId(1), secs(40), None, secs(1));
        assert_eq!(sessions.move_to(SessionId(1), secs(4), new, secs(2)), Some(None));
        assert!(sessions.expired(secs(7), 9).is_empty());
        assert_eq!(sessions.expired(secs(8), 9), [SessionId(1)]);
        sessions.touch(SessionId(1), secs(5));
        assert_eq!(sessions.deadline(), Some(secs(10)));
        sessions.move_to(SessionId(1), secs(40), new, secs(6));
        assert_eq!(sessions.deadline(), Some(secs(48)));
    }

    #[test]
    fn only_the_newest_connection_of_a_session_owns_it() {
        let conn = |slot| ConnId { core: 0, slot, generation: 0 };
        let at = |slot| Owner::Client(conn(slot));
        let mut sessions = Sessions::new(TICK);
        sessions.open(SessionId(1), secs(4), Some(at(1)), secs(0));
        assert_eq!(sessions.move_to(SessionId(1), secs(9), at(2), secs(1)), Some(Some(at(1))));
        assert!(sessions.is_owned_by(conn(2), SessionId(1)));
        assert!(!sessions.is_owned_by(conn(1), SessionId(1)));
        assert_eq!(sessions.move_to(SessionId(9), secs(9), at(2), secs(1)), None);
        assert_eq!(sessions.close(SessionId(1)), Some(at(2)));
        assert_eq!(sessions.len(), 0);
        assert!(sessions.deadline().is_none());
    }

    #[test]
    fn the_first_learner_that_sends_a_request_owns_a_session_until_its_client_moves() {
        let one = LinkId(1);
        let two = LinkId(2);
        let mut sessions = Sessions::new(TICK);
        assert_eq!(sessions.check_learner(one, SessionId(1)), Err(ErrorCode::SessionExpired));
        sessions.open(SessionId(1), secs(4), None, secs(0));
        assert_eq!(sessions.check_learner(one, SessionId(1)), Ok(()));
        assert_eq!(sessions.check_learner(two, SessionId(1)), Err(ErrorCode::SessionMoved));
        sessions.move_to(SessionId(1), secs(4), Owner::Learner(two), secs(1));
        assert_eq!(sessions.check_learner(one, SessionId(1)), Err(ErrorCode::SessionMoved));
        assert_eq!(sessions.check_learner(two, SessionId(1)), Ok(()));
        sessions.start_closing(SessionId(1));
        assert_eq!(sessions.check_learner(two, SessionId(1)), Err(ErrorCode::SessionExpired));
    }

    #[test]
    fn session_ids_contain_the_server_id_and_are_never_zero() {
        assert_eq!(first_id(3, 0x0123_4567_89ab).0 >> 56, 3);
        let first = first_id(255, 1000);
        assert!(first.is_session());
        assert!(first.0 >> 56 == -1);
        let members = [1, 2, 257, 300, 513].map(ServerId);
        let first = |me: i64| first_id_among(ServerId(me), members, 0x0123_4567_89ab).0 as u64;
        // The lowest 40 bits of the clock are 23456789ab.
        let all = [0x0123_4567_89ab_0000, 0x0223_4567_89ab_0000, 0x0163_4567_89ab_0000, 0x2c23_4567_89ab_0000];
        assert_eq!([1, 2, 257, 300].map(first), all);
        assert_eq!(first(513), 0x01a3_4567_89ab_0000);
        let mut ids = SessionIds::new(SessionId(0));
        assert_eq!(ids.next(|id| id == SessionId(1)), SessionId(2));
    }
}
