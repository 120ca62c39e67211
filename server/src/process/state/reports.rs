//! Collects metrics from all cores: a thread makes a numbered request, and each core publishes a report between two
//! turns. A core that answers a health check needs only a *brief* report, which has no histograms.
//!
//! **Invariants**: one report answers all earlier requests. Only the core that answers a request last wakes the
//! requesters.
//!
//! **Not here**: what a report has ([`crate::admin::report`]), and how a core makes it
//! ([`crate::process::core::event_loop`]).

use super::ServerState;
use crate::admin::report::{CoreReport, Extra, ServerReport};
use crate::cgroup::CgroupMemory;
use crate::os::{descriptors_max, open_descriptors};
use corral_machine::replica::Now;
use corral_machine::traffic::namespaces::QuotaTotals;
use parking_lot::{Condvar, Mutex};
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The quotas that are read while the tree's lock is held once.
const QUOTAS_PER_LOCK: usize = 32;
const TREE_LOCK_TIMEOUT: Duration = Duration::from_millis(100);

pub(crate) struct Reports {
    /// The number of the newest request. Each request adds one.
    wanted: AtomicU64,
    requests: Mutex<Requests>,
    /// The newest report of each core.
    newest: Vec<Mutex<Published>>,
    /// Belongs to `requests`.
    published: Condvar,
}

#[derive(Default)]
struct Published {
    /// The number of the last request that it answers.
    upto: u64,
    brief: CoreReport,
    /// From the last request that needed more.
    full: CoreReport,
}

#[derive(Default)]
struct Requests {
    /// For each [`Extra`], the number of the last request that included it.
    extras: [u64; Extra::COUNT],
    /// The number of the last request for full reports.
    last_full: u64,
    /// For each core, the number of the last request that it has answered.
    answered: Vec<u64>,
    /// The cores that wait for reports themselves, each with the number of its newest request.
    waiting_cores: BTreeMap<usize, u64>,
}

impl Requests {
    /// Records an answer. If it was the last one for some request, returns the cores that wait for reports.
    fn answer(&mut self, core: usize, upto: u64) -> Option<Vec<usize>> {
        let before = self.answered.iter().copied().min();
        self.answered[core] = upto;
        let complete = self.answered.iter().copied().min().filter(|after| Some(*after) > before)?;

        let waiting = self.waiting_cores.keys().copied().collect();
        self.waiting_cores.retain(|_, number| *number > complete);
        Some(waiting)
    }
}

pub(crate) struct Wanted {
    number: u64,
    is_brief: bool,
}

impl Reports {
    pub(crate) fn new(cores: usize) -> Reports {
        let newest = (0..cores).map(|_| Mutex::default()).collect();
        let requests = Mutex::new(Requests { answered: vec![0; cores], ..Requests::default() });
        Reports { wanted: AtomicU64::new(0), requests, newest, published: Condvar::new() }
    }

    pub(crate) fn wanted(&self) -> u64 {
        self.wanted.load(Ordering::SeqCst)
    }

    /// Returns true if a request after number `before` has included `extra`.
    pub(crate) fn is_wanted(&self, extra: Extra, before: u64) -> bool {
        self.requests.lock().extras[extra as usize] > before
    }

    /// Returns true if a request after number `before` needs a full report.
    pub(crate) fn is_full_wanted(&self, before: u64) -> bool {
        self.requests.lock().last_full > before
    }

    /// Lets the threads in [`ServerState::wait_for_report`] look again.
    pub(crate) fn wake(&self) {
        let _requests = self.requests.lock();
        self.published.notify_all();
    }

    fn want(&self, extras: &[Extra], by_core: Option<usize>) -> Wanted {
        let mut requests = self.requests.lock();
        let number = self.wanted() + 1;
        if let Some(core) = by_core {
            requests.waiting_cores.insert(core, number);
        } else {
            requests.last_full = number;
        }
        for extra in extras {
            requests.extras[*extra as usize] = number;
        }

        self.wanted.store(number, Ordering::SeqCst);
        Wanted { number, is_brief: by_core.is_some() }
    }

    /// Answers the requests up to number `upto`. See [`Requests::answer`] for the result.
    fn publish(&self, core: usize, upto: u64, brief: CoreReport, full: Option<CoreReport>) -> Option<Vec<usize>> {
        let mut newest = self.newest[core].lock();
        newest.upto = upto;
        newest.brief = brief;
        if let Some(full) = full {
            newest.full = full;
        }
        drop(newest);

        self.requests.lock().answer(core, upto)
    }

    fn are_complete(&self, wanted: &Wanted) -> bool {
        self.newest.iter().all(|newest| newest.lock().upto >= wanted.number)
    }

    fn read(&self, wanted: &Wanted) -> Vec<CoreReport> {
        let copy = |newest: &Published| if wanted.is_brief { newest.brief.clone() } else { newest.full.clone() };
        self.newest.iter().map(|newest| copy(&newest.lock())).collect()
    }
}

impl ServerState {
    /// Requests reports from all cores, and `extras` with them.
    pub(crate) fn want_reports(&self, extras: &[Extra]) -> Wanted {
        let wanted = self.reports.want(extras, None);
        self.exchange.wake_all();
        wanted
    }

    /// Requests brief reports for a core, which is woken when all have answered.
    pub(crate) fn want_reports_on(&self, core: usize, extras: &[Extra]) -> Wanted {
        let wanted = self.reports.want(extras, Some(core));
        self.exchange.wake_all();
        wanted
    }

    /// Publishes a core's report for the requests up to number `upto`.
    pub(crate) fn publish_report(&self, core: usize, upto: u64, brief: CoreReport, full: Option<CoreReport>) {
        if let Some(waiting_cores) = self.reports.publish(core, upto, brief, full) {
            for core in waiting_cores {
                self.cores[core].wake_up.wake();
            }
            self.wake_requesting_threads();
        }
    }

    pub(crate) fn reported(&self, wanted: &Wanted) -> bool {
        self.reports.are_complete(wanted)
    }

    /// Requests reports and waits for them, so it is not for a core. It fails if the server stops.
    pub(crate) fn wait_for_report(&self) -> io::Result<ServerReport> {
        let wanted = self.want_reports(&[]);
        let Reports { requests, published, .. } = &self.reports;
        published.wait_while(&mut requests.lock(), |_| !self.reported(&wanted) && !self.stopping());
        self.reported(&wanted).then(|| self.report(&wanted)).ok_or_else(|| io::Error::other("the server is stopping"))
    }

    /// Repeats the last report of `core-0` while it waits for slow work, so that monitoring does not wait, too.
    pub(crate) fn repeat_report(&self) {
        let mut newest = self.reports.newest[0].lock();
        let Published { upto, brief, full } = &mut *newest;
        for replica in brief.replica.iter_mut().chain(&mut full.replica) {
            replica.waits();
            *upto = self.reports.wanted();
        }
        let upto = newest.upto;
        drop(newest);

        self.reports.requests.lock().answer(0, upto);
        self.wake_all();
    }

    /// The quotas of each namespace. `None` while the tree is locked for long, because monitoring must not wait.
    fn quota_totals(&self) -> Option<QuotaTotals> {
        let mut totals = QuotaTotals::sharing(&self.namespaces);
        let mut after = String::new();
        loop {
            let tree = self.exchange.tree.try_read_for(TREE_LOCK_TIMEOUT)?;
            let paths: Vec<&str> = tree.quota_paths_after(&after).take(QUOTAS_PER_LOCK).collect();
            let Some(last) = paths.last() else { return Some(totals) };
            for quota in paths.iter().filter_map(|path| tree.quota(path)) {
                totals.add(&tree, quota);
            }
            after = last.to_string();
        }
    }

    pub(crate) fn report(&self, wanted: &Wanted) -> ServerReport {
        let cores = self.reports.read(wanted);
        let Now { uptime, wall_ms } = self.now();
        let mut report = ServerReport {
            cores,
            uptime_ms: uptime.as_millis() as u64,
            wall_ms,
            quotas: if wanted.is_brief { QuotaTotals::default() } else { self.quota_totals().unwrap_or_default() },
            sample_bytes: if wanted.is_brief { 0 } else { self.samples.bytes() },
            listing_backlog_bytes: self.lanes.iter().map(|lane| lane.backlog_bytes()).sum(),
            storage: self.storage.lock().clone(),
            open_descriptors: open_descriptors(),
            descriptors_max: descriptors_max(),
            cgroup_memory: if wanted.is_brief { None } else { CgroupMemory::read() },
            downloads_failed: self.downloads_failed.each_ref().map(|count| count.load(Ordering::Relaxed)),
            tls: self.tls.as_ref().map(|tls| tls.report()),
            peer_certificate: self.peer_certificates.as_ref().map(|certificates| certificates.report()),
            ..ServerReport::default()
        };

        if !wanted.is_brief {
            self.health.assess(&self.info(), &mut report);
        }
        report
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_answer_to_a_request_wakes_the_requesters() {
        let reports = Reports::new(3);
        let publish = |core, wanted: &Wanted| reports.publish(core, wanted.number, CoreReport::default(), None);
        let first = reports.want(&[], Some(2));
        assert_eq!([publish(2, &first), publish(0, &first)], [None, None]);
        let second = reports.want(&[], Some(0));
        assert_eq!(publish(1, &second), Some(vec![0, 2]));
        assert!(reports.are_complete(&first));
        assert!(!reports.are_complete(&second));
        assert_eq!([publish(0, &second), publish(2, &second)], [None, Some(vec![0])]);
    }

    #[test]
    fn a_health_check_neither_needs_nor_replaces_the_full_report() {
        let reports = Reports::new(1);
        let report = |conn_count| CoreReport { conn_count, ..CoreReport::default() };
        let scrape = reports.want(&[], None);
        assert!(reports.is_full_wanted(0));
        reports.publish(0, scrape.number, report(1), Some(report(1)));

        let health_check = reports.want(&[], Some(0));
        assert!(!reports.is_full_wanted(scrape.number));
        reports.publish(0, health_check.number, report(2), None);
        assert_eq!([scrape, health_check].map(|wanted| reports.read(&wanted)[0].conn_count), [1, 2]);
    }
}
