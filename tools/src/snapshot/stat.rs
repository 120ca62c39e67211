//! `corral-tool snapshot stat`: shows which parts of the tree have the most nodes and bytes.
//!
//! **Invariant**: memory is bounded by the number of subtrees down to `--depth` and by `--top`, not by the
//! number of nodes.

use super::source;
use crate::failure::Failure;
use crate::notation::plain;
use corral_engine::snapshot::reader::{SnapshotItem, read};
use corral_server::admin::usage::most_specific;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::PathBuf;

/// Options of `corral-tool snapshot stat`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// The snapshot file
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Count subtrees down to this depth below the root
    #[arg(long, value_name = "N", default_value = "2")]
    depth: usize,
    /// How many subtrees and nodes each ranking lists
    #[arg(long, value_name = "N", default_value = "20", value_parser = clap::value_parser!(u16).range(1..))]
    top: u16,
}

/// Totals of a subtree, including its root.
#[derive(Clone, Copy, Debug, Default)]
struct Count {
    nodes: u64,
    ephemerals: u64,
    data_bytes: u64,
    path_bytes: u64,
}

pub fn run(options: &Options, out: &mut dyn Write, warn: &mut dyn FnMut(&str)) -> Result<(), Failure> {
    let file = source::file(&options.file)?;
    let top = usize::from(options.top);

    let mut subtrees: BTreeMap<String, Count> = BTreeMap::new();
    // The largest nodes, smallest first. A path that the file has twice may be listed twice.
    let mut largest: BTreeSet<(u64, String)> = BTreeSet::new();
    let summary = read(&file, |item| {
        let SnapshotItem::Node(path, image) = item else { return Ok(()) };
        let bytes = image.data.map_or(0, |data| data.len() as u64);

        for root in subtree_roots(path, options.depth) {
            let count = match subtrees.get_mut(root) {
                Some(count) => count,
                None => subtrees.entry(root.to_owned()).or_default(),
            };
            count.nodes += 1;
            count.ephemerals += u64::from(image.stat.owner.is_session());
            count.data_bytes += bytes;
            count.path_bytes += path.len() as u64;
        }

        if largest.len() < top || largest.first().is_some_and(|(least, _)| *least < bytes) {
            largest.insert((bytes, path.to_owned()));
            if largest.len() > top {
                largest.pop_first();
            }
        }
        Ok(())
    })?;

    print_subtrees(subtrees, top, out)?;
    writeln!(out, "\n{:>12}  LARGEST NODES", "DATA BYTES")?;
    for (bytes, path) in largest.iter().rev() {
        writeln!(out, "{bytes:>12}  {}", plain(path))?;
    }

    if let Some(warning) = source::fuzzy(&summary) {
        warn(&warning);
    }
    Ok(())
}

/// The roots of the subtrees that contain `path`, down to `depth` levels below `/`.
fn subtree_roots(path: &str, depth: usize) -> impl Iterator<Item = &str> {
    let ancestor_ends = path.char_indices().skip(1).filter_map(|(at, c)| (c == '/').then_some(at));
    let own_end = (path.len() > 1).then_some(path.len());
    let ends = ancestor_ends.chain(own_end).take(depth);
    std::iter::once(1).chain(ends).map(|end| &path[..end])
}

/// Prints the `top` subtrees with the most data, and those with the most nodes.
fn print_subtrees(subtrees: BTreeMap<String, Count>, top: usize, out: &mut dyn Write) -> Result<(), Failure> {
    let mut subtrees: Vec<(String, Count)> = subtrees.into_iter().collect();
    subtrees.sort_by_key(|(_, count)| std::cmp::Reverse((count.data_bytes, count.nodes)));
    print_table("SUBTREE", subtrees.iter().take(top), out)?;
    if subtrees.len() > top {
        writeln!(out, "{:>12} more subtrees with less data", subtrees.len() - top)?;
    }

    let most_nodes = most_specific(&subtrees, top, |(path, _)| path, |(_, count)| count.nodes as i64 - 1);
    if !most_nodes.is_empty() {
        writeln!(out)?;
        print_table("SUBTREES WITH THE MOST NODES", most_nodes.into_iter(), out)?;
    }
    Ok(())
}

fn print_table<'a>(
    title: &str,
    subtrees: impl Iterator<Item = &'a (String, Count)>,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    writeln!(out, "{:>12} {:>12} {:>14} {:>14}  {title}", "NODES", "EPHEMERAL", "DATA BYTES", "PATH BYTES")?;
    for (path, Count { nodes, ephemerals, data_bytes, path_bytes }) in subtrees {
        writeln!(out, "{nodes:>12} {ephemerals:>12} {data_bytes:>14} {path_bytes:>14}  {}", plain(path))?;
    }
    Ok(())
}
