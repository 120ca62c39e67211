//! ZooKeeper's metrics for each namespace.
//!
//! **Invariant**: each has a bounded number of series ([`corral_machine::traffic::namespaces`]).

use super::{Aggregate, Listing, Metric, Value, gauge};
use crate::admin::report::{ServerInfo, ServerReport};
use corral_machine::stages::distribution::Tally;
use corral_machine::traffic::namespaces::{Namespaces, OTHER};
use std::collections::BTreeMap;

pub(super) fn all(info: &ServerInfo, report: &ServerReport, listing: Listing) -> Vec<Metric> {
    let replica = report.replica();
    let quotas = &report.quotas;
    let mut reads = tallies(report.cores.iter().map(|core| &core.namespace_reads));
    let mut writes = tallies([&replica.counters.namespace_writes]);
    let mut refusals = tallies([&replica.quota_refusals]);

    if listing == Listing::Complete {
        let used: Vec<&str> = reads.keys().chain(writes.keys()).copied().chain([OTHER]).collect();
        for namespace in used {
            reads.entry(namespace).or_default();
            writes.entry(namespace).or_default();
        }
        for (namespace, _) in quotas.count_limits.iter().chain(quotas.bytes_limits.iter()) {
            refusals.entry(namespace).or_default();
        }
    }

    let gauges = |name, help, of: &Namespaces| Metric { name, help, value: Value::GaugeOf(sums(of.iter())) };
    vec![
        summaries("read_per_namespace", "Bytes of the path and the result of each successful read.", &reads),
        summaries("write_per_namespace", "Bytes of the path and the data of each applied write.", &writes),
        gauges("quota_count_limit_per_namespace", "The sum of the quotas for nodes.", &quotas.count_limits),
        gauges("quota_bytes_limit_per_namespace", "The sum of the quotas for bytes.", &quotas.bytes_limits),
        gauges("quota_count_usage_per_namespace", "Nodes that count for a quota.", &quotas.count_usage),
        gauges("quota_bytes_usage_per_namespace", "Bytes that count for a quota.", &quotas.bytes_usage),
        Metric {
            name: "quota_exceeded_error_per_namespace",
            help: "Writes that this leader has refused because of a hard quota.",
            value: Value::CounterOf(sums(refusals)),
        },
        gauge("quota_enforced", "1 if hard quotas are enforced (enforceQuota).", u8::from(info.enforces_quotas)),
        gauge("load_sample_bytes", "Memory of the sampled operations of the last minute.", report.sample_bytes),
    ]
}

fn sums<'a>(tallies: impl IntoIterator<Item = (&'a str, Tally)>) -> Vec<(String, u64)> {
    tallies.into_iter().map(|(name, tally)| (name.to_owned(), tally.sum)).collect()
}

/// The tally of each namespace, summed over the cores.
fn tallies<'a>(cores: impl IntoIterator<Item = &'a Namespaces>) -> BTreeMap<&'a str, Tally> {
    let mut all: BTreeMap<&str, Tally> = BTreeMap::new();
    for (namespace, tally) in cores.into_iter().flat_map(Namespaces::iter) {
        let sum = all.entry(namespace).or_default();
        *sum = sum.plus(&tally);
    }
    all
}

fn summaries(name: &'static str, help: &'static str, tallies: &BTreeMap<&str, Tally>) -> Metric {
    let each = tallies.iter().map(|(namespace, tally)| (namespace.to_string(), Aggregate::numbers(tally)));
    Metric { name, help, value: Value::PercentilesOf(each.collect()) }
}
