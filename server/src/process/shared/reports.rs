//! Collects metrics from all cores: a thread makes a numbered request, and each core publishes a report between two turns.
//! Listings take several turns and are published later.
//!
//! **Invariants**: one report answers all earlier requests. Listings belong to the request that asked for them, and are kept only
//! until it has read them.
//!
//! **Not here**: what a report has ([`crate::admin::report`]), and how a core makes it ([`crate::process::core::event_loop`], [`crate::process::core::lists`]).

use super::Shared;
use crate::admin::report::{CoreLists, CoreReport, Extra, ServerReport};
use crate::process::host::{descriptors_max, open_descriptors};
use crate::replica::Now;
use parking_lot::{Condvar, Mutex};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

/// The requests, and the newest answers.
pub(crate) struct Reports {
    /// The number of the newest request. Each request adds one.
    wanted: AtomicU64,
    requests: Mutex<Requests>,
    /// The newest report of each core, and the number of the request that it answers.
    newest: Vec<Mutex<(u64, CoreReport)>>,
    /// Belongs to `requests`.
    published: Condvar,
}

#[derive(Default)]
struct Requests {
    /// For each [`Extra`], the number of the last request that asked for it.
    extras: [u64; Extra::COUNT],
    with_lists: Vec<(u64, Weak<Lists>)>,
}

/// Those of each core, once it has made them.
type Lists = Mutex<Vec<Option<CoreLists>>>;

/// A request for reports.
pub(crate) struct Wanted {
    number: u64,
    lists: Option<Arc<Lists>>,
}

impl Reports {
    pub(crate) fn new(cores: usize) -> Reports {
        let newest = (0..cores).map(|_| Mutex::default()).collect();
        Reports { wanted: AtomicU64::new(0), requests: Mutex::default(), newest, published: Condvar::new() }
    }

    /// The number of the newest request.
    pub(crate) fn wanted(&self) -> u64 {
        self.wanted.load(Ordering::SeqCst)
    }

    /// Returns true if a request after number `before` has asked for `extra`.
    pub(crate) fn is_wanted(&self, extra: Extra, before: u64) -> bool {
        self.requests.lock().extras[extra as usize] > before
    }

    /// Lets the threads in [`Shared::wait_for_report`] look again.
    pub(crate) fn wake(&self) {
        let _requests = self.requests.lock();
        self.published.notify_all();
    }

    fn want(&self, extras: &[Extra]) -> Wanted {
        let mut requests = self.requests.lock();
        let number = self.wanted() + 1;
        extras.iter().for_each(|extra| requests.extras[*extra as usize] = number);
        let has_lists = extras.iter().any(|extra| extra.is_list());
        let lists = has_lists.then(|| Arc::new(Mutex::new(vec![None; self.newest.len()])));
        requests.with_lists.retain(|(_, lists)| lists.strong_count() > 0);
        requests.with_lists.extend(lists.iter().map(|lists| (number, Arc::downgrade(lists))));
        self.wanted.store(number, Ordering::SeqCst);
        Wanted { number, lists }
    }

    /// Answers the requests up to number `upto`, except for their lists.
    pub(crate) fn publish(&self, core: usize, upto: u64, report: CoreReport) {
        *self.newest[core].lock() = (upto, report);
    }

    /// Gives a core's lists to the requests after number `before`, up to `upto`, that have none of it yet.
    pub(crate) fn publish_lists(&self, core: usize, (before, upto): (u64, u64), made: &CoreLists) {
        let requests = self.requests.lock();
        let answered = requests.with_lists.iter().filter(|(number, _)| (before + 1..=upto).contains(number));
        for lists in answered.filter_map(|(_, lists)| lists.upgrade()) {
            lists.lock()[core].get_or_insert_with(|| made.clone());
        }
    }

    fn are_there(&self, wanted: &Wanted) -> bool {
        self.newest.iter().all(|newest| newest.lock().0 >= wanted.number)
            && wanted.lists.as_ref().is_none_or(|lists| lists.lock().iter().all(Option::is_some))
    }

    fn read(&self, wanted: &Wanted) -> Vec<CoreReport> {
        let mut cores: Vec<CoreReport> = self.newest.iter().map(|newest| newest.lock().1.clone()).collect();
        let lists = wanted.lists.iter().flat_map(|lists| lists.lock().clone());
        cores.iter_mut().zip(lists).for_each(|(core, lists)| core.lists = lists.unwrap_or_default());
        cores
    }
}

impl Shared {
    /// Requests reports from all cores, and `extras` with them.
    pub(crate) fn want_reports(&self, extras: &[Extra]) -> Wanted {
        let wanted = self.reports.want(extras);
        self.wake_all();
        wanted
    }

    /// Returns true if all cores have answered.
    pub(crate) fn reported(&self, wanted: &Wanted) -> bool {
        self.reports.are_there(wanted)
    }

    /// Requests reports and waits for them, so it is not for a core. `None` if the server stops.
    pub(crate) fn wait_for_report(&self, extras: &[Extra]) -> Option<ServerReport> {
        let wanted = self.want_reports(extras);
        let Reports { requests, published, .. } = &self.reports;
        published.wait_while(&mut requests.lock(), |_| !self.reported(&wanted) && !self.stopping());
        self.reported(&wanted).then(|| self.report(&wanted))
    }

    /// Repeats the last report of `core-0` while it waits for slow work, so that monitoring does not wait, too.
    pub(crate) fn repeat_report(&self) {
        let mut report = self.reports.newest[0].lock();
        if let Some(replica) = &mut report.1.replica {
            replica.waits();
            report.0 = self.reports.wanted();
        }
        let upto = report.0;
        drop(report);
        self.reports.publish_lists(0, (0, upto), &CoreLists::default());
        self.wake_all();
    }

    /// The newest reports of all cores, with the lists that were `wanted`.
    pub(crate) fn report(&self, wanted: &Wanted) -> ServerReport {
        let cores = self.reports.read(wanted);
        let Now { uptime, wall_ms } = self.now();
        ServerReport {
            cores,
            uptime_ms: uptime.as_millis() as u64,
            wall_ms,
            storage: self.storage.lock().clone(),
            descriptors: (open_descriptors(), descriptors_max()),
            downloads_failed: self.downloads_failed.each_ref().map(|count| count.load(Ordering::Relaxed)),
            tls: self.tls.as_ref().map(|tls| tls.report()),
            peer_certificate: self.peer_certificates.as_ref().map(|certificates| certificates.report()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_proto::SessionId;

    /// Regression: while one core made a long list, health checks replaced the list of the other one.
    #[test]
    fn lists_stay_until_they_are_read_and_no_longer() {
        let reports = Reports::new(2);
        let watched = Arc::new(vec![(SessionId::NONE, "/a".into())]);
        let lists = || CoreLists { watched: watched.clone(), ..CoreLists::default() };
        let wanted = reports.want(&[Extra::Watches]);
        reports.publish_lists(0, (0, 1), &lists());
        for _ in 1..100 {
            let health_check = reports.want(&[]);
            (0..2).for_each(|core| reports.publish(core, health_check.number, CoreReport::default()));
            assert!(reports.are_there(&health_check), "it does not wait for a list");
        }
        assert!(!reports.are_there(&wanted));
        reports.publish_lists(1, (0, 100), &lists());
        assert!(reports.are_there(&wanted));
        assert_eq!(reports.read(&wanted).iter().map(|core| core.lists.watched.len()).collect::<Vec<_>>(), [1, 1]);
        drop(wanted);
        assert_eq!(Arc::strong_count(&watched), 1);
    }
}
