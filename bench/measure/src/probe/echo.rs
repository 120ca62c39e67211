//! Measures a message to another thread and back: TCP over loopback, without a server.
//!
//! One client's synchronous write needs at least one echo and one durable append. So the sum of the two is
//! the target for its latency.
//!
//! **Not here**: the disk.

#![expect(clippy::disallowed_methods, reason = "latency is measured here, and the other side is a thread")]

use super::sample::Sample;
use crate::load::alarm::Alarm;
use crate::statistics::histogram::histogram;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

/// Size of the message: about a `setData` of 100 bytes on the wire.
pub const BYTES: usize = 160;
const WARM_UP: u32 = 20;

/// Sends messages and waits for each reply, for `time`. With a `pause`, both threads sleep before each message, and the
/// latency counts from the end of the pause, so it includes the time in which they wake up.
pub fn measure(time: Duration, pause: Option<Duration>, stop: &AtomicBool) -> io::Result<Sample> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let mut stream = TcpStream::connect(listener.local_addr()?)?;
    let (other, _) = listener.accept()?;
    stream.set_nodelay(true)?;
    other.set_nodelay(true)?;
    let thread = thread::Builder::new().name("echo".to_owned()).spawn(move || send_back(other))?;

    let mut message = [7; BYTES];
    let mut echo = || -> io::Result<()> {
        stream.write_all(&message)?;
        stream.read_exact(&mut message)
    };
    for _ in 0..WARM_UP {
        echo()?;
    }

    let alarm = Alarm::new()?;
    let mut latencies = histogram();
    let start = Instant::now();
    let mut now = start;
    while now - start < time && !stop.load(Relaxed) {
        let due = now + pause.unwrap_or_default();
        if pause.is_some() {
            alarm.sleep_until(due)?;
        }
        echo()?;
        now = Instant::now();
        latencies.saturating_record((now - due).as_nanos() as u64);
    }

    drop(stream);
    // The thread ends when the connection is closed.
    let _ = thread.join();
    Ok(Sample { latencies, seconds: (now - start).as_secs_f64(), cpu_us: 0.0 })
}

/// Sends messages to itself, for `time`. Nobody has to wake up, so this is the CPU time of a message.
pub fn measure_message(time: Duration, stop: &AtomicBool) -> io::Result<Sample> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let mut stream = TcpStream::connect(listener.local_addr()?)?;
    let (mut other, _) = listener.accept()?;
    stream.set_nodelay(true)?;

    let mut message = [7; BYTES];
    let is_over = |_, elapsed| elapsed >= time || stop.load(Relaxed);
    Sample::back_to_back(is_over, || stream.write_all(&message).and_then(|()| other.read_exact(&mut message)))
}

fn send_back(mut stream: TcpStream) {
    let mut message = [0; BYTES];
    while stream.read_exact(&mut message).and_then(|()| stream.write_all(&message)).is_ok() {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_come_back() {
        let should_continue = AtomicBool::new(false);
        let sample = measure(Duration::from_millis(20), None, &should_continue).unwrap();
        assert!(!sample.latencies.is_empty(), "{sample:?}");
        assert!(sample.latencies.min() > 0, "{sample:?}");
        assert!(sample.seconds >= 0.02, "{sample:?}");
        // The round trips follow each other without a gap, so their latencies add up to the measured time.
        let sum_s = sample.latencies.mean() * sample.latencies.len() as f64 / 1e9;
        assert!((sum_s / sample.seconds - 1.0).abs() < 0.002, "{sample:?}");
        let slept = measure(Duration::from_millis(20), Some(Duration::from_millis(1)), &should_continue).unwrap();
        assert!((1..=20).contains(&slept.latencies.len()), "one in each ms, and the pause does not count: {slept:?}");
    }
}
