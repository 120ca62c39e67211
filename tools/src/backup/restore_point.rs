//! Resolves the target of `corral-tool restore` to a base and the last transaction to restore.
//!
//! A transaction's timestamp comes from the leader that ordered it. Leaders change and clocks are adjusted, so
//! timestamps can go backwards, and the log can pass the target time more than once. The rule is: **a restore ends with
//! the last transaction whose timestamp is at or before the target.** All transactions after it have later timestamps.
//! The other candidates are reported, so that the operator can choose one of them.
//!
//! Bases are consecutive, possibly with gaps. But a server that was restored from an older copy has abandoned part of
//! its history, and the next base reuses zxids of the previous one. The earlier base is then used for the times that
//! the abandoned part covers, unless that part may be an uncommitted end that a member has truncated.
//!
//! **Invariant**: the backup is only read.

use super::base::Base;
use super::replay::Replay;
use super::verifier::Verifier;
use crate::failure::Failure;
use crate::time::format_ms;
use corral_engine::Tree;
use corral_engine::history::restore::{derive_fuzzy_end, replay_onto};
use corral_engine::snapshot::format::Footer;
use corral_engine::snapshot::reader::load;
use corral_engine::txnlog::LiveLogReader;
use corral_proto::Zxid;
use corral_server::conversion::log_writer::Writer;
use std::path::Path;

/// The most other transactions that are named.
const OTHERS_MAX: usize = 4;
const NOTHING_INTACT: &str = "no base of this backup can be restored; use another copy";

/// A transaction and its time, in ms since 1970.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timed {
    pub(super) zxid: Zxid,
    pub(super) time_ms: i64,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Target {
    Newest,
    /// Everything up to this transaction.
    Upto(Zxid),
    /// What was there at this time, in ms since 1970.
    At(i64),
}

pub(super) struct RestorePoint {
    pub(super) base: Base,
    /// The tree of the base's snapshot.
    pub(super) tree: Tree,
    pub(super) replay: Replay,
    /// The last transaction to restore.
    pub(super) upto: Zxid,
    /// Earlier transactions after which the clock passed the same moment, newest first.
    others: Vec<Timed>,
}

/// Finds the newest base that has what is wanted.
pub(super) fn find(
    backup: &Path,
    target: Target,
    verifier: &Verifier,
    warn: &mut dyn FnMut(&str),
) -> Result<RestorePoint, Failure> {
    let bases = Base::list(backup)?;
    let found = match target {
        Target::Newest => find_zxid(bases, None, verifier, warn),
        Target::Upto(zxid) => find_zxid(bases, Some(zxid), verifier, warn),
        Target::At(time_ms) => find_time(bases, time_ms, verifier, warn),
    }?;
    let point = found.map_err(|why| Failure::Failed(format!("{}: {why}", backup.display())))?;

    verifier.check_older(backup, &point.base, warn)?;
    warn_of_others(&point.others, warn);
    Ok(point)
}

/// Names the `others` of a [`RestorePoint`], if there are any.
pub(super) fn warn_of_others(others: &[Timed], warn: &mut dyn FnMut(&str)) {
    if others.is_empty() {
        return;
    }

    let others = others.iter().map(|other| format!("{} ({})", other.zxid, format_ms(other.time_ms)));
    warn(&format!(
        "the servers' clocks went backwards, so this time occurs more than once in the log. The last occurrence is \
         used. The earlier ones end with {}; use --zxid to restore one of them",
        others.collect::<Vec<_>>().join(", ")
    ));
}

/// Applies the transactions in `base` to `tree`, up to `upto`, and appends them to `copy`. Returns " of TIME" for the
/// last one, if there is any.
pub(super) fn apply_log(
    base: &Base,
    replay: Replay,
    tree: &mut Tree,
    upto: Zxid,
    mut copy: Option<&mut Writer>,
) -> Result<String, Failure> {
    let start = tree.last_applied();
    let mut copied = Ok(());
    let mut time_ms = None;
    replay_onto(tree, &base.log(), |apply| {
        replay.run(base, start, |record| {
            if copied.is_ok() && record.entry.header.zxid <= upto {
                copied = copy.as_mut().map_or(Ok(()), |log| log.append(&record.entry));
                time_ms = Some(record.entry.header.time_ms);
                apply(record);
            }
        })
    })??;

    copied?;
    Ok(time_ms.map_or(String::new(), |time_ms| format!(" of {}", format_ms(time_ms))))
}

/// Checks the tree that [`apply_log`] has completed.
pub(super) fn check_tree(
    tree: &Tree,
    base: &Base,
    verifier: &Verifier,
    warn: &mut dyn FnMut(&str),
) -> Result<(), Failure> {
    tree.check_whole().map_err(|why| Failure::Failed(format!("{}: {why}", base.dir.display())))?;
    if let Some(difference) = tree.difference() {
        verifier
            .report_damage(&format!("{difference}: some data was corrupted before or after it was copied"), warn)?;
    }
    verifier.check_end(base, warn)
}

/// Looks for a transaction, by default the last one. Returns a message if there is none.
fn find_zxid(
    bases: Vec<Base>,
    zxid: Option<Zxid>,
    verifier: &Verifier,
    warn: &mut dyn FnMut(&str),
) -> Result<Result<RestorePoint, String>, Failure> {
    // The first state that the base after this one has.
    let mut next: Option<Zxid> = None;
    for base in bases {
        let Some(Scan { tree, replay, first, last, .. }) =
            Scan::verified(&base, zxid.map_or(Target::Newest, Target::Upto), verifier, warn)?
        else {
            continue;
        };
        let upto = zxid.unwrap_or(last);
        if upto < first.zxid {
            next = Some(first.zxid);
            continue;
        }
        if upto <= last {
            return Ok(Ok(RestorePoint { base, tree, replay, upto, others: Vec::new() }));
        }

        let why = match next {
            None => format!("the backup ends with transaction {last}"),
            Some(next) => format!("the backup has a gap between transactions {last} and {next}; choose one of these"),
        };
        return Ok(Err(why));
    }

    match next {
        Some(first) => Ok(Err(format!("the backup begins with transaction {first}"))),
        None => Ok(Err(NOTHING_INTACT.to_owned())),
    }
}

/// Looks for a moment. Returns a message if the backup does not have it.
fn find_time(
    bases: Vec<Base>,
    time_ms: i64,
    verifier: &Verifier,
    warn: &mut dyn FnMut(&str),
) -> Result<Result<RestorePoint, String>, Failure> {
    // The first state of the last base that was scanned.
    let mut next: Option<Timed> = None;
    // The best restore point so far, and the time of its last transaction.
    let mut found: Option<(RestorePoint, i64)> = None;

    for base in bases {
        let mut is_other_history = false;
        if found.is_some()
            && let Some(next) = next
        {
            is_other_history = match last_zxid(&base) {
                Ok(last) => last > next.zxid,
                Err(error) => {
                    warn(&format!("{error}; skipping this part of the backup"));
                    continue;
                }
            };
            // The moment had passed before that base began, so this one may have it, too.
            if !is_other_history && next.time_ms <= time_ms {
                continue;
            }
        }

        let scan = match Scan::verified(&base, Target::At(time_ms), verifier, warn) {
            Err(error) if found.is_some() => {
                warn(&format!("{error}; skipping this part of the backup"));
                continue;
            }
            scan => scan?,
        };
        let Some(scan) = scan else { continue };
        let newer_base_start = next.replace(scan.first);
        let Some((candidate, others)) = scan.passes.end() else { continue };
        let Timed { zxid: upto, time_ms: passed_ms } = candidate;

        // The history that was given up counts as long as it went on.
        let may_be_uncommitted = verifier.manifest.end_of(&base).is_some_and(|end| upto > end.committed());
        let is_better =
            |best_ms: i64| is_other_history && !may_be_uncommitted && upto < scan.last && passed_ms > best_ms;
        match &mut found {
            None => {
                if upto == scan.last
                    && let Some(Timed { zxid: next, time_ms: next_ms }) = newer_base_start
                {
                    return Ok(Err(format!(
                        "the backup has a gap between transactions {upto} ({}) and {next} ({}); choose one of these \
                         with --zxid",
                        format_ms(passed_ms),
                        format_ms(next_ms)
                    )));
                }
                let end_ms = verifier.manifest.complete_at_ms.unwrap_or_default().max(passed_ms);
                if upto == scan.last && time_ms > end_ms {
                    let why = format!("the backup ends at {}", format_ms(end_ms));
                    if !verifier.allow_incomplete {
                        return Ok(Err(format!("{why}; use a later one, or leave out --time to get its latest state")));
                    }
                    warn(&why);
                }
                found = Some((RestorePoint { base, tree: scan.tree, replay: scan.replay, upto, others }, passed_ms));
            }
            Some((_, best_ms)) if is_better(*best_ms) => {
                found = Some((RestorePoint { base, tree: scan.tree, replay: scan.replay, upto, others }, passed_ms));
            }
            Some((found, _)) if !is_other_history => found.others.push(candidate),
            Some(_) => {}
        }
    }

    if let Some((found, _)) = found {
        return Ok(Ok(found));
    }
    let why = match next {
        Some(first) => format!("the backup begins at {}, with transaction {}", format_ms(first.time_ms), first.zxid),
        None => NOTHING_INTACT.to_owned(),
    };
    Ok(Err(why))
}

/// The last transaction of a base, from the end of its log.
fn last_zxid(base: &Base) -> Result<Zxid, Failure> {
    if !base.has_log()? {
        return base.start();
    }

    let mut log = LiveLogReader::open(&base.log(), Zxid(i64::MAX))?;
    while log.next_batch(|_| ())?.is_continue() {}
    Ok(log.last().max(base.start()?))
}

/// What a base has.
struct Scan {
    /// The tree of its snapshot.
    tree: Tree,
    replay: Replay,
    /// The first state that can be restored.
    first: Timed,
    last: Zxid,
    passes: Passes,
}

impl Scan {
    /// Checks and reads a base. Returns `None` if damage that the operator has accepted leaves nothing of it.
    fn verified(
        base: &Base,
        target: Target,
        verifier: &Verifier,
        warn: &mut dyn FnMut(&str),
    ) -> Result<Option<Scan>, Failure> {
        let damage = match verifier.manifest.missing_from(base)? {
            Some(why) => why,
            None => match Scan::of(base, target, Replay::Whole) {
                Ok(scan) => return Ok(Some(scan)),
                Err(failure) => failure.to_string(),
            },
        };
        verifier.report_damage(&damage, warn)?;

        let why = match Scan::of(base, target, Replay::IntactPrefix) {
            Ok(scan) if scan.last > Zxid::ZERO => return Ok(Some(scan)),
            Ok(_) => format!("{}: no transaction can be restored", base.dir.display()),
            Err(failure) => failure.to_string(),
        };
        warn(&format!("{why}; skipping this part of the backup"));
        Ok(None)
    }

    /// Reads a base, to find out whether it has the `target`.
    fn of(base: &Base, target: Target, replay: Replay) -> Result<Scan, Failure> {
        let (tree, first, taken_ms) = match base.snapshot()? {
            Some(path) => {
                let (mut tree, summary) = load(&path, 0, |_| ())?;
                let Footer { start, end, .. } = summary.footer;
                let mut first = end;

                // An empty range may be that of a leader's snapshot, whose real end earlier releases did not record.
                // Deriving it takes a replay, and it is never later than the newest transaction.
                if start == end && replay == Replay::Whole && !matches!(target, Target::Newest) && base.has_log()? {
                    first = derive_fuzzy_end(tree, &base.log())?;
                    (tree, _) = load(&path, 0, |_| ())?;
                }
                if start == end && replay == Replay::IntactPrefix {
                    first = first.max(tree.newest_write());
                }
                (tree, first, Some(summary.header.wall_ms))
            }
            None => (Tree::new(0), Zxid::ZERO, None),
        };

        let start = tree.last_applied();
        let mut passes = Passes::new(if let Target::At(time_ms) = target { time_ms } else { i64::MAX });
        let mut first_ms = None;
        // A snapshot that was taken while clients wrote is complete only with a part of the log.
        if first == start
            && let Some(taken_ms) = taken_ms
        {
            first_ms = Some(taken_ms);
            passes.add(Timed { zxid: start, time_ms: taken_ms });
        }

        let last = replay.run(base, start, |record| {
            let header = &record.entry.header;
            if header.zxid >= first {
                first_ms.get_or_insert(header.time_ms);
                passes.add(Timed { zxid: header.zxid, time_ms: header.time_ms });
            }
        })?;

        if last < first {
            let why = format!("the snapshot needs the log up to transaction {first}, but that ends with {last}");
            return Err(Failure::Failed(format!("{}: {why}", base.dir.display())));
        }

        let first = Timed { zxid: first, time_ms: first_ms.or(taken_ms).unwrap_or_default() };
        Ok(Scan { tree, replay, first, last, passes })
    }
}

/// The transactions after which the clock passed a moment. There is one, unless the clock went back.
pub(super) struct Passes {
    time_ms: i64,
    /// The last transaction, if it is not later than the moment.
    before: Option<Timed>,
    /// The newest ones, oldest first.
    passed: Vec<Timed>,
}

impl Passes {
    pub(super) fn new(time_ms: i64) -> Passes {
        Passes { time_ms, before: None, passed: Vec::new() }
    }

    pub(super) fn add(&mut self, next: Timed) {
        if next.time_ms <= self.time_ms {
            self.before = Some(next);
        } else {
            self.pass();
        }
    }

    fn pass(&mut self) {
        self.passed.extend(self.before.take());
        if self.passed.len() > OTHERS_MAX + 1 {
            self.passed.remove(0);
        }
    }

    /// Ends with the last transaction. If it is not later than the moment, it counts, too. Returns the newest one, and
    /// then the others, newest first. `None` if all transactions are later.
    pub(super) fn end(mut self) -> Option<(Timed, Vec<Timed>)> {
        self.pass();
        let newest = self.passed.pop()?;
        self.passed.reverse();
        Some((newest, self.passed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The numbers of the transactions with these times that are the last ones before time 10.
    fn passes(times: &[i64]) -> Vec<i64> {
        let mut passes = Passes::new(10);
        for (zxid, &time_ms) in (1..).zip(times) {
            passes.add(Timed { zxid: Zxid(zxid), time_ms });
        }
        let (newest, others) = passes.end().unzip();
        newest.into_iter().chain(others.unwrap_or_default()).map(|timed| timed.zxid.0).collect()
    }

    #[test]
    fn the_last_transaction_that_is_not_later_counts_and_earlier_ones_are_known() {
        assert_eq!(passes(&[7, 8, 10, 10, 11]), [4]);
        assert_eq!(passes(&[7, 8]), [2]);
        assert!(passes(&[11, 12]).is_empty());
        assert_eq!(passes(&[90, 91, 7, 8, 12]), [4], "the clock was ahead at first");
        assert_eq!(passes(&[7, 90, 91, 8, 12]), [4, 1], "the clock was ahead for a while");
        assert_eq!(passes(&[7, 12, 13, 9, 10]), [5, 1], "the clock was set back");
        assert_eq!(passes(&[1, 11].repeat(100)), [199, 197, 195, 193, 191]);
    }
}
