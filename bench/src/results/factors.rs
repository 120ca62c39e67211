//! Finds the factors in which the rows of a table differ, so that each gets a column and no two rows look the same.

use crate::host::format::Format;
use corral_engine::disk::filesystem::FileSystem;
use corral_measure::statistics::once;

/// The factors of one row, each with its name. A factor that does not apply to the row is left out.
pub(crate) type Factors = Vec<(String, String)>;

const FILE_SYSTEM: &str = "file system";
/// These are lists, of which only the items that differ between file systems of the same kind are shown.
const LISTS: [&str; 2] = ["mount options", "mkfs options"];

/// The factors that describe a file system.
pub(crate) fn of_file_system(system: Option<&FileSystem>, format: Option<&Format>) -> Factors {
    let Some(system) = system else { return Vec::new() };
    let mut choices = Vec::new();
    if let Some(Format { block_bytes, cluster_bytes, features, .. }) = format {
        choices.push(format!("block={block_bytes}"));
        choices.extend(cluster_bytes.map(|bytes| format!("cluster={bytes}")));
        choices.extend(features.iter().flatten().cloned());
    }
    let factors =
        [(FILE_SYSTEM, system.kind.clone()), (LISTS[0], system.options.clone()), (LISTS[1], choices.join(","))];
    factors.map(|(name, value)| (name.to_owned(), value)).into()
}

/// The names of the factors that vary, and their values in each row.
#[derive(Debug, Default)]
pub(crate) struct Columns {
    pub head: Vec<String>,
    pub rows: Vec<Vec<String>>,
}

impl Columns {
    pub(crate) fn of(all: &[Factors]) -> Columns {
        let mut columns = Columns { head: Vec::new(), rows: vec![Vec::new(); all.len()] };
        for name in once(all.iter().flatten().map(|(name, _)| name)) {
            let values: Vec<Option<String>> = all.iter().map(|factors| shown(factors, name, all)).collect();
            let first = values.iter().flatten().next();
            if values.iter().flatten().any(|value| Some(value) != first) {
                columns.head.push(name.clone());
                for (row, value) in columns.rows.iter_mut().zip(values) {
                    row.push(value.unwrap_or_default());
                }
            }
        }
        columns
    }
}

fn value<'a>(factors: &'a Factors, name: &str) -> Option<&'a str> {
    factors.iter().find(|(own, _)| own == name).map(|(_, value)| value.as_str())
}

/// The value of a factor in a row that stands among `all`.
fn shown(factors: &Factors, name: &str, all: &[Factors]) -> Option<String> {
    let own = value(factors, name)?;
    if !LISTS.contains(&name) {
        return Some(own.to_owned());
    }

    let same_kind = all.iter().filter(|other| value(other, FILE_SYSTEM) == value(factors, FILE_SYSTEM));
    let lists = same_kind.filter_map(|other| value(other, name));
    let differs = |item: &&str| lists.clone().any(|list| list.split(',').all(|other| other != *item));
    Some(own.split(',').filter(differs).collect::<Vec<_>>().join(","))
}
