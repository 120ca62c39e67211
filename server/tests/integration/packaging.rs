//! The files for installations: what they say must fit the server, and each other.
//!
//! **Not here**: installing them. That needs systemd, a container runtime or a cluster. The image's entry point and the
//! Helm chart are tested in `interop`.

use crate::refused_starts::without_data_report;
use corral_testkit::{Server, free_address, http, temp_dir};
use std::path::{Path, PathBuf};
use std::process::Command;
use yaml_rust2::{Yaml, YamlLoader};

fn packaging(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("packaging").join(name)
}

/// Runs `corral-server --check-config` with this file.
fn assert_valid(config: &Path, settings: &[String]) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_corral-server"));
    command.arg("--check-config").arg("--config").arg(config);
    for setting in settings.iter() {
        command.arg("-o").arg(setting);
    }
    assert_eq!(without_data_report(&command.output().unwrap().stdout), "ok\n");
}

#[test]
fn the_packaged_configuration_is_valid() {
    assert_valid(&packaging("zoo.cfg"), &[]);
}

/// By default the journal keeps 10,000 lines of a service in 30 s.
#[test]
fn the_journal_keeps_every_line_of_the_audit_log() {
    let unit = std::fs::read_to_string(packaging("debian/corral-server.corral.service")).unwrap();
    assert!(unit.lines().any(|line| line == "LogRateLimitIntervalSec=0"), "{unit}");
}

#[test]
fn the_parts_of_the_kubernetes_manifest_fit_together() {
    let text = std::fs::read_to_string(packaging("kubernetes.yaml")).unwrap();
    let all = YamlLoader::load_from_str(&text).unwrap();
    let of = |kind: &str, name: &str| {
        let matches =
            |object: &&Yaml| object["kind"].as_str() == Some(kind) && object["metadata"]["name"].as_str() == Some(name);
        all.iter().find(matches).unwrap_or_else(|| panic!("{kind} {name} is missing"))
    };
    let set = &of("StatefulSet", "corral")["spec"];
    let pod = &set["template"];
    let container = &pod["spec"]["containers"][0];

    // The image is the one that the Dockerfile makes. Without a tag it would have to be in a registry.
    let image = container["image"].as_str().unwrap();
    assert_eq!(image, concat!("corral:", env!("CARGO_PKG_VERSION")));
    assert_eq!(container["imagePullPolicy"].as_str(), Some("IfNotPresent"));
    let dockerfile = std::fs::read_to_string(packaging("Dockerfile")).unwrap();
    assert!(dockerfile.lines().next().unwrap().contains(&format!("-t {image} ")), "{dockerfile}");

    // The members are the pods, with the ports that these open.
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let config = of("ConfigMap", "corral")["data"]["zoo.cfg"].as_str().unwrap();
    let members: Vec<&str> = config.lines().filter(|line| line.starts_with("server.")).collect();
    let service = set["serviceName"].as_str().unwrap();
    let expected =
        (0..set["replicas"].as_i64().unwrap()).map(|n| format!("server.{}=corral-{n}.{service}:2888:3888", n + 1));
    assert_eq!(members, expected.collect::<Vec<_>>());
    std::fs::write(dir.path().join("zoo.cfg"), config).unwrap();
    std::fs::write(dir.path().join("myid"), "1").unwrap();
    assert_valid(&dir.path().join("zoo.cfg"), &[format!("dataDir={}", dir.path().display())]);
    let ports = |list: &Yaml, key: &str| {
        list.as_vec().unwrap().iter().map(|port| port[key].as_i64().unwrap()).collect::<Vec<_>>()
    };
    assert_eq!(ports(&container["ports"], "containerPort"), [2181, 2888, 3888, 7000]);
    assert_eq!(ports(&of("Service", service)["spec"]["ports"], "port"), [2888, 3888, 7000]);
    assert_eq!(of("Service", service)["spec"]["publishNotReadyAddresses"].as_bool(), Some(true));

    // Prometheus finds the metrics where the annotations say.
    let annotation = |key: &str| pod["metadata"]["annotations"][&*format!("prometheus.io/{key}")].as_str().unwrap();
    assert_eq!((annotation("scrape"), annotation("port")), ("true", "7000"));
    let free = free_address();
    let mut settings: Vec<&str> = config.lines().filter(|line| line.starts_with("metricsProvider.")).collect();
    assert_eq!(settings.pop(), Some("metricsProvider.httpPort=7000"));
    let port = format!("metricsProvider.httpPort={}", free.port());
    let host = format!("metricsProvider.httpHost={}", free.ip());
    settings.extend([&*host, &*port]);
    let data = temp_dir();
    let server = Server::start(data.path(), &settings);
    assert!(http::get(free, annotation("path")).1.contains("\nznode_count "));

    // The pod is ready if, and only if, its server serves clients.
    let probe = container["readinessProbe"]["exec"]["command"].as_vec().unwrap();
    let words: Vec<&str> = probe.iter().map(|word| word.as_str().unwrap()).collect();
    let address = words[2].replace("127.0.0.1/2181", &format!("127.0.0.1/{}", server.address.port()));
    assert_ne!(address, words[2]);
    let is_ready = || Command::new(words[0]).args([words[1], &address]).output().unwrap().status.success();
    assert!(is_ready());
    drop(server);
    assert!(!is_ready());

    // Everything selects these pods.
    let labels = &pod["metadata"]["labels"];
    for selector in [
        &set["selector"]["matchLabels"],
        &of("PodDisruptionBudget", "corral")["spec"]["selector"]["matchLabels"],
        &of("Service", "corral")["spec"]["selector"],
        &of("Service", service)["spec"]["selector"],
    ] {
        assert_eq!(selector, labels);
    }

    // Data and log have their own volumes, where the configuration looks for them.
    let claims = set["volumeClaimTemplates"].as_vec().unwrap();
    for (name, key) in [("data", "dataDir"), ("log", "dataLogDir")] {
        assert!(claims.iter().any(|claim| claim["metadata"]["name"].as_str() == Some(name)), "{name}");
        let mounts = container["volumeMounts"].as_vec().unwrap();
        let mount = mounts.iter().find(|mount| mount["name"].as_str() == Some(name)).expect("it is mounted");
        assert!(config.contains(&format!("{key}={}\n", mount["mountPath"].as_str().unwrap())), "{name}");
    }
}
