//! A property test of startup. It injects faults into the directories of real servers, and checks that:
//!
//! 1. The server has every acknowledged write, or refuses to start, or is a member that does not vote until it has
//!    resynchronized. A loss is excused only if no remaining file proves it, and such cases must be few.
//! 2. Verify, repair, backup and export agree with what the server then does.
//! 3. Neither these tools nor a refused start change the data.
//! 4. The remedy in a refusal leads to a running server.
//!
//! | Variable | Effect |
//! |---|---|
//! | `CORRAL_TEST_SEED` | Chooses the numbers of writes and the corrupt bytes. The servers choose when to take snapshots |
//! | `CORRAL_STARTUP_CASE` | Runs only the cases whose names begin like this. A failure prints its name |
//! | `CORRAL_STARTUP_PROGRAMS` | A directory with the server and the tool of another release |

#![expect(clippy::disallowed_methods, reason = "the environment selects the seed and the case")]

mod base;
mod faults;
mod host;
mod image;
mod operator;
mod oracle;
mod properties;

use base::{Base, Shape};
use corral_engine::disk::filesystem::free_bytes;
use faults::Fault;
use image::Image;
use parking_lot::Mutex;
use properties::{Case, Outcome};
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The threads mostly wait for processes.
const THREADS_MAX: u64 = 4;
/// The space that a thread needs in `/dev/shm`, of which a container has 64 MiB.
const BYTES_PER_THREAD: u64 = 24 << 20;

/// The share of the cases in which a loss may be excused.
const EXCUSED_PERCENT_MAX: usize = 3;

/// One in so many pairs gets the slower checks, which all single faults get.
const THOROUGH_PAIRS: u64 = 16;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    Singles,
    Pairs,
}

#[test]
fn every_single_fault() {
    check(Scope::Singles);
}

#[test]
#[ignore = "takes minutes; `.ci/full scale` runs it"]
fn every_pair_of_faults() {
    check(Scope::Pairs);
}

fn check(scope: Scope) {
    let seed = std::env::var("CORRAL_TEST_SEED").map_or(1, |text| text.parse().expect("a number"));
    let only = std::env::var("CORRAL_STARTUP_CASE").ok();
    let campaign = Campaign { scope, seed, only, counts: Mutex::default() };

    let free = free_bytes("/dev/shm".as_ref()).unwrap().unwrap_or(u64::MAX);
    let shapes = Mutex::new(Shape::all().into_iter());
    let next_shape = || shapes.lock().next();
    std::thread::scope(|threads| {
        for _ in 0..(free / BYTES_PER_THREAD).clamp(1, THREADS_MAX) {
            threads.spawn(|| {
                while let Some(shape) = next_shape() {
                    campaign.check_shape(shape);
                }
            });
        }
    });

    let counts = campaign.counts.into_inner();
    let total: usize = counts.values().sum();
    println!("{total} cases: {counts:?}");
    assert!(total > 0, "this test has no such case");
    assert_eq!(counts.get(&Outcome::Failed), None, "each failure is printed with the variables that repeat it");

    if campaign.only.is_none() {
        let excused = counts.iter().filter(|(outcome, _)| matches!(outcome, Outcome::Excused));
        let excused: usize = excused.map(|(_, count)| count).sum();
        assert!(excused * 100 <= total * EXCUSED_PERCENT_MAX, "{excused} losses are excused");

        for outcome in [Outcome::Complete, Outcome::Refused, Outcome::Resynchronized] {
            assert!(counts.contains_key(&outcome), "no case is {outcome:?}");
        }
    }
}

struct Campaign {
    scope: Scope,
    seed: u64,
    only: Option<String>,
    counts: Mutex<BTreeMap<Outcome, usize>>,
}

impl Campaign {
    fn check_shape(&self, shape: Shape) {
        if self.only.as_ref().is_some_and(|only| !shape.to_string().starts_with(only.split(':').next().unwrap())) {
            return;
        }

        // Syncs cost nothing in memory, and no case depends on them.
        let dir = tempfile::tempdir_in("/dev/shm").expect("this test needs a tmpfs at /dev/shm");
        let base = Base::new(shape, dir.path(), self.seed);
        let faults = faults::all(&base, self.seed);

        for (name, image) in self.faulty_images(&base.current, &faults) {
            let name = format!("{shape}:{name}");
            if self.only.as_ref().is_none_or(|only| name.starts_with(only)) {
                let outcome = self.check_case(&base, &name, &image);
                *self.counts.lock().entry(outcome).or_default() += 1;
            }
        }
        println!("{shape} is done");
    }

    fn faulty_images(&self, intact: &Image, faults: &[Fault]) -> Vec<(String, Image)> {
        let mut singles = Vec::new();
        for fault in faults {
            let mut image = intact.clone();
            fault.apply(&mut image);
            singles.push((fault.name.clone(), image));
        }

        if self.scope == Scope::Singles {
            singles.push(("intact".to_owned(), intact.clone()));
            return singles;
        }

        let mut pairs = Vec::new();
        for (index, (first, single)) in singles.iter().enumerate() {
            for second in &faults[index + 1..] {
                let name = format!("{first}+{}", second.name);
                let mut image = single.clone();
                second.apply(&mut image);

                // One fault can mask the other.
                if singles.iter().all(|(_, single)| *single != image) {
                    pairs.push((name, image));
                }
            }
        }
        pairs
    }

    /// A number below `bound` that depends only on the name and the seed.
    fn draw(&self, name: &str, bound: u64) -> u64 {
        u64::from(crc32c::crc32c(name.as_bytes())).wrapping_add(self.seed) % bound
    }

    fn check_case(&self, base: &Base, name: &str, image: &Image) -> Outcome {
        let is_sampled = self.draw(name, THOROUGH_PAIRS) == 0;
        let mut case = Case { base, is_thorough: self.scope == Scope::Singles || is_sampled, violations: Vec::new() };

        let outcome = catch_unwind(AssertUnwindSafe(|| case.check(image))).unwrap_or_else(|panic| {
            case.violations.push(format!("panic: {:?}", panic.downcast_ref::<String>()));
            Outcome::Failed
        });
        if *image == base.current && outcome != Outcome::Complete {
            case.violations.push(format!("durability: an intact directory is {outcome:?}"));
        }

        if matches!(outcome, Outcome::Excused) {
            println!("{name}: {outcome:?}");
        }
        for violation in &case.violations {
            println!("FAILED CORRAL_TEST_SEED={} CORRAL_STARTUP_CASE={name} {}", self.seed, violation.trim_end());
        }
        if case.violations.is_empty() { outcome } else { Outcome::Failed }
    }
}
