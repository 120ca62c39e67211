//! The client side: measures round trips to a listener, modelled on the traffic between the servers of an ensemble.
//!
//! A message has the size of a proposal with a small or a large value, and its reply the size of an acknowledgement.
//! Back-to-back messages keep both hosts awake. At a fixed rate, their CPUs and network cards can enter sleep states in
//! between; such a round trip is measured from the time the message was due.
//!
//! **Invariants**: every round measures everything once, in a new order. A host that stops answering ends the
//! measurement.
//!
//! **Not here**: the protocol ([`super::wire`]).

#![expect(clippy::disallowed_methods, reason = "latency is measured here")]

use super::wire::{Message, describe_error, read_answer, read_facts, read_handshake, send_handshake};
use crate::load::alarm::Alarm;
use crate::probe::echo;
use crate::probe::sample::Sample;
use crate::statistics::histogram::histogram;
use crate::statistics::latencies::Latencies;
use crate::statistics::rounds::shuffled;
use corral_net::client::resolve;
use hdrhistogram::Histogram;
use serde::de::DeserializeOwned;
use std::io::{self, Write};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

const CONNECT_MAX: Duration = Duration::from_secs(5);
/// The other side answers one host at a time, and another one takes a few seconds.
const SILENCE_MAX: Duration = Duration::from_secs(10);
const ROUNDS: usize = 5;
/// In each round, however slow the network is. So there are enough for a median.
const ROUND_TRIPS_MIN: u64 = 5;
const PER_S: u32 = 1_000;

/// The sizes of a message: about a `setData` of 100 bytes, and two larger ones.
pub const SIZES: [usize; 3] = [echo::BYTES, 1 << 10, 16 << 10];

/// What is measured in each round.
pub const ITEMS: [Item; 4] = [
    Item { bytes: SIZES[0], per_s: None },
    Item { bytes: SIZES[1], per_s: None },
    Item { bytes: SIZES[2], per_s: None },
    Item { bytes: SIZES[0], per_s: Some(PER_S) },
];

/// Messages of one size: one after the other, or at a rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Item {
    pub bytes: usize,
    pub per_s: Option<u32>,
}

#[derive(Debug)]
struct Connection {
    stream: TcpStream,
    /// The number of the last message.
    number: u64,
}

/// Measures all [`ITEMS`] in rounds of about this length. Returns the facts about the other host, too.
pub fn measure<Facts: DeserializeOwned>(
    host: &str,
    round: Duration,
    seed: u64,
) -> Result<(Facts, Vec<Latencies>), String> {
    let (mut connection, facts) = connect(host)?;

    let time = round / ITEMS.len() as u32;
    let mut latencies = ITEMS.map(|_| Latencies::default());
    for order in shuffled(&Vec::from_iter(ITEMS.into_iter().enumerate()), ROUNDS, seed) {
        for (at, item) in order {
            let measured = match item.per_s {
                None => connection.in_turn(item.bytes, time),
                Some(per_s) => connection.at_rate(item.bytes, per_s, time),
            };
            latencies[at].add(&measured.map_err(|error| format!("{host} {}", describe_error(&error)))?);
        }
    }
    Ok((facts, latencies.into()))
}

fn connect<Facts: DeserializeOwned>(host: &str) -> Result<(Connection, Facts), String> {
    let mut failed = None;
    for address in resolve(host).map_err(|error| error.to_string())? {
        match TcpStream::connect_timeout(&address, CONNECT_MAX) {
            Ok(stream) => {
                return begin(stream).map_err(|why| {
                    format!(
                        "{host} {why}. It should run `corral-bench probe --listen`, which answers one host at a time"
                    )
                });
            }
            Err(error) => failed = Some(error),
        }
    }

    let why = failed.expect("a name without addresses is an error");
    Err(format!("cannot connect to {host}: {why}. Start `corral-bench probe --listen` there"))
}

fn begin<Facts: DeserializeOwned>(mut stream: TcpStream) -> Result<(Connection, Facts), String> {
    set_socket_options(&stream).map_err(|error| describe_error(&error))?;
    send_handshake(&mut stream)?;
    read_handshake(&mut stream)?;
    let facts = read_facts(&mut stream)?;
    Ok((Connection { stream, number: 0 }, facts))
}

fn set_socket_options(stream: &TcpStream) -> io::Result<()> {
    stream.set_read_timeout(Some(SILENCE_MAX))?;
    stream.set_write_timeout(Some(SILENCE_MAX))?;
    stream.set_nodelay(true)
}

impl Connection {
    /// Sends one message after the other. Returns the times of the round trips in ns.
    fn in_turn(&mut self, bytes: usize, time: Duration) -> io::Result<Histogram<u64>> {
        let mut message = Message::new(bytes);
        let round_trip = || {
            self.number += 1;
            self.stream.write_all(message.numbered(self.number))?;
            read_answer(&mut self.stream, self.number)
        };
        Ok(Sample::back_to_back(|count, elapsed| elapsed >= time && count >= ROUND_TRIPS_MIN, round_trip)?.latencies)
    }

    /// Sends messages at a fixed rate, whether or not earlier ones are answered.
    fn at_rate(&mut self, bytes: usize, per_s: u32, time: Duration) -> io::Result<Histogram<u64>> {
        let mut stream = &self.stream;
        let first = self.number + 1;
        let count = ((time.as_secs_f64() * f64::from(per_s)) as u64).max(ROUND_TRIPS_MIN);
        let interval = Duration::from_secs(1) / per_s;
        let start = Instant::now() + interval;
        let due = move |index: u64| start + interval * index as u32;
        self.number += count;

        let send = move || -> io::Result<()> {
            let alarm = Alarm::new()?;
            let mut message = Message::new(bytes);
            for index in 0..count {
                alarm.sleep_until(due(index))?;
                stream.write_all(message.numbered(first + index))?;
            }
            Ok(())
        };

        let mut receive = move || -> io::Result<Histogram<u64>> {
            let mut latencies = histogram();
            for index in 0..count {
                read_answer(&mut stream, first + index)?;
                latencies.saturating_record((Instant::now() - due(index)).as_nanos() as u64);
            }
            Ok(latencies)
        };

        thread::scope(|scope| {
            let sender = scope.spawn(send);
            let received = receive();
            let sent = sender.join().expect("the sender does not panic");

            let latencies = received?;
            sent?;
            Ok(latencies)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::wire::{answer, send_facts};
    use super::*;
    use std::net::TcpListener;

    const ROUND: Duration = Duration::from_millis(16);

    /// Measures a host that answers after `handshake`, for so many messages.
    fn measure_against(handshake: &'static [u8], messages: u64) -> Result<Vec<Latencies>, String> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let host = listener.local_addr().unwrap().to_string();
        thread::scope(|scope| {
            scope.spawn(move || {
                let (mut stream, _) = listener.accept().unwrap();
                read_handshake(&mut stream).unwrap();
                stream.write_all(handshake).unwrap();
                if handshake.starts_with(b"corral-probe\0\x01") {
                    send_facts(&mut stream, &()).unwrap();
                    let left = std::cell::Cell::new(messages);
                    let _ = answer(&mut stream.try_clone().unwrap(), &mut stream, || left.replace(left.get() - 1) > 1);
                }
            });
            measure::<()>(&host, ROUND, 1).map(|(_, latencies)| latencies)
        })
    }

    #[test]
    fn every_size_and_the_rate_are_measured() {
        let latencies = measure_against(b"corral-probe\0\x01", u64::MAX).unwrap();
        assert_eq!(latencies.len(), ITEMS.len());
        for latencies in &latencies {
            assert!(latencies.count >= ROUNDS as u64 * ROUND_TRIPS_MIN);
            assert!(latencies.p50_us() > 0.0);
        }
    }

    #[test]
    fn a_host_that_is_something_else_or_goes_away_is_one_clear_line() {
        let refused = |handshake, messages| measure_against(handshake, messages).err().unwrap();
        let nobody = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
        for (why, words) in [
            (refused(b"HTTP/1.1 400 Bad", 0), "does not speak the protocol of `corral-bench probe`. It should run "),
            (refused(b"corral-probe\0\x02", 0), "has version 2 of the protocol"),
            (refused(b"corral-probe\0\x01", 7), "has closed the connection"),
            (measure::<()>(&nobody, ROUND, 1).err().unwrap(), "cannot connect to 127.0.0.1:"),
        ] {
            assert!(why.contains(words), "{why}");
            assert!(why.lines().count() == 1, "{why}");
        }
    }
}
