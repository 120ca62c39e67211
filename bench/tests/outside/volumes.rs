//! Tests of volumes.

use crate::trials::Test;

pub(crate) fn tests(_refused: Option<&String>) -> Vec<Test> {
    Vec::new()
}
