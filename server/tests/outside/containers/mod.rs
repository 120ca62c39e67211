//! The container image and the Helm chart, without a container engine: `runtime` runs the image's file tree in namespaces.
//!
//! **Not here**: the translation of each variable, which has unit tests, and crashes during an import.

mod chart;
mod entry_point;
mod operator;
mod runtime;
mod volumes;

use crate::common::ensemble::{Implementation, debians_zookeeper, other_zookeeper};
use crate::common::trials::{Test, is_full, test};
use std::process::Command;

/// The tests of this module. `missing` says why there are no namespaces.
pub(crate) fn tests(missing: Option<&String>) -> Vec<Test> {
    let missing = missing.cloned().or_else(runtime::missing);
    let has_helm = Command::new("helm").arg("version").output().is_ok();
    let helm = (!has_helm).then(|| "needs helm".to_owned());
    let mut tests = Vec::new();
    for (release, zookeeper) in [("3_8", debians_zookeeper()), ("3_9", other_zookeeper())] {
        let (class_path, missing) = match zookeeper {
            Some(Implementation::Apache(class_path)) => (class_path, missing.clone()),
            _ => (String::new(), Some(format!("needs ZooKeeper {release}"))),
        };
        for image in &volumes::IMAGES {
            let (name, class_path) =
                (format!("a_volume_goes_there_and_back::{}_{release}", image.name), class_path.clone());
            tests.push(test(name, missing.clone(), move || volumes::there_and_back(image, &class_path)));
        }
        // The long run has all four combinations.
        for replicas in [1, 3].into_iter().filter(|replicas| is_full() || (*replicas == 1) == (release == "3_8")) {
            let (name, class_path) =
                (format!("the_chart_takes_over_and_scales::{replicas}_of_{release}"), class_path.clone());
            let run = move || chart::takes_over_and_scales(&class_path, replicas);
            tests.push(test(name, missing.clone().or(helm.clone()), run));
        }
    }
    tests.extend([
        test("the_chart_scales_with_tls_and_sasl", missing.clone().or(helm.clone()), chart::scales_with_tls_and_sasl),
        test("the_chart_renders_its_values", helm, chart::renders_its_values),
        test("pravegas_operator_scales", missing.clone(), operator::scales),
        test("the_released_image_keeps_working", missing.clone(), entry_point::released_uses),
        test("mistakes_are_named", missing.clone(), entry_point::mistakes_are_named),
        test("health_checks_use_tls_if_there_is_no_other_port", missing, entry_point::health_checks_with_tls),
    ]);
    tests
}
