//! The sizes of values: one size, a range, or several of them with shares.
//!
//! **Invariant**: there is at least one size, and all shares are positive.

use rand::RngExt;
use rand::rngs::SmallRng;
use std::fmt;
use std::str::FromStr;

const SIZE_MAX: usize = 64 << 20;

/// Sizes with their shares, such as `100`, `100-2000` or `100:9,1000-4000:1`.
#[derive(Clone, Debug, PartialEq)]
pub struct ValueSizes(Vec<Part>);

#[derive(Clone, Debug, PartialEq)]
struct Part {
    min: usize,
    max: usize,
    share: f64,
}

impl ValueSizes {
    pub fn between(min: usize, max: usize) -> ValueSizes {
        ValueSizes(vec![Part { min, max, share: 1.0 }])
    }

    pub fn max(&self) -> usize {
        self.0.iter().map(|part| part.max).max().unwrap_or(0)
    }

    pub fn mean(&self) -> f64 {
        let total: f64 = self.0.iter().map(|part| part.share).sum();
        self.0.iter().map(|part| part.share / total * (part.min + part.max) as f64 / 2.0).sum()
    }

    pub fn choose(&self, rng: &mut SmallRng) -> usize {
        let mut part = &self.0[0];
        if self.0.len() > 1 {
            let mut draw = rng.random::<f64>() * self.0.iter().map(|part| part.share).sum::<f64>();
            for next in &self.0 {
                part = next;
                draw -= next.share;
                if draw < 0.0 {
                    break;
                }
            }
        }
        if part.min == part.max { part.min } else { rng.random_range(part.min..=part.max) }
    }
}

impl From<usize> for ValueSizes {
    fn from(size: usize) -> ValueSizes {
        ValueSizes::between(size, size)
    }
}

impl FromStr for ValueSizes {
    type Err = String;

    fn from_str(text: &str) -> Result<ValueSizes, String> {
        let part = |text: &str| {
            let (sizes, share) = text.split_once(':').unwrap_or((text, "1"));
            let (min, max) = sizes.split_once('-').unwrap_or((sizes, sizes));
            let part = Part { min: min.parse().ok()?, max: max.parse().ok()?, share: share.parse().ok()? };
            let is_valid = part.min <= part.max && part.max <= SIZE_MAX && part.share > 0.0 && part.share.is_finite();
            is_valid.then_some(part)
        };
        let parts: Option<Vec<Part>> = text.split(',').map(part).collect();
        parts.map(ValueSizes).ok_or_else(|| {
            format!("expected sizes up to {SIZE_MAX} bytes, such as 100, 100-2000 or 100:9,1000-4000:1 (with weights)")
        })
    }
}

impl fmt::Display for ValueSizes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let part = |Part { min, max, share }: &Part| {
            let sizes = if min == max { min.to_string() } else { format!("{min}-{max}") };
            if self.0.len() > 1 { format!("{sizes}:{share}") } else { sizes }
        };
        f.write_str(&Vec::from_iter(self.0.iter().map(part)).join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng;

    #[test]
    fn sizes_are_parsed_and_printed_alike() {
        for text in ["0", "100", "100-2000", "100:9,1000-4000:1", "1:0.5,2:0.25"] {
            assert_eq!(text.parse::<ValueSizes>().unwrap().to_string(), text);
        }
        for text in ["", "a", "5-4", "-1", "100:0", "100:nan", "1,,2", "99999999999", "10-", "1:2:3"] {
            assert!(text.parse::<ValueSizes>().is_err(), "{text}");
        }
    }

    #[test]
    fn sizes_have_their_shares() {
        let sizes: ValueSizes = "10:9,1000-2000:1".parse().unwrap();
        let mut rng = SmallRng::seed_from_u64(1);
        let all: Vec<usize> = (0..10_000).map(|_| sizes.choose(&mut rng)).collect();
        let small = all.iter().filter(|size| **size == 10).count();
        assert!(small.abs_diff(9_000) < 150, "{small}");
        assert!(all.iter().all(|size| *size == 10 || (1000..=2000).contains(size)));
        assert_eq!(sizes.max(), 2000);
    }
}
