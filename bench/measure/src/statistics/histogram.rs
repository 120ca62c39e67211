//! Histograms of latencies in nanoseconds, and their form in the JSON that load generators exchange: HdrHistogram's
//! compressed V2 form in base64.
//!
//! **Invariant**: all of them have the same bounds, so they can be added up. Text with other bounds is an error.

use hdrhistogram::Histogram;

/// Upper bound for recorded latencies: one hour.
const LATENCY_NS_MAX: u64 = 3_600_000_000_000;

pub fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LATENCY_NS_MAX, 3).expect("valid bounds")
}

/// One histogram, for serde's `with`.
pub mod text {
    use super::histogram;
    use base64::prelude::{BASE64_STANDARD, Engine as _};
    use hdrhistogram::Histogram;
    use hdrhistogram::serialization::{Deserializer as Decoder, Serializer as _, V2DeflateSerializer};
    use serde::{Deserialize, Deserializer, Serializer, de, ser};

    pub(crate) fn serialize<S: Serializer>(latencies: &Histogram<u64>, to: S) -> Result<S::Ok, S::Error> {
        let mut bytes = Vec::new();
        V2DeflateSerializer::new().serialize(latencies, &mut bytes).map_err(ser::Error::custom)?;
        to.serialize_str(&BASE64_STANDARD.encode(bytes))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Histogram<u64>, D::Error> {
        let bytes = BASE64_STANDARD.decode(String::deserialize(from)?).map_err(de::Error::custom)?;
        let found: Histogram<u64> = Decoder::new().deserialize(&mut &bytes[..]).map_err(de::Error::custom)?;
        let mut latencies = histogram();
        latencies.add(&found).map_err(de::Error::custom)?;
        Ok(latencies)
    }
}
