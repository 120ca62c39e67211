//! Runs `corral-bench` with ZooKeeper, kazoo, OpenSSH and Chromium. Some tests need root. None asserts anything about
//! speed.

mod capture;
mod disks;
mod ensemble;
mod html;
mod volumes;
mod workload_file;
