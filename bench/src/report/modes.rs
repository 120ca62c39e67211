//! Short explanations of the I/O mode names, such as `uring-direct/dsync`, for the legend of a report.
//!
//! **Not here**: how the modes work (`engine/README.md`), and which one is best.

type Words = [(&'static str, &'static str)];

/// How writes reach the disk.
const IO: &Words = &[
    ("uring-direct", "io_uring, no page cache"),
    ("uring-buffered", "io_uring, page cache"),
    ("pwrite", "system calls, page cache unless dsync"),
];
/// How they become durable.
const SYNC: &Words = &[
    ("dsync", "a write returns once durable"),
    ("fdatasync", "a sync follows each write"),
    ("fsync", "also syncs timestamps"),
    ("none", "not durable"),
];

/// Explains the words in these names of modes, in at most two lines.
pub(crate) fn explained<'a>(modes: impl Iterator<Item = &'a str>) -> Vec<String> {
    let used: Vec<&str> = modes.flat_map(|mode| mode.split(['/', ' '])).collect();
    let line = |words: &Words| {
        let known = words.iter().filter(|(word, _)| used.contains(word));
        known.map(|(word, meaning)| format!("{word}: {meaning}")).collect::<Vec<_>>().join("; ")
    };
    [IO, SYNC].map(line).into_iter().filter(|line| !line.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_words_of_the_report_are_explained() {
        let found = explained(["pwrite/dsync log.pipelineDepth=2", "auto/auto", "apache"].into_iter());
        assert_eq!(found, ["pwrite: system calls, page cache unless dsync", "dsync: a write returns once durable"]);
        let all: Vec<&str> = IO.iter().chain(SYNC).map(|(word, _)| *word).collect();
        assert!(explained(all.into_iter()).iter().all(|line| line.len() < 150));
    }
}
