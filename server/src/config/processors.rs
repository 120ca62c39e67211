//! CPU lists in the kernel's format, such as `0,2-5`.

/// The number of processors that Linux's `cpu_set_t` can hold.
const COUNT_MAX: usize = 1024;

/// Parses a list, and keeps its order. `None` if it is empty, invalid, or has a processor twice.
pub(crate) fn parse(list: &str) -> Option<Vec<usize>> {
    let mut all = Vec::new();
    for part in list.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let first: usize = first.trim().parse().ok()?;
        let last: usize = last.trim().parse().ok()?;

        let is_new = |processor: usize| processor < COUNT_MAX && !all.contains(&processor);
        if first > last || !(first..=last).all(is_new) {
            return None;
        }
        all.extend(first..=last);
    }
    Some(all)
}

/// Writes a list, and keeps its order.
pub(crate) fn listed(processors: impl IntoIterator<Item = usize>) -> String {
    let mut ranges: Vec<(usize, usize)> = Vec::new();
    for processor in processors {
        match ranges.last_mut() {
            Some((_, last)) if *last + 1 == processor => *last = processor,
            _ => ranges.push((processor, processor)),
        }
    }

    let range =
        |(first, last): (usize, usize)| if first == last { first.to_string() } else { format!("{first}-{last}") };
    ranges.into_iter().map(range).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_written_as_it_is_read() {
        for list in ["3", "5,0-2,7-8"] {
            assert_eq!(parse(list).map(listed).as_deref(), Some(list));
        }
        assert_eq!(parse("2 - 3, 5"), Some(vec![2, 3, 5]));
        for wrong in ["", "off", "5-2", "0-3,2", "0-1024", "1,,2"] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }
}
