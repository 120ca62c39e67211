//! Decides on each core which operations are sampled. One that is not costs a subtraction.
//!
//! Random points fall on the running total of the weights, and a request that contains one is selected. Their distance
//! follows the load, so that a busy core takes no more samples than a moderately busy one.
//!
//! **Invariant**: a core waits for the shared samples only when `PENDING_MAX` of its own have queued up.

use super::activity::Activity;
use super::ranking::{Load, Measure};
use super::reservoir::{Reservoir, Sample};
use crate::stages::client::Client;
use corral_proto::{ErrorCode, OpCode};
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

/// A longer path is cut off, and counts for its ancestors.
pub const PATH_BYTES_MAX: usize = 256;
const PENDING_MAX: usize = 1024;
/// Under a steady load, a core takes at most this many samples of each measure.
const SAMPLES_PER_SECOND: f32 = 2000.0;

/// A path as a client has sent it, as bounded text.
pub(crate) fn shortened(path: &[u8]) -> Cow<'_, str> {
    if path.len() <= PATH_BYTES_MAX
        && let Ok(text) = str::from_utf8(path)
    {
        return text.into();
    }

    let text = String::from_utf8_lossy(&path[..path.len().min(PATH_BYTES_MAX + 1)]);
    if text.len() <= PATH_BYTES_MAX {
        return text;
    }
    format!("{}…", &text[..text.floor_char_boundary(PATH_BYTES_MAX)]).into()
}

/// The samples of all cores. A clone shares them.
#[derive(Clone)]
pub struct Samples(Arc<Mutex<[Reservoir; Measure::ALL.len()]>>);

impl Samples {
    /// With this capacity, a share of 2 % has a standard error of a twentieth.
    pub const CAPACITY: usize = 20_000;

    /// Keeps up to `capacity` samples for each measure. The two kinds of failures get half of that each.
    pub fn new(capacity: usize) -> Samples {
        let reservoir = |measure| match measure {
            Measure::Errors | Measure::Rejections => Reservoir::new(capacity / 2),
            _ => Reservoir::new(capacity),
        };
        Samples(Arc::new(Mutex::new(Measure::ALL.map(reservoir))))
    }

    pub fn bytes(&self) -> usize {
        self.0.lock().iter().map(Reservoir::bytes).sum()
    }

    /// The load of the minute before `now`. This takes some milliseconds, so it is not for a core.
    pub fn load(&self, now: Duration) -> Load {
        let samples = Measure::ALL.map(|measure| self.0.lock()[measure as usize].read(now));
        Load::of(&samples, now)
    }
}

/// What a client has done or was sent, and on which path.
#[derive(Clone, Copy)]
pub(crate) struct Operation<'a> {
    pub(crate) activity: Activity,
    pub(crate) path: &'a [u8],
}

impl Operation<'_> {
    #[inline(always)]
    pub(crate) fn request(op: OpCode, path: &[u8]) -> Operation<'_> {
        Operation { activity: Activity::Request(op), path }
    }
}

/// An operation, or a whole multi, that was selected for a closer look.
#[derive(Clone, Copy)]
pub(crate) struct Selected {
    measure: Measure,
    /// The reciprocal of the probability of that.
    pub(crate) scale: f32,
    error: Option<ErrorCode>,
}

/// The state of one measure on one core.
#[derive(Clone, Copy, Default)]
struct Stream {
    /// The weight up to the next point.
    remaining: i64,
    /// The mean distance of the points. With zero, everything is selected.
    distance: f32,
    /// The least weight that a sample stands for in this second.
    weight_min: f32,
    /// The estimated weight of this second so far.
    total: f32,
    /// That of the reservoir, as last seen. It may be too low, which only costs time.
    threshold: f32,
}

impl Stream {
    fn draw_next_point(&mut self, random: &mut SmallRng) {
        // Twice as many points as samples keep the selection from adding variance.
        let distance = self.weight_min.max(self.threshold) / 2.0;
        self.distance = if distance < 1.0 { 0.0 } else { distance };
        self.remaining = (-self.distance * (1.0 - random.random::<f32>()).ln()) as i64;
    }
}

pub(crate) struct Sampler {
    shared: Samples,
    random: SmallRng,
    second: u64,
    streams: [Stream; Measure::ALL.len()],
    /// Samples for which the lock was not free, each with its second and its path.
    pending: Vec<(Measure, u64, Sample, String)>,
}

impl Sampler {
    /// Each core needs its own `seed`.
    pub(crate) fn new(shared: Samples, seed: u64) -> Sampler {
        Sampler {
            shared,
            random: SmallRng::seed_from_u64(seed),
            second: 0,
            streams: Default::default(),
            pending: Vec::new(),
        }
    }

    /// Selects a request at random, in proportion to `weight`, which need only be an estimate for the total of its
    /// operations. The caller then offers each of them.
    #[inline(always)]
    pub(crate) fn select(&mut self, now: Duration, measure: Measure, weight: usize) -> Option<Selected> {
        self.advance_to(now);
        let stream = &mut self.streams[measure as usize];
        stream.remaining -= weight as i64;
        if stream.remaining >= 0 { None } else { Some(self.on_point(measure, weight)) }
    }

    /// The same for an operation that has failed.
    #[inline(always)]
    pub(crate) fn select_failure(&mut self, now: Duration, error: ErrorCode) -> Option<Selected> {
        let selected = self.select(now, Measure::of_failure(error), 1)?;
        Some(Selected { error: Some(error), ..selected })
    }

    /// Selects the failure of a request that was itself selected with this [`Selected::scale`].
    pub(crate) fn inherit_failure(&mut self, now: Duration, error: ErrorCode, scale: f32) -> Selected {
        self.advance_to(now);
        Selected { measure: Measure::of_failure(error), scale, error: Some(error) }
    }

    #[inline(always)]
    fn advance_to(&mut self, now: Duration) {
        if now.as_secs() > self.second {
            self.begin_second(now.as_secs());
        }
    }

    #[cold]
    fn on_point(&mut self, measure: Measure, weight: usize) -> Selected {
        let stream = &mut self.streams[measure as usize];
        let probability = -(-(weight as f32) / stream.distance).exp_m1();
        stream.draw_next_point(&mut self.random);
        Selected { measure, scale: probability.recip(), error: None }
    }

    #[cold]
    fn begin_second(&mut self, second: u64) {
        let is_next = std::mem::replace(&mut self.second, second) + 1 == second;
        for stream in &mut self.streams {
            let weight_min = if is_next { stream.total / SAMPLES_PER_SECOND } else { 0.0 };
            *stream = Stream { weight_min, ..Stream::default() };
            stream.draw_next_point(&mut self.random);
        }
    }

    /// Offers an operation of a selected request.
    pub(crate) fn offer(&mut self, selected: Selected, weight: usize, client: &Arc<Client>, what: Operation<'_>) {
        let Operation { activity, path } = what;
        let Selected { measure, scale, error } = selected;
        let stream = &mut self.streams[measure as usize];
        let weight = weight as f32 * scale;
        stream.total += weight;

        let priority = weight / (1.0 - self.random.random::<f32>());
        if priority < stream.weight_min.max(stream.threshold) {
            return;
        }

        let weight = weight.max(stream.weight_min);
        let sample = Sample { priority, weight, activity, error, client: client.clone() };
        match self.shared.0.try_lock() {
            Some(mut reservoirs) => {
                stream.threshold = reservoirs[measure as usize].insert(self.second, sample, &shortened(path));
            }
            None => self.pending.push((measure, self.second, sample, shortened(path).into_owned())),
        }
        self.flush();
    }

    /// Hands the pending samples over, unless that would mean waiting.
    pub(crate) fn flush(&mut self) {
        let locked = match self.pending.len() {
            0 => None,
            PENDING_MAX.. => Some(self.shared.0.lock()),
            _ => self.shared.0.try_lock(),
        };
        let Some(mut reservoirs) = locked else { return };

        for (measure, second, sample, path) in self.pending.drain(..) {
            reservoirs[measure as usize].insert(second, sample, &path);
        }
    }
}
