//! `pennon init`: a folder for each machine of a secured cluster. The CA's key stays outside of them.

use std::fs::{DirBuilder, OpenOptions};
use std::io::Write;
use std::net::IpAddr;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use clap::Args;
use pennon_cli::failure::Failure;
use pennon_cli::output::terminal::{Terminal, shown};
use pennon_server::settings::EXPECT_MAX;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::tls::{self, url_host};

const UNIT: &str = include_str!("../../../deploy/systemd/pennon.service");
const BACKUP_UNIT: &str = include_str!("../../../deploy/systemd/pennon-backup.service");
const BACKUP_TIMER: &str = include_str!("../../../deploy/systemd/pennon-backup.timer");
const INSTALL_SCRIPT: &str = include_str!("init/install.sh");
const INVENTORY_FILE: &str = "hosts.json";
const TOKEN_FILE: &str = "operator.token";

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  pennon init 10.0.0.1 10.0.0.2 10.0.0.3    a folder for each machine, in ./pennon-cluster
  pennon init --add 10.0.0.4                one more folder for that cluster
  pennon init --renew                       new certificates in all folders
Copy each folder to its machine, and run its install script there as root.")]
pub(crate) struct InitCommand {
    /// Host names or IP addresses of the machines, without ports
    #[arg(required_unless_present = "renew", value_name = "HOST")]
    hosts: Vec<String>,
    /// Directory for the folders, the CA and the operator token
    #[arg(long, value_name = "DIR", default_value = "pennon-cluster")]
    dir: PathBuf,
    /// Add the hosts to the cluster in that directory
    #[arg(long)]
    add: bool,

    /// Write new certificates from the same CA for all hosts of the cluster in that directory
    #[arg(long, conflicts_with_all = ["add", "hosts"])]
    renew: bool,
}

/// The machines that have got a folder.
#[derive(Serialize, Deserialize)]
struct Inventory {
    /// Those that form the cluster.
    join: Vec<String>,
    /// All of them. The first is `n1`.
    hosts: Vec<String>,
}

impl InitCommand {
    pub(crate) fn run(&self, terminal: Terminal) -> Result<(), Failure> {
        if self.renew {
            return self.report(terminal, &self.renew_certificates()?);
        }
        let mut inventory = match self.add {
            true => self.read_inventory()?,
            false => self.new_inventory()?,
        };
        self.check_hosts()?;
        if !self.add {
            create_directory(&self.dir)?;
            let token = format!(
                "{:032x}{:032x}\n",
                rand::random::<u128>(),
                rand::random::<u128>()
            );
            write(&self.dir.join(TOKEN_FILE), &token, 0o600)?;
        }
        let mut nodes = Vec::new();
        for host in &self.hosts {
            let index = inventory
                .hosts
                .iter()
                .position(|known| known.eq_ignore_ascii_case(host));
            let name = format!("n{}", index.unwrap_or(inventory.hosts.len()) + 1);
            if index.is_none() {
                inventory.hosts.push(host.clone());
            }
            self.write_folder(&name, host, &inventory.join)?;
            write(
                &self.dir.join(INVENTORY_FILE),
                &format!("{:#}\n", json!(inventory)),
                0o644,
            )?;
            nodes.push((name, self.dir.join(host).display().to_string()));
        }
        if !self.add {
            self.write_environment()?;
        }
        self.report(terminal, &nodes)
    }

    /// Returns the name and the folder of each node.
    fn renew_certificates(&self) -> Result<Vec<(String, String)>, Failure> {
        let inventory = self.read_inventory()?;
        inventory
            .hosts
            .iter()
            .try_for_each(|host| tls::check_host(host))?;
        let mut nodes = Vec::new();
        for (host, number) in inventory.hosts.iter().zip(1..) {
            let name = format!("n{number}");
            let folder = self.dir.join(host);
            match folder.join("node.toml").exists() {
                true => self.write_certificate(host)?,
                false => self.write_folder(&name, host, &inventory.join)?,
            }
            nodes.push((name, folder.display().to_string()));
        }
        Ok(nodes)
    }

    fn new_inventory(&self) -> Result<Inventory, Failure> {
        if self
            .dir
            .read_dir()
            .is_ok_and(|mut entries| entries.next().is_some())
        {
            let text = format!("{} is not empty; nothing was written", self.dir.display());
            return Err(Failure::usage(text)
                .hint("Use --add to add a host to that cluster, or another --dir for a new one."));
        }
        if self.hosts.len() > EXPECT_MAX as usize {
            let text = format!("a cluster starts with at most {EXPECT_MAX} hosts");
            return Err(
                Failure::usage(text).hint("Start with 3 or 5, and add the others with --add.")
            );
        }
        Ok(Inventory {
            join: self.hosts.clone(),
            hosts: Vec::new(),
        })
    }

    fn read_inventory(&self) -> Result<Inventory, Failure> {
        let read = |name: &str| {
            let file = self.dir.join(name);
            pennon_client::read_text(&file).map_err(|why| {
                Failure::usage(format!("cannot read {}: {why}", file.display()))
                    .hint("This needs the --dir that pennon init wrote, with the CA's key.")
            })
        };
        let text = read(INVENTORY_FILE)?;
        // Without these, the new node would get a CA or a token that the cluster rejects.
        for name in ["ca.pem", "ca.key", TOKEN_FILE] {
            read(name)?;
        }
        serde_json::from_str(&text)
            .map_err(|why| Failure::usage(format!("invalid {INVENTORY_FILE}: {why}")))
    }

    fn check_hosts(&self) -> Result<(), Failure> {
        for (index, host) in self.hosts.iter().enumerate() {
            tls::check_host(host)?;
            if host.starts_with('*') || host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()) {
                return Err(Failure::usage(format!("{host} does not name one machine")));
            }
            if self.hosts[..index]
                .iter()
                .any(|other| other.eq_ignore_ascii_case(host))
            {
                return Err(Failure::usage(format!("{host} is named twice")));
            }
            if self.dir.join(host).exists() {
                let text = format!("{host} already has a folder; nothing was written");
                return Err(Failure::usage(text).hint(
                    "To write it again with the current binary, token and CA, delete it first.",
                ));
            }
        }
        Ok(())
    }

    /// Also writes the CA and the current install script, which installs the certificate.
    fn write_certificate(&self, host: &str) -> Result<(), Failure> {
        let folder = self.dir.join(host);
        create_directory(&folder)?;
        // With `localhost`, the console also opens through an SSH tunnel.
        tls::issue(
            &self.dir,
            &folder,
            &[host.into(), "localhost".into()],
            tls::DAYS_DEFAULT,
        )?;
        copy(&self.dir.join("ca.pem"), &folder.join("ca.pem"))?;
        write(&folder.join("install"), INSTALL_SCRIPT, 0o755)
    }

    fn write_folder(&self, name: &str, host: &str, join: &[String]) -> Result<(), Failure> {
        let folder = self.dir.join(host);
        self.write_certificate(host)?;
        let binary = std::env::current_exe()
            .map_err(|why| Failure::other(format!("cannot find this binary: {why}")))?;
        copy(&binary, &folder.join("pennon"))?;
        copy(&self.dir.join(TOKEN_FILE), &folder.join(TOKEN_FILE))?;
        write(
            &folder.join("node.toml"),
            &settings(name, host, join),
            0o644,
        )?;
        let variables = format!(
            "PENNON_URL=https://{}:7400\nPENNON_CA_FILE=/etc/pennon/ca.pem\n",
            url_host(host)
        );
        write(&folder.join("backup.env"), &variables, 0o644)?;
        write(&folder.join("pennon-backup.service"), BACKUP_UNIT, 0o644)?;
        write(&folder.join("pennon-backup.timer"), BACKUP_TIMER, 0o644)?;
        write(&folder.join("pennon.service"), UNIT, 0o644)
    }

    fn write_environment(&self) -> Result<(), Failure> {
        let directory =
            std::path::absolute(&self.dir).map_err(|why| Failure::unwritable(&self.dir, &why))?;
        let directory = directory.display().to_string().replace('\'', r"'\''");
        let urls = self
            .hosts
            .iter()
            .map(|host| format!("https://{}:7400", url_host(host)));
        let urls = Vec::from_iter(urls).join(",");
        let text = format!(
            "export PENNON_URL='{urls}'\n\
             export PENNON_CA_FILE='{directory}/ca.pem'\n\
             export PENNON_TOKEN_FILE='{directory}/{TOKEN_FILE}'\n"
        );
        write(&self.dir.join("env"), &text, 0o644)
    }

    fn report(&self, terminal: Terminal, nodes: &[(String, String)]) -> Result<(), Failure> {
        if !terminal.is_table() {
            let nodes = nodes
                .iter()
                .map(|(name, folder)| json!({"name": name, "folder": folder}));
            return terminal.value(&json!({"nodes": Vec::from_iter(nodes)}));
        }
        for (name, folder) in nodes {
            terminal.line(format!("{name}: {}", shown(folder)))?;
        }
        let directory = shown(&self.dir.display().to_string());
        let install = "Copy each folder to its machine, and run there: sudo sh FOLDER/install";
        if self.renew {
            return terminal.line(format!("{install} --renew"));
        }
        terminal.line(install)?;
        terminal.line(match self.add {
            true => {
                "A new host joins as a learner. For more voters: pennon autopilot set --voters N"
                    .into()
            }
            false => format!(
                "Then, on this machine: . {directory}/env && \
                 pennon cluster status --wait-for-node\n\
                 Keep {directory} private: it has the CA's key and the operator token."
            ),
        })
    }
}

/// The text of `node.toml`.
fn settings(name: &str, host: &str, join: &[String]) -> String {
    let address = url_host(host);
    // Debian resolves a machine's own name to 127.0.1.1, where no other machine could reach the node.
    let interface = match host.parse::<IpAddr>() {
        Ok(_) => &address,
        Err(_) => "0.0.0.0",
    };
    let join = Vec::from_iter(join.iter().map(|host| format!("{}:7500", url_host(host))));
    format!(
        r#"name = "{name}"
listen = "{interface}:7400"
peer-listen = "{interface}:7500"
advertise = "{address}:7400"
peer-advertise = "{address}:7500"

autopilot = true
join = {join:?}
admin-token-file = "/etc/pennon/{TOKEN_FILE}"
tls-cert = "/etc/pennon/node.pem"
tls-key = "/etc/pennon/node.key"
peer-ca = "/etc/pennon/ca.pem"
"#
    )
}

fn create_directory(path: &Path) -> Result<(), Failure> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
    created.map_err(|why| Failure::unwritable(path, &why))
}

fn copy(from: &Path, to: &Path) -> Result<(), Failure> {
    std::fs::copy(from, to)
        .map(drop)
        .map_err(|why| Failure::unwritable(to, &why))
}

fn write(path: &Path, text: &str, mode: u32) -> Result<(), Failure> {
    let file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(mode)
        .open(path);
    let written = file.and_then(|mut file| file.write_all(text.as_bytes()));
    written.map_err(|why| Failure::unwritable(path, &why))
}
