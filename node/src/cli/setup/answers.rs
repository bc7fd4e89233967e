//! Collects what a new configuration needs, from flags, the invitation, this machine and prompts.

use super::backups::{self, Backups};
use super::ports;
use super::{Admission, Service, SetupArgs, conflict};
use adapter_builtin::local::{AcceleratorOptions, Network};
use cpi::dictionary::{City, Dictionary};
use cpi::ids::RegionName;
use cpi::resource::{GIB, Quantity};
use node_cli::machine::{self, Machine};
use node_cli::output::bytes;
use node_cli::{CliError, Context, installed};
use node_commands::{Address, Host};
use node_config::Config;
use node_membership::join::Membership;
use std::io::{IsTerminal as _, Write as _};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

const MIB: u64 = 1 << 20;

/// The values of a new configuration.
pub(super) struct Answers {
    pub(super) name: RegionName,
    /// The city's code.
    pub(super) city: String,
    pub(super) data_dir: PathBuf,
    pub(super) host: Host,
    /// The port on which the mesh listens.
    pub(super) port: u16,
    /// The port that other regions dial. It differs from `port` if a router forwards it.
    pub(super) announced_port: u16,
    pub(super) http_port: u16,
    pub(super) ticket_port: Option<u16>,
    pub(super) machine: Machine,
    /// The name and number of the accelerators that the node will add to the pool.
    chips: Option<(String, u64)>,
    /// The pool's network, or why `outbound` cannot be provided.
    pub(super) network: Result<Network, String>,
    pub(super) backups: Option<Backups>,
}

impl Answers {
    /// Prompts only if a required answer is missing, and then also for the optional ones.
    pub(super) fn collect(
        arguments: &mut SetupArgs,
        requested: Option<Admission>,
        service: &Service,
        context: &Context,
    ) -> Result<(Admission, Self), CliError> {
        let data_dir = context.wanted().data_dir.clone().or_else(installed::data_dir);
        let data_dir = data_dir.ok_or_else(|| CliError::usage("HOME is not set: pass --data-dir DIR"))?;
        let data_dir = std::path::absolute(data_dir)?;
        if Membership::path(&data_dir).exists() {
            return Err(conflict(format!(
                "{} already holds a node: pass its configuration with --config, or choose another --data-dir",
                data_dir.display()
            )));
        }
        let mut prompted = requested.is_none() || arguments.city.is_none();
        let admission = admission(requested)?;
        let invited = match &admission {
            Admission::Join { invitation, .. } => invitation.region.clone(),
            Admission::Found => None,
        };
        let name = match arguments.name.clone().or(invited) {
            Some(name) => name,
            None => {
                prompted = true;
                ask("Name of this region", "", "--name NAME", |text| text.parse().map_err(usage))?
            }
        };
        let city = match &arguments.city {
            Some(city) => find_city(city)?,
            None => ask("City (name or code)", "", "--city CITY", find_city)?,
        };
        let Address { host, port: forwarded_port } = match (&arguments.address, machine::address()) {
            (Some(address), _) => Address::parse(address)?,
            (None, Some(detected)) if !prompted => Address { host: Host::Ip(detected.into()), port: None },
            (None, detected) => {
                let default = detected.map(|address| address.to_string()).unwrap_or_default();
                ask("Address at which other regions reach this machine", &default, "--address HOST", Address::parse)?
            }
        };
        if prompted && !arguments.start {
            arguments.start =
                ask("Start the node now (yes or no)", "yes", "--start", |text| choose(text, "yes", "no"))?;
        }
        if prompted && arguments.start && arguments.invite.is_empty() && matches!(admission, Admission::Found) {
            let regions = |text: &str| text.split_whitespace().map(|one| one.parse().map_err(usage)).collect();
            arguments.invite = ask("Regions to invite, separated by spaces (empty for none)", "", "--invite", regions)?;
        }
        if prompted && arguments.backup_dir.is_none() {
            let question = "Folder for scheduled backups, on another machine or disk (empty for none)";
            arguments.backup_dir = ask(question, "", "--backup-dir DIR", |text| {
                (!text.is_empty()).then(|| backups::check_folder(Path::new(text), &data_dir)).transpose()
            })?;
        }

        ports::check_privileges(arguments, service)?;
        let (port, http_port) = ports::mesh_and_http(host.listen_address(), arguments.port, arguments.http_port)?;
        let ticket_port = ports::tickets(host.listen_address(), arguments.ticket_port, port, http_port)?;
        let announced_port = forwarded_port.unwrap_or(port);

        let machine = Machine::detect(&data_dir)?;
        let (chips, network) = (detect_chips()?, choose_network(&host, service.runs_as_root()));

        // Last, so that a wrong answer does not waste a key that the operator has saved.
        let backups = Backups::collect(arguments, &data_dir)?;
        Ok((
            admission,
            Self {
                name,
                city,
                data_dir,
                host,
                port,
                announced_port,
                http_port,
                ticket_port,
                machine,
                chips,
                network,
                backups,
            },
        ))
    }

    /// What the pool offers: all cores, 90 % of the memory, and half of the free disk space, because artifacts and
    /// records share the disk.
    pub(super) fn offered(&self) -> Quantity {
        let rounded = |bytes: u64| if bytes >= 8 * GIB { bytes / GIB * GIB } else { bytes / MIB * MIB };
        Quantity {
            cpu_milli: self.machine.cores * 1000,
            memory_bytes: rounded(self.machine.memory_bytes / 10 * 9),
            storage_bytes: rounded(self.machine.disk_free_bytes / 2),
            chip_milli: 0,
        }
    }

    /// Describes what was detected and chosen.
    pub(super) fn summary(&self, admission: &Admission) -> String {
        let dictionary = Dictionary::latest();
        let place = match dictionary.cities.get(&self.city) {
            Some(city) => describe(city),
            None => format!("{}, which the dictionary lacks, so its pools get no identifiers", self.city),
        };
        let reach = match &self.host {
            Host::Ip(address) if address.is_loopback() => ", which only this machine can reach",
            Host::Ip(IpAddr::V4(address)) if address.is_private() => match admission {
                Admission::Found => {
                    ", a private address, which regions outside this network cannot join; --address sets another"
                }
                Admission::Join { .. } => {
                    ", a private address; the node adds its public one if other members can dial that"
                }
            },
            _ => "",
        };
        let forwarding = if self.announced_port == self.port {
            String::new()
        } else {
            format!("\nforward port {} to port {} of this machine, for UDP and TCP", self.announced_port, self.port)
        };
        let offered = self.offered();
        let tickets = self
            .ticket_port
            .map(|port| format!("\ntheir users follow their tasks here on TCP port {port}, if it is open"));
        let chips = self.chips.as_ref().map(|(name, count)| format!("{count} x {name}, ")).unwrap_or_default();
        let network = match &self.network {
            Ok(Network::Host) => "runs share this machine's network".to_owned(),
            Ok(network) => match network.check_ipv4("general") {
                Some(warning) => warning.to_string(),
                None => "runs can reach other machines, but not this one (network = \"outbound\")".to_owned(),
            },
            Err(why) => format!("cannot choose network = \"outbound\": {why}\n{}", Network::unchosen("general")),
        };
        let backups = match &self.backups {
            Some(backups) => format!("encrypted backups go to {}", backups.dir.display()),
            None => "no backups are scheduled; see docs/operate/backup.md".to_owned(),
        };
        format!(
            "region {} in {place}\noffers {chips}{} cores ({}), {} of memory and {} of storage, without a price so \
             far\n{network}\nother regions dial {}{reach}{forwarding}{}\n{backups}",
            self.name,
            self.machine.cores,
            self.machine.cpu_model(&dictionary),
            bytes(offered.memory_bytes),
            bytes(offered.storage_bytes),
            self.host.multiaddresses(self.announced_port)[0],
            tickets.unwrap_or_default(),
        )
    }
}

fn detect_chips() -> std::io::Result<Option<(String, u64)>> {
    let options = AcceleratorOptions { detect: true, ..Default::default() };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let chips = runtime.block_on(options.offered());
    runtime.shutdown_background();
    Ok(chips)
}

/// A pool that other machines' regions can use gets `outbound`.
fn choose_network(host: &Host, is_root: bool) -> Result<Network, String> {
    if host.listen_address().is_loopback() {
        return Ok(Network::Host);
    }
    if !is_root {
        return Err("the node does not run as root, so it may lack namespaces".to_owned());
    }
    Network::Outbound.probe().map_or(Ok(Network::Outbound), |missing| Err(missing.problem))
}

/// Returns the requested way of becoming a member, or asks for it.
pub(super) fn admission(requested: Option<Admission>) -> Result<Admission, CliError> {
    const FLAGS: &str = "--found or --join FILE";
    match requested {
        Some(admission) => Ok(admission),
        None if ask("Found a federation or join one (found or join)", "", FLAGS, |text| {
            choose(text, "found", "join")
        })? =>
        {
            Ok(Admission::Found)
        }
        None => ask("File with the invitation token", "", FLAGS, Admission::join),
    }
}

/// Refuses flags that contradict an existing configuration, which is never changed.
pub(super) fn check_unchanged(
    arguments: &SetupArgs,
    context: &Context,
    config: &Config,
    path: &Path,
) -> Result<(), CliError> {
    if arguments.print_backup_key {
        return Err(conflict(format!(
            "--print-backup-key has no key to print: {} exists, and its secret key was not kept. Leave the option out, or \
             make another key with `causeway backup --new-key`",
            path.display()
        )));
    }

    let city = arguments.city.as_deref().map(find_city).transpose()?;
    let address = arguments.address.as_deref().map(Address::parse).transpose()?;
    let data_dir = context.wanted().data_dir.as_ref().map(std::path::absolute).transpose()?;
    let backup_dir = arguments.backup_dir.as_ref().map(std::path::absolute).transpose()?;
    let mesh = &config.mesh;
    let has_port = |address: &str, port: u16| address.split('/').nth(4) == Some(&port.to_string());
    let announces = |Address { host, port }| {
        let prefix = host.multiaddresses(0)[0].replace("udp/0/quic-v1", "");
        let matches =
            |address: &String| address.starts_with(&prefix) && port.is_none_or(|port| has_port(address, port));
        mesh.announce.iter().chain(&mesh.listen).any(matches)
    };
    let listens_on = |port: u16| mesh.listen.iter().any(|address| has_port(address, port));
    let ticket_port = config.tickets.listen.parse().map_or(0, |address: SocketAddr| address.port());
    let differences = [
        ("--ticket-port", arguments.ticket_port.is_some_and(|port| port != ticket_port)),
        ("--name", arguments.name.as_ref().is_some_and(|name| *name != config.region.name)),
        ("--city", city.is_some_and(|city| city != config.region.city)),
        ("--address", address.is_some_and(|address| !announces(address))),
        ("--port", arguments.port.is_some_and(|port| !listens_on(port))),
        ("--http-port", arguments.http_port.is_some_and(|port| !config.http.listen.ends_with(&format!(":{port}")))),
        ("--data-dir", data_dir.is_some_and(|dir| dir != config.data.dir)),
        ("--backup-dir", backup_dir.is_some_and(|dir| dir != config.backup.dir)),
        (
            "--backup-recipient",
            arguments.backup_recipient.as_ref().is_some_and(|key| key.trim() != config.backup.recipient),
        ),
    ];
    match differences.iter().find(|(_, differs)| *differs) {
        None => Ok(()),
        Some((flag, _)) => Err(conflict(format!(
            "{flag} differs from the existing configuration {}, which `setup` does not change; edit that file, or choose \
             another --config and --data-dir",
            path.display()
        ))),
    }
}

fn usage(error: impl ToString) -> CliError {
    CliError::usage(error.to_string())
}

/// Returns whether `text` abbreviates `first` rather than `second`.
fn choose(text: &str, first: &str, second: &str) -> Result<bool, CliError> {
    let text = text.to_lowercase();
    let chosen = [first, second].into_iter().find(|word| !text.is_empty() && word.starts_with(&text));
    chosen.map(|word| word == first).ok_or_else(|| usage(format!("expected {first} or {second}")))
}

/// Prompts until `parse` accepts the answer. Without a terminal, fails and names `flag`.
fn ask<T>(
    question: &str,
    default: &str,
    flag: &str,
    parse: impl Fn(&str) -> Result<T, CliError>,
) -> Result<T, CliError> {
    let missing = || CliError::Usage {
        message: format!("missing {flag}"),
        hint: Some("pass it, or run `causeway setup` on a terminal to be asked".to_owned()),
    };
    if !std::io::stdin().is_terminal() {
        return Err(missing());
    }
    let shown = if default.is_empty() { String::new() } else { format!(" [{default}]") };
    loop {
        write!(std::io::stderr(), "{question}{shown}: ")?;
        let mut line = String::new();
        if std::io::stdin().read_line(&mut line)? == 0 {
            return Err(missing());
        }
        match parse(if line.trim().is_empty() { default } else { line.trim() }) {
            Ok(answer) => return Ok(answer),
            Err(error) => writeln!(std::io::stderr(), "{error}")?,
        }
    }
}

fn describe(city: &City) -> String {
    format!("{}, {} ({})", city.code.name, city.country, city.code.code)
}

/// Returns the code of a city that is given by code, by name, or by the first words of its name.
fn find_city(text: &str) -> Result<String, CliError> {
    let dictionary = Dictionary::latest();
    let today = jiff::Timestamp::now().to_zoned_datetime(jiff::tz::TimeZone::UTC).date();
    let sought = text.trim().to_lowercase();
    // A Chinese city has a code in both schemes; the GB/T 2260 one is used.
    let cities = dictionary.cities.iter().filter(|city| city.code.is_valid_on(today));
    let cities: Vec<&City> = cities.filter(|city| city.same_as.is_none() || city.code.code.starts_with('G')).collect();
    let named = |matches: &dyn Fn(&str) -> bool| -> Vec<&City> {
        let is_named = |city: &&City| {
            matches(&city.code.name.to_lowercase())
                || city
                    .code
                    .name_zh
                    .as_deref()
                    .is_some_and(|name| matches(name.trim_end_matches('市')) || matches(name))
        };
        cities.iter().copied().filter(is_named).collect()
    };
    let mut found = named(&|name| name == sought);
    if found.is_empty() {
        found = named(&|name| name.starts_with(&format!("{sought} ")));
    }
    let is_code = match text.split_at_checked(1) {
        Some(("G", digits)) => digits.len() == 6 && digits.bytes().all(|b| b.is_ascii_digit()),
        Some(("U", locode)) => {
            locode.len() == 5 && locode.bytes().all(|b| b.is_ascii_uppercase() || b.is_ascii_digit())
        }
        _ => false,
    };
    match found.as_slice() {
        [city] => Ok(city.code.code.clone()),
        [] if is_code => Ok(text.to_owned()),
        [] => Err(usage(format!(
            "the dictionary has no city {text:?}; choose a nearby one in the same country from `causeway dict get cities`"
        ))),
        several => {
            let choices: Vec<String> = several.iter().map(|city| describe(city)).collect();
            Err(usage(format!("several cities are called {text:?}; give the code: {}", choices.join("; "))))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_city_is_found_by_name_or_code() {
        for (text, code) in [
            ("Frankfurt", "UDEFRA"),
            ("shenzhen", "G440300"),
            ("深圳", "G440300"),
            ("UDEFRA", "UDEFRA"),
            ("UISXYZ", "UISXYZ"),
        ] {
            assert_eq!(find_city(text).expect(text), code);
        }
        let ambiguous = find_city("Suzhou").expect_err("two cities").to_string();
        assert!(ambiguous.contains("G320500") && ambiguous.contains("G341300"), "{ambiguous}");
        assert!(find_city("Atlantis").is_err() && find_city("").is_err() && find_city("Urbana").is_err());
    }
}
