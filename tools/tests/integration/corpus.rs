//! Decodes the inputs that the fuzzer has collected: each one once made a decoder take a way of its own.

#[path = "../../../fuzz/decoders.rs"]
mod decoders;

use corral_testkit::workspace;
use std::fs;
use std::panic::catch_unwind;

fn from_hex(line: &str) -> Vec<u8> {
    (0..line.len()).step_by(2).map(|at| u8::from_str_radix(&line[at..at + 2], 16).unwrap()).collect()
}

#[test]
fn every_input_of_the_corpus_is_decoded_or_refused() {
    let corpus = fs::read_to_string(workspace().join("fuzz/corpus.txt")).unwrap();
    let inputs: Vec<&str> = corpus.lines().filter(|line| !line.starts_with('#')).collect();
    assert!(inputs.len() > 500, "only {} inputs", inputs.len());

    let fails = |input: &&str| catch_unwind(|| decoders::decode(&from_hex(input))).is_err();
    let failed: Vec<&str> = inputs.into_iter().filter(fails).collect();
    assert!(failed.is_empty(), "{failed:#?}");
}
