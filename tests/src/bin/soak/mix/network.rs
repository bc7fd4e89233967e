//! The network between the regions, if a run has events that need one. Each region is then a site of its own.

use super::shell::{Shell, append};
use e2e::internet::{Internet, Site};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

const ROUND_TRIP: Duration = Duration::from_millis(100);

/// What the regions announce.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Addressing {
    Ipv4,
    Ipv6,
    /// Host names, which resolve to IPv4 addresses.
    Names,
}

pub struct Network {
    internet: Internet,
    addressing: Addressing,
    /// The file that is mounted over `/etc/hosts`, in the soak's mount namespace only.
    hosts: PathBuf,
    shell: Rc<Shell>,
}

impl Network {
    pub fn new(shell: Rc<Shell>, addressing: Addressing) -> anyhow::Result<Self> {
        let hosts = shell.name("hosts");
        shell.query(&format!("cp /etc/hosts {hosts}; mount --bind {hosts} /etc/hosts"))?;
        Ok(Self { internet: Internet::new(ROUND_TRIP), addressing, hosts: shell.folder.join(hosts), shell })
    }

    pub fn add_site(&mut self) -> anyhow::Result<Site> {
        let site = self.internet.add_site()?;
        append(&self.hosts, &hosts_entry(&site))?;
        Ok(site)
    }

    /// The argument of `setup --address`.
    pub fn address(&self, site: &Site) -> String {
        match self.addressing {
            Addressing::Ipv4 => site.ipv4().to_string(),
            Addressing::Ipv6 => site.ipv6().to_string(),
            Addressing::Names => host_name(site),
        }
    }

    /// Gives a site's host another address, to which its name then resolves.
    pub fn renumber(&self, site: &Site) -> anyhow::Result<()> {
        let former = hosts_entry(site);
        site.renumber()?;
        self.shell.note(&format!("{} moves to {}", host_name(site), site.ipv4()));

        let hosts = std::fs::read_to_string(&self.hosts)?.replace(&former, &hosts_entry(site));
        Ok(std::fs::write(&self.hosts, hosts)?)
    }
}

fn host_name(site: &Site) -> String {
    format!("site{}.test", site.number())
}

fn hosts_entry(site: &Site) -> String {
    format!("\n{} {}\n", site.ipv4(), host_name(site))
}
