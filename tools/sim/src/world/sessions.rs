//! Checks that a session does not expire while its client's requests or pings reach a server.
//!
//! A leader learns about the activity of a learner's clients only through that learner. So the check always applies to
//! the leader's own clients, but to the others only if there was no fault during the last session timeout.
//!
//! **Not here**: ephemeral nodes (`client`, `faults`).

use super::super::network::LifeId;
use super::super::settings::Settings;
use corral_engine::Tree;
use corral_proto::{SessionId, Zxid};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// When a server received something from the client of a session, and which server it was.
struct Activity {
    times: VecDeque<(Duration, LifeId)>,
    /// A tree up to here has the session.
    since: Zxid,
    /// When a leader proposed to close the session. With a slow disk, the commit may take any time.
    closing_since: Option<Duration>,
}

/// The sessions from whose clients a server has received something.
pub(super) struct LiveSessions {
    timeout: Duration,
    tick: Duration,
    activity: BTreeMap<SessionId, Activity>,
    /// Everything works since then.
    calm_since: Duration,
}

impl LiveSessions {
    pub(super) fn new(settings: &Settings) -> LiveSessions {
        LiveSessions {
            timeout: settings.session_timeout(),
            tick: settings.tick(),
            activity: BTreeMap::new(),
            calm_since: Duration::ZERO,
        }
    }

    /// Something does not work until then.
    pub(super) fn disturbed(&mut self, until: Duration) {
        self.calm_since = self.calm_since.max(until);
    }

    /// All faults end.
    pub(super) fn calm_from(&mut self, now: Duration) {
        self.calm_since = now;
    }

    /// A server has read something from the client of a session.
    pub(super) fn touch(&mut self, session: SessionId, now: Duration, server: LifeId, since: Zxid) {
        let activity = self.activity.entry(session).or_insert_with(|| Activity {
            times: VecDeque::new(),
            since,
            closing_since: None,
        });
        if activity.closing_since.is_some() {
            return;
        }

        activity.times.push_back((now, server));
        while activity.times.front().is_some_and(|(at, _)| *at + self.timeout < now) {
            activity.times.pop_front();
        }
    }

    /// Records which sessions a leader is closing. What their clients send from now on comes too late to keep them.
    pub(super) fn record_closing(&mut self, now: Duration, is_closing: impl Fn(SessionId) -> bool) {
        for (session, activity) in &mut self.activity {
            activity.closing_since = is_closing(*session).then(|| activity.closing_since.unwrap_or(now));
        }
    }

    pub(super) fn closes(&mut self, session: SessionId) {
        self.activity.remove(&session);
    }

    /// Checks the sessions that are gone from the tree of a leader. `follows` says whether a server knows this leader.
    pub(super) fn check(&mut self, now: Duration, leader: LifeId, tree: &Tree, follows: impl Fn(&LifeId) -> bool) {
        let calm_since = self.calm_since;
        // A client that was heard in the last three ticks may have been too late, and the clocks run at different
        // speeds.
        let timely = 3 * self.tick..self.timeout * 9 / 10;

        self.activity.retain(|session, activity| {
            if tree.last_applied() < activity.since || tree.sessions().contains_key(session) {
                return true;
            }

            let now = activity.closing_since.unwrap_or(now);
            let was_in_time = |(at, server): &(Duration, LifeId)| {
                let ago = now.saturating_sub(*at);
                timely.contains(&ago) && (*server == leader || calm_since < *at && follows(server))
            };
            if let Some((at, server)) = activity.times.iter().find(|contact| was_in_time(contact)) {
                panic!(
                    "sessions: {session} has expired at {} ms, but server {} heard its client at {} ms",
                    now.as_millis(),
                    server.member + 1,
                    at.as_millis()
                );
            }
            false
        });
    }
}
