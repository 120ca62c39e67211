//! How the survivor of a disaster recovery tells the members that it has dropped to stop.
//!
//! Those members keep dialling the survivor's election port, and it answers with a [`Retirement`]. A recovered copy
//! looks the same as a recovered member, and must not stop the ensemble from which it was taken. So a survivor answers
//! only while it has a leader and the address with which it was recovered. A member believes only an answer from an
//! address that it has dialled, and only if the survivor had reached its [floor](crate::floors).
//!
//! **Not here**: the connections, and stopping (the server).

use crate::server_spec::ServerSpec;
use corral_engine::history::cluster_id::ClusterId;
use corral_proto::Zxid;
use std::fmt;

const MAGIC: &[u8] = b"RTRD";

/// The news that an ensemble has been replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Retirement {
    /// The confirmed or proposed id of that ensemble.
    pub(crate) cluster_id: ClusterId,
    /// The epoch and the last transaction that the survivor had when it was recovered.
    pub(crate) history: (u32, Zxid),
}

impl Retirement {
    /// The body of a frame on the election port. It is shorter than any vote, so ZooKeeper ignores it.
    pub fn encode(&self) -> Vec<u8> {
        let (epoch, Zxid(last)) = self.history;
        [MAGIC, &self.cluster_id.0.to_be_bytes(), &epoch.to_be_bytes(), &last.to_be_bytes()].concat()
    }

    pub fn decode(body: &[u8]) -> Option<Retirement> {
        let (cluster_id, rest) = body.strip_prefix(MAGIC)?.split_first_chunk()?;
        let (epoch, last) = rest.split_first_chunk()?;
        let history = (u32::from_be_bytes(*epoch), Zxid(i64::from_be_bytes(last.try_into().ok()?)));
        Some(Retirement { cluster_id: ClusterId(u64::from_be_bytes(*cluster_id)), history })
    }
}

/// What a survivor keeps of the ensemble that it has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct FormerEnsemble {
    pub(crate) retirement: Retirement,
    /// The checksum of the survivor's election addresses.
    address: u64,
}

impl FormerEnsemble {
    pub(crate) fn new(retirement: Retirement, own: &ServerSpec) -> FormerEnsemble {
        FormerEnsemble { retirement, address: checksum(own) }
    }

    /// What the survivor answers if it runs with the line `own`.
    pub fn retirement_at(&self, own: &ServerSpec) -> Option<Retirement> {
        (checksum(own) == self.address).then_some(self.retirement)
    }

    /// Parses what `Display` has written.
    pub(crate) fn parse(text: &str) -> Option<FormerEnsemble> {
        let mut numbers = text.split(' ').map(|digits| u64::from_str_radix(digits, 16).ok());
        let cluster_id = ClusterId(numbers.next()??);
        let history = (numbers.next()??.try_into().ok()?, Zxid(numbers.next()?? as i64));
        Some(FormerEnsemble { retirement: Retirement { cluster_id, history }, address: numbers.next()?? })
    }
}

impl fmt::Display for FormerEnsemble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Retirement { cluster_id, history: (epoch, Zxid(last)) } = self.retirement;
        write!(f, "{cluster_id} {epoch:x} {last:x} {:x}", self.address)
    }
}

fn checksum(own: &ServerSpec) -> u64 {
    let addresses = Vec::from_iter(own.election_endpoints().iter().map(ToString::to_string));
    crc32c::crc32c(addresses.join("|").as_bytes()).into()
}
