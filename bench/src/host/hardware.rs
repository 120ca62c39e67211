//! The current state of the hardware behind a disk: its temperature, and the PCIe link and the interrupts of each
//! controller.
//!
//! Reading the temperature sends a command to the disk, so nothing here runs during a measurement.
//!
//! **Invariants**: reading never fails. An unknown fact is left out, and is no finding.
//!
//! **Not here**: the settings of a device, which two runs have in common ([`super::device`]).

use super::cpu::{Cpu, format_list, parse_list};
use super::finding::{Finding, info, slow};
use super::storage::Storage;
use corral_engine::disk::block::{BlockDevice, controllers};
use corral_measure::host::root::{Root, text};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};

/// A disk that is this close to its temperature limit after a short measurement may reach it under sustained load.
const WARM_MARGIN_CELSIUS: i64 = 10;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub(crate) struct Hardware {
    /// The name of the disk, as in [`BlockDevice::name`].
    pub disk: String,
    pub temperature: Option<Temperature>,
    /// The PCI functions through which it is attached. A multipath NVMe disk can have several.
    pub controllers: Vec<Controller>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Temperature {
    pub celsius: i64,
    /// The disk's warning threshold, or else its critical temperature.
    pub limit_celsius: Option<i64>,
}

/// A PCI function: an NVMe controller, or the host adapter of other disks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub(crate) struct Controller {
    /// Its PCI address, such as `0000:81:00.0`.
    pub address: String,
    pub numa_node: Option<u64>,
    /// The negotiated link.
    pub link: Option<Link>,
    /// The best link that the controller supports.
    pub max_link: Option<Link>,
    /// The best link that the port above it supports.
    pub slot_link: Option<Link>,
    /// The number of interrupts that signal completed I/O.
    pub interrupts: usize,
    /// The CPUs that handle them.
    pub interrupt_cpus: BTreeSet<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Link {
    pub gigatransfers_per_s: f64,
    pub lanes: u8,
}

impl Link {
    /// Reads the `current` or the `max` link of a PCI function. A speed is `8.0 GT/s PCIe`, `8 GT/s` or `Unknown`.
    fn read(function: &Path, which: &str) -> Option<Link> {
        let read = |what: &str| text(&function.join(format!("{which}_link_{what}")));
        Some(Link {
            gigatransfers_per_s: read("speed")?.split(' ').next()?.parse().ok()?,
            lanes: read("width")?.parse().ok().filter(|lanes| (1..=32).contains(lanes))?,
        })
    }

    fn is_below(self, other: Link) -> bool {
        self.gigatransfers_per_s < other.gigatransfers_per_s || self.lanes < other.lanes
    }

    /// The best link that both ends support.
    fn common(self, other: Link) -> Link {
        Link {
            gigatransfers_per_s: self.gigatransfers_per_s.min(other.gigatransfers_per_s),
            lanes: self.lanes.min(other.lanes),
        }
    }
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} GT/s x{}", self.gigatransfers_per_s, self.lanes)
    }
}

impl Hardware {
    pub(crate) fn read_all(root: &Root, storage: &Storage) -> Vec<Hardware> {
        storage.disks().map(|(disk, _)| Hardware::read(root, disk)).collect()
    }

    fn read(root: &Root, disk: &BlockDevice) -> Hardware {
        let devices = controllers(&root.path(&format!("/sys/class/block/{}/device", disk.name)));
        let functions = devices.iter().filter_map(|device| pci_function(device));
        Hardware {
            disk: disk.name.clone(),
            temperature: devices.iter().find_map(|device| temperature(device)),
            controllers: functions.map(|function| Controller::read(root, function)).collect(),
        }
    }

    pub(crate) fn lines(&self) -> Vec<String> {
        let temperature = match self.temperature {
            Some(Temperature { celsius, limit_celsius: Some(limit) }) => format!("{celsius} C (limit {limit} C)"),
            Some(Temperature { celsius, .. }) => format!("{celsius} C"),
            None => "unknown".to_owned(),
        };

        let mut lines = vec![format!("temperature {temperature}")];
        lines.extend(self.controllers.iter().flat_map(Controller::lines));
        lines
    }

    /// The findings about this disk on a machine with these CPUs.
    pub(crate) fn findings(&self, cpu: &Cpu) -> Vec<Finding> {
        let mut findings = Vec::from_iter(self.heat());
        for controller in &self.controllers {
            findings.extend(controller.slow_link(&self.disk));
            findings.extend(controller.remote_interrupts(&self.disk, cpu));
        }
        findings
    }

    fn heat(&self) -> Option<Finding> {
        let Temperature { celsius, limit_celsius } = self.temperature?;
        let limit = limit_celsius?;
        let what = format!("{} is at {celsius} C, and its limit is {limit} C", self.disk);
        let remedy = "improve the airflow or add a heat sink; then check for a slowdown with disks --steady";
        if celsius >= limit {
            return Some(slow("hot-disk", what, "an overheated disk throttles its writes", remedy));
        }

        let why = "under sustained load, the disk may reach the limit and throttle its writes";
        (celsius >= limit - WARM_MARGIN_CELSIUS).then(|| info("warm-disk", what, why, remedy))
    }
}

impl Controller {
    fn read(root: &Root, function: &Path) -> Controller {
        let mut irqs: Vec<String> = entries(&function.join("msi_irqs")).iter().map(|irq| name(irq)).collect();
        if irqs.is_empty() {
            irqs.extend(text(&function.join("irq")).filter(|irq| irq != "0"));
        }
        let affinities: Vec<BTreeSet<usize>> = irqs.iter().filter_map(|irq| io_interrupt_cpus(root, irq)).collect();

        Controller {
            address: name(function),
            numa_node: text(&function.join("numa_node")).and_then(|node| node.parse().ok()),
            link: Link::read(function, "current"),
            max_link: Link::read(function, "max"),
            slot_link: function.parent().and_then(|port| Link::read(port, "max")),
            interrupts: affinities.len(),
            interrupt_cpus: affinities.into_iter().flatten().collect(),
        }
    }

    fn lines(&self) -> [String; 2] {
        let node = self.numa_node.map_or(String::new(), |node| format!(" on NUMA node {node}"));
        let link = self.link.map_or("unknown".to_owned(), |link| link.to_string());
        let max = self.max_link.map_or(String::new(), |max| format!(" (maximum {max})"));

        let cpus = format_list(&self.interrupt_cpus);
        let interrupts = match self.interrupts {
            0 => "interrupt affinity unknown".to_owned(),
            1 => format!("1 I/O interrupt, handled by CPU {cpus}"),
            count => format!("{count} I/O interrupts, handled by CPUs {cpus}"),
        };
        [format!("controller {}{node}, PCIe link {link}{max}", self.address), interrupts]
    }

    fn slow_link(&self, disk: &str) -> Option<Finding> {
        let link = self.link?;
        let max = self.max_link?;
        if !link.is_below(max) {
            return None;
        }

        let what = format!("the PCIe link of {disk} ({}) runs at {link} instead of {max}", self.address);
        let why = "large group commits and snapshots take longer to transfer";
        Some(match self.slot_link {
            Some(slot) if !link.is_below(max.common(slot)) => {
                info("slow-slot", what, why, format!("its slot supports only {slot}: use a faster slot"))
            }
            _ => {
                slow("degraded-link", what, why, "reseat the device, and check its cable and the slot's BIOS settings")
            }
        })
    }

    fn remote_interrupts(&self, disk: &str, cpu: &Cpu) -> Option<Finding> {
        let node = self.numa_node?;
        let local = parse_list(cpu.nodes.get(&node)?);
        let is_remote = !local.is_empty() && self.interrupts > 0 && local.is_disjoint(&self.interrupt_cpus);
        if !is_remote {
            return None;
        }

        let remote = format_list(&self.interrupt_cpus);
        let local = format_list(&local);
        Some(slow(
            "remote-interrupts",
            format!("{disk} is on NUMA node {node}, but its interrupts go to another node (CPUs {remote})"),
            "each completion has to wake a remote CPU first, which adds tail latency",
            format!(
                "for each IRQ in /sys/bus/pci/devices/{}/msi_irqs: echo {local} > /proc/irq/IRQ/smp_affinity_list; if \
                 the kernel manages them and refuses, run the server on CPUs {remote}",
                self.address
            ),
        ))
    }
}

/// The CPUs that handle an interrupt. `None` if it signals no I/O: it has no handler, or only that of NVMe's admin
/// queue or of virtio's configuration changes. Each handler has a directory.
fn io_interrupt_cpus(root: &Root, irq: &str) -> Option<BTreeSet<usize>> {
    let dir = root.path(&format!("/proc/irq/{irq}"));
    let is_control = |name: &str| (name.starts_with("nvme") && name.ends_with("q0")) || name.ends_with("-config");
    let signals_io = entries(&dir).iter().any(|handler| handler.is_dir() && !is_control(&name(handler)));
    if !signals_io {
        return None;
    }

    // The second list has the permitted CPUs, of which the interrupt controller may use only one.
    let list = ["effective_affinity_list", "smp_affinity_list"].iter().find_map(|file| text(&dir.join(file)))?;
    Some(parse_list(&list))
}

/// Reads the first sensor of an NVMe controller or a SCSI device, in millidegrees. That of NVMe is the composite
/// temperature.
fn temperature(device: &Path) -> Option<Temperature> {
    let mut parents = vec![device.to_owned(), device.join("hwmon")];
    // Older kernels register the sensor of an NVMe controller at its PCI function. That of a host adapter is not the
    // disk's.
    if name(device).starts_with("nvme")
        && let Some(function) = pci_function(device)
    {
        parents.push(function.join("hwmon"));
    }

    let mut sensors = parents.iter().flat_map(|parent| entries(parent)).filter(|dir| name(dir).starts_with("hwmon"));
    sensors.find_map(|sensor| read_sensor(&sensor))
}

fn read_sensor(sensor: &Path) -> Option<Temperature> {
    let read_celsius = |file: &str| Some(text(&sensor.join(file))?.parse::<i64>().ok()?.saturating_add(500) / 1000);
    let celsius = read_celsius("temp1_input")?;

    // A threshold that is not set reads as 0 or 65535 kelvins.
    let read_limit = |file: &str| read_celsius(file).filter(|limit| (1..200).contains(limit));
    let limit_celsius = read_limit("temp1_max").or_else(|| read_limit("temp1_crit"));
    Some(Temperature { celsius, limit_celsius })
}

/// The nearest PCI function above a device. Its name has the form `DOMAIN:BUS:DEVICE.FUNCTION`.
fn pci_function(device: &Path) -> Option<&Path> {
    device.ancestors().find(|dir| name(dir).chars().filter(|letter| !letter.is_ascii_hexdigit()).eq("::.".chars()))
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

fn name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}
