//! Hosts on one switch, between which the kernel loses packets: what no proxy can imitate is how TCP waits
//! longer and longer before it sends again.
//!
//! Each node's host is a network namespace, and this process is the host of all clients. A link is cut by
//! giving each end a wrong hardware address for the other, so nobody is told anything. A second subnet, the
//! operator's, is never cut.
//!
//! What must hold: nothing is changed in a network that anybody else uses. `scripts/bench` gives this process
//! namespaces of its own, and all that is made here ends with them.

use std::path::Path;
use std::process::Command;

use jepsen_like_tests::process::Process;
use jepsen_like_tests::{Failure, Result};

/// A hardware address that nobody has.
const NOBODY: &str = "02:00:00:00:ff:ff";

/// A host, by its number from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Host(pub(crate) u8);

impl Host {
    /// Where this process is.
    pub(crate) const HERE: Host = Host(100);

    pub(crate) fn name(self) -> String {
        format!("n{}", self.0)
    }

    /// Where nodes and clients reach it.
    pub(crate) fn address(self) -> String {
        format!("10.0.0.{}", self.0)
    }

    /// Where the operator does.
    pub(crate) fn operator_address(self) -> String {
        format!("10.0.1.{}", self.0)
    }

    /// Describes a process on this host.
    pub(crate) fn process(self, binary: &Path, arguments: Vec<String>, log: &Path) -> Process {
        let there = ["netns", "exec", &self.name(), &binary.to_string_lossy()].map(String::from);
        Process::new("ip", there.into_iter().chain(arguments), log)
    }

    fn hardware_address(self) -> String {
        format!("02:00:00:00:00:{:02x}", self.0)
    }

    fn ip(self, arguments: &str) -> Result<String> {
        let mut command = Command::new("ip");
        if self != Host::HERE {
            command.args(["-netns", &self.name()]);
        }
        let output = command.args(arguments.split(' ')).output();
        let output = output.map_err(|why| Failure::during("ip, of iproute2, is needed", why))?;
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        match output.status.success() {
            true => Ok(text(&output.stdout)),
            false => Err(Failure::during(
                format!("ip {arguments}"),
                text(&output.stderr),
            )),
        }
    }
}

/// Makes these hosts and joins them with this one.
pub(crate) fn build(hosts: &[Host]) -> Result<()> {
    if !Host::HERE.ip("-brief link show up")?.trim().is_empty() {
        return Err(Failure::new(
            "this network is in use; `scripts/bench partition` makes one for the run",
        ));
    }
    Host::HERE.ip("link add name lan type bridge")?;
    for name in hosts.iter().map(|host| host.name()) {
        Host::HERE.ip(&format!("netns add {name}"))?;
        Host::HERE.ip(&format!(
            "link add name {name} type veth peer name lan netns {name}"
        ))?;
        Host::HERE.ip(&format!("link set dev {name} master lan up"))?;
    }
    for host in hosts.iter().chain([&Host::HERE]) {
        host.ip("link set dev lo up")?;
        host.ip(&format!(
            "link set dev lan address {} up",
            host.hardware_address()
        ))?;
        for address in [host.address(), host.operator_address()] {
            host.ip(&format!("address add {address}/24 dev lan"))?;
        }
    }
    Ok(())
}

/// Loses every packet between the hosts of each pair, or no longer.
pub(crate) fn cut(links: &[(Host, Host)], cut: bool) -> Result<()> {
    for (from, to) in links.iter().flat_map(|(a, b)| [(a, b), (b, a)]) {
        let (address, right) = (to.address(), to.hardware_address());
        let hardware = if cut { NOBODY } else { &right };
        from.ip(&format!(
            "neighbour replace {address} lladdr {hardware} dev lan"
        ))?;
    }
    Ok(())
}
