//! A server process of the comparison.
//!
//! Corral's server is this program, started again as `corral-bench serve`, with the same library that `corral-server`
//! uses. It prints its address on standard output, and stops when its standard input is closed. The kernel closes it
//! when the parent ends for any reason. Other programs are started through `corral-bench attached`, and the kernel
//! kills them when the parent ends. So no server is left behind.
//!
//! **Not here**: which servers a cell has ([`super::servers`]).

#![expect(clippy::disallowed_methods, reason = "the wait for a child needs a time limit")]

use crate::cli::arguments::parse_duration;
use crate::host::placement;
use corral_server::process::embedded::{Embedded, EmbeddedOptions};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Signal, set_parent_process_death_signal};
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// The options of `corral-bench serve`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ServeOptions {
    /// Data directory of the server
    #[arg(long, required_unless_present = "agent")]
    dir: Option<PathBuf>,
    /// A setting, as in the server's configuration file; may be repeated
    #[arg(short = 'o', value_name = "KEY=VALUE")]
    settings: Vec<String>,
    /// Act for `disks --ensemble` on this host instead, until heartbeats are missing for this long
    #[arg(long, value_name = "TIME", conflicts_with = "dir", value_parser = parse_duration)]
    pub agent: Option<Duration>,
}

pub(crate) fn serve(options: &ServeOptions) -> Result<(), String> {
    let embedded = EmbeddedOptions { dir: options.dir.clone().unwrap_or_default(), settings: options.settings.clone() };
    let server = placement::near_log(&embedded.dir, &options.settings, || Embedded::start(&embedded))?;

    let mut out = io::stdout();
    writeln!(out, "{}", server.address()).and_then(|()| out.flush()).map_err(|error| error.to_string())?;

    // The content of standard input does not matter, only its end.
    let _ = io::copy(&mut io::stdin().lock(), &mut io::sink());
    server.stop()
}

/// The options of `corral-bench attached`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct AttachedOptions {
    /// Run the program on the NUMA node of this directory's disk
    #[arg(long, value_name = "DIR")]
    log_dir: Option<PathBuf>,
    /// The program and its arguments
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<OsString>,
}

/// Turns this process into another program that is killed when the parent ends.
pub(crate) fn attached(options: &AttachedOptions) -> Result<(), String> {
    set_parent_process_death_signal(Some(Signal::KILL)).map_err(|error| error.to_string())?;

    // If the parent ended before this call, no signal will come. The kernel has then closed standard input.
    let stdin = io::stdin();
    let mut input = [PollFd::new(&stdin, PollFlags::empty())];
    poll(&mut input, Some(&Timespec::default())).map_err(|error| error.to_string())?;
    if input[0].revents().contains(PollFlags::HUP) {
        return Err("the parent process has exited".to_owned());
    }

    let program = &options.command[0];
    let exec = || {
        let error = Command::new(program).args(&options.command[1..]).exec();
        Err(format!("cannot start {}: {error}", program.display()))
    };
    match &options.log_dir {
        Some(dir) => placement::near_log(dir, &[], exec),
        None => exec(),
    }
}

/// Time limit for the end of a server. After it, the server is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// A running server process. It is stopped when it is dropped.
#[derive(Debug)]
pub(crate) struct Process {
    child: Child,
    output_path: PathBuf,
    /// True if it stops when its standard input is closed.
    is_corral: bool,
}

impl Process {
    /// Starts `corral-bench serve`, and waits for its address. Errors of the server go to the file `output_path`. An
    /// error has the server's last line.
    pub(crate) fn serve(
        dir: &Path,
        settings: &[String],
        output_path: PathBuf,
    ) -> Result<(Process, SocketAddr), String> {
        let mut arguments: Vec<OsString> = vec!["serve".into(), "--dir".into(), dir.into()];
        arguments.extend(settings.iter().flat_map(|setting| ["-o".into(), setting.into()]));
        let mut process = Process::start(&arguments, Stdio::piped(), output_path, true)?;

        let mut line = String::new();
        let out = process.child.stdout.take().expect("piped");
        // The child prints one short line, or nothing if it did not start.
        let _ = BufReader::new(out.take(100)).read_line(&mut line);
        match line.trim().parse() {
            Ok(address) => Ok((process, address)),
            Err(_) => {
                process.stop()?;
                Err(process.why_failed())
            }
        }
    }

    /// Starts another server, whose log is in `log_dir`. All that it prints goes to the file `output_path`. If the
    /// program does not exist, only that file says so.
    pub(crate) fn attached(command: Vec<OsString>, log_dir: &Path, output_path: PathBuf) -> Result<Process, String> {
        let arguments = [vec!["attached".into(), "--log-dir".into(), log_dir.into()], command].concat();
        let out = File::create(&output_path).map_err(cannot_start)?;
        Process::start(&arguments, out.into(), output_path, false)
    }

    fn start(arguments: &[OsString], out: Stdio, output_path: PathBuf, is_corral: bool) -> Result<Process, String> {
        let errors = File::options().create(true).append(true).open(&output_path).map_err(cannot_start)?;
        let mut command = Command::new(own_program());
        command.args(arguments).stdin(Stdio::piped()).stdout(out).stderr(errors);
        // Java decodes file names by the locale, and an ssh session often has none.
        command.env("LC_ALL", "C.UTF-8");
        // The terminal sends an interrupt only to this process, which then stops the server cleanly.
        command.process_group(0);
        Ok(Process { child: command.spawn().map_err(cannot_start)?, output_path, is_corral })
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Fails with its last line if it has exited.
    pub(crate) fn check(&mut self) -> Result<(), String> {
        if matches!(self.child.try_wait(), Ok(None)) { Ok(()) } else { Err(self.why_failed()) }
    }

    /// Stops it. Fails with its last line if its exit code was not 0, or if it had to be killed because it did not end
    /// in time.
    pub(crate) fn stop(&mut self) -> Result<(), String> {
        drop(self.child.stdin.take());
        let until = Instant::now() + STOP_TIMEOUT;
        while self.is_corral && Instant::now() < until {
            if let Ok(Some(status)) = self.child.try_wait() {
                return if status.success() { Ok(()) } else { Err(self.why_failed()) };
            }
            std::thread::sleep(Duration::from_millis(2));
        }

        // The data of another program is deleted anyway, so it need not end cleanly.
        let _ = self.child.kill();
        let _ = self.child.wait();
        if self.is_corral { Err(self.why_failed()) } else { Ok(()) }
    }

    /// Why it failed: the last line that it printed.
    fn why_failed(&self) -> String {
        self.last_line().unwrap_or_else(|| "the server exited without a message".to_owned())
    }

    /// The last line that it printed. Java adds indented lines, which say where in the program an error occurred.
    pub(crate) fn last_line(&self) -> Option<String> {
        let output_text = fs::read_to_string(&self.output_path).ok()?;
        // ZooKeeper's last line only announces the exit.
        let mut lines = output_text.lines().rev().filter(|line| !line.contains("Exiting JVM with code"));
        let line = lines.find(|line| !line.is_empty() && !line.starts_with(char::is_whitespace))?;
        let line = line.trim_start_matches("corral-bench: ");
        Some(line.trim_start_matches("the embedded server did not start: ").to_owned())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.stop();
    }
}

/// This program. The system says where it is only if /proc is mounted. Otherwise the word that started it does.
pub(crate) fn own_program() -> OsString {
    std::env::current_exe().map_or_else(|_| std::env::args_os().next().unwrap_or_default(), Into::into)
}

fn cannot_start(error: io::Error) -> String {
    format!("cannot start a server process: {error}")
}
