//! The files for installations: what they say must fit the server, and each other.
//!
//! **Not here**: installing them. That needs systemd, a container runtime or a cluster. The image's entry point and the
//! Helm chart are tested in `interop`.

use corral_engine::disk::files::RealFiles;
use corral_engine::history::identity::Identity;
use corral_testkit::output::without_data_report;
use corral_testkit::{Server, assert_refused, command, free_address, http, temp_dir};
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
fn the_unit_gives_up_only_on_an_invalid_configuration() {
    let unit = std::fs::read_to_string(packaging("debian/corral-server.corral.service")).unwrap();
    for expected in ["Restart=on-failure", "RestartPreventExitStatus=2", "StartLimitIntervalSec=0"] {
        assert!(unit.lines().any(|line| line == expected), "{expected}");
    }
}

/// Regression: the exit code was 3, so the unit retried these mistakes for ever.
#[test]
fn a_mistake_that_concerns_another_file_has_an_exit_code_that_the_unit_does_not_retry() {
    let dir = temp_dir();
    let data = dir.path().join("data");
    let dynamic = |path: &str| format!("dynamicConfigFile={}", dir.path().join(path).display());
    for typo in ["zoo.cfg.dynamc", "data.cfg", "data/../members"] {
        assert_refused(&data, &[&dynamic(typo)], 2, &[typo, "cannot be read"]);
    }

    // These are on volumes that are not mounted.
    std::os::unix::fs::symlink("data/members", dir.path().join("link")).unwrap();
    assert_refused(&data, &[&dynamic("link")], 3, &["cannot be read"]);
    let log_dir = format!("dataLogDir={}", dir.path().join("log").display());
    assert_refused(&data, &[&log_dir, &dynamic("log/members")], 3, &["cannot be read"]);

    std::fs::create_dir(&data).unwrap();
    std::fs::write(data.join("myid"), "3").unwrap();
    assert_refused(&data, &["server.1=127.0.0.1:1:2", "server.2=127.0.0.1:3:4"], 2, &["server.3", "myid"]);
}

/// Regression: the exit code was 2, so a member stayed down after its disk had returned.
#[test]
fn a_fault_in_the_data_directory_has_an_exit_code_that_the_unit_retries() {
    let members = ["server.1=127.0.0.1:1:2", "server.2=127.0.0.1:3:4", "server.3=127.0.0.1:5:6"];

    // The volume is not mounted.
    let dir = temp_dir();
    let dynamic = format!("dynamicConfigFile={}", dir.path().join("members").display());
    assert_refused(dir.path(), &members, 3, &["myid", "missing"]);
    assert_refused(dir.path(), &[&dynamic], 3, &["members", "cannot be read"]);
    assert_refused(dir.path(), &[members[0], members[1], "tickTime=soon"], 2, &["tickTime"]);
    assert_eq!(command(dir.path(), &members).arg("--check-config").output().unwrap().status.code(), Some(2));

    for name in ["myid", "membership/zoo.cfg.dynamic", "membership/zoo.cfg.dynamic.next", "membership/own"] {
        let dir = temp_dir();
        std::fs::create_dir(dir.path().join("membership")).unwrap();
        std::fs::write(dir.path().join("myid"), "1").unwrap();
        Identity(1).write_all(&RealFiles, dir.path(), &[&dir.path().join("membership")]).unwrap();

        let file = dir.path().join(name);
        std::fs::write(&file, "server.1=corrupt\ncorrupt=1\n").unwrap();
        assert_refused(dir.path(), &members, 3, &[name]);

        // Not even root can read a directory as a file.
        std::fs::remove_file(&file).unwrap();
        std::fs::create_dir(&file).unwrap();
        assert_refused(dir.path(), &members, 3, &[name, "cannot be read"]);
    }
}

/// Returns one object of the Kubernetes manifest.
fn object(kind: &str, name: &str) -> Yaml {
    let text = std::fs::read_to_string(packaging("kubernetes.yaml")).unwrap();
    let objects = YamlLoader::load_from_str(&text).unwrap();
    let matches =
        |object: &Yaml| object["kind"].as_str() == Some(kind) && object["metadata"]["name"].as_str() == Some(name);
    objects.into_iter().find(matches).unwrap_or_else(|| panic!("{kind} {name} is missing"))
}

fn stateful_set() -> Yaml {
    object("StatefulSet", "corral")["spec"].clone()
}

fn container() -> Yaml {
    stateful_set()["template"]["spec"]["containers"][0].clone()
}

fn pod_config() -> String {
    object("ConfigMap", "corral")["data"]["zoo.cfg"].as_str().unwrap().to_owned()
}

/// Without a tag, the image would have to be in a registry.
#[test]
fn the_manifest_uses_the_image_that_the_dockerfile_builds() {
    let container = container();
    let image = container["image"].as_str().unwrap();
    assert_eq!(image, concat!("corral:", env!("CARGO_PKG_VERSION")));
    assert_eq!(container["imagePullPolicy"].as_str(), Some("IfNotPresent"));
    let dockerfile = std::fs::read_to_string(packaging("Dockerfile")).unwrap();
    assert!(dockerfile.lines().next().unwrap().contains(&format!("-t {image} ")), "{dockerfile}");
}

#[test]
fn the_members_in_the_manifest_match_its_pods_and_ports() {
    let set = stateful_set();
    let container = container();
    let config = pod_config();
    let dir = temp_dir();
    let members: Vec<&str> = config.lines().filter(|line| line.starts_with("server.")).collect();
    let service = set["serviceName"].as_str().unwrap();
    let expected =
        (0..set["replicas"].as_i64().unwrap()).map(|n| format!("server.{}=corral-{n}.{service}:2888:3888", n + 1));
    assert_eq!(members, expected.collect::<Vec<_>>());

    std::fs::write(dir.path().join("zoo.cfg"), config).unwrap();
    std::fs::write(dir.path().join("myid"), "1").unwrap();
    let directories = ["dataDir", "dataLogDir"].map(|key| format!("{key}={}", dir.path().display()));
    assert_valid(&dir.path().join("zoo.cfg"), &directories);

    let ports = |list: &Yaml, key: &str| {
        list.as_vec().unwrap().iter().map(|port| port[key].as_i64().unwrap()).collect::<Vec<_>>()
    };
    assert_eq!(ports(&container["ports"], "containerPort"), [2181, 2888, 3888, 7000]);
    assert_eq!(ports(&object("Service", service)["spec"]["ports"], "port"), [2888, 3888, 7000]);
    assert_eq!(object("Service", service)["spec"]["publishNotReadyAddresses"].as_bool(), Some(true));
}

#[test]
fn the_annotations_and_the_probe_of_a_pod_reach_its_server() {
    let set = stateful_set();
    let pod = &set["template"];
    let container = container();
    let config = pod_config();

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
}

#[test]
fn every_selector_in_the_manifest_matches_the_pods() {
    let set = stateful_set();
    let pod = &set["template"];
    let service = set["serviceName"].as_str().unwrap();
    let labels = &pod["metadata"]["labels"];
    for selector in [
        &set["selector"]["matchLabels"],
        &object("PodDisruptionBudget", "corral")["spec"]["selector"]["matchLabels"],
        &object("Service", "corral")["spec"]["selector"],
        &object("Service", service)["spec"]["selector"],
    ] {
        assert_eq!(selector, labels);
    }
}

#[test]
fn the_volumes_of_a_pod_are_mounted_at_the_configured_directories() {
    let set = stateful_set();
    let container = container();
    let config = pod_config();
    let claims = set["volumeClaimTemplates"].as_vec().unwrap();
    for (name, key) in [("data", "dataDir"), ("log", "dataLogDir")] {
        assert!(claims.iter().any(|claim| claim["metadata"]["name"].as_str() == Some(name)), "{name}");
        let mounts = container["volumeMounts"].as_vec().unwrap();
        let mount = mounts.iter().find(|mount| mount["name"].as_str() == Some(name)).expect("it is mounted");
        assert!(config.contains(&format!("{key}={}\n", mount["mountPath"].as_str().unwrap())), "{name}");
    }
}
