//! The `network` key of `[[pools]]`, and the settings that the `local` backend is opened with.

use crate::Network;
use crate::adapters::Isolation;
use crate::config::Config;
use crate::validate::Check;
use adapter_machine::{Destination, LocalConfig, SandboxOptions, UidRange};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::LazyLock;

/// Whether runs on this machine can have the `outbound` network, and would reach anything through it.
static HAS_OUTBOUND: LazyLock<bool> =
    LazyLock::new(|| Network::Outbound.probe().is_none() && Network::Outbound.check_ipv4("").is_none());

impl Check {
    pub(super) fn pool_networks(&mut self, config: &Config) {
        for (index, pool) in config.pools.iter().enumerate().filter(|(_, pool)| pool.backend != "local") {
            if let Some(network) = pool.network.filter(|network| *network != Network::Host) {
                let message = format!("the `{}` backend cannot enforce \"{}\"", pool.backend, network.as_str());
                let hint = "only `local` pools can; remove the key, and restrict the network on the platform";
                self.refuse(&format!("pools.{index}.network"), message, Some(hint));
            }
        }
    }
}

impl Config {
    /// The networks of the pools that set one or get one by default, by pool name.
    pub fn pool_networks(&self) -> BTreeMap<String, Network> {
        let networks = self.pools.iter().filter_map(|pool| {
            let is_outbound = || pool.backend == "local" && self.prefers_outbound() && *HAS_OUTBOUND;
            let network = pool.network.or_else(|| is_outbound().then_some(Network::Outbound))?;
            Some((pool.name.clone(), network))
        });
        networks.collect()
    }

    /// A region on loopback is a trial, whose runs use this machine's services.
    pub fn prefers_outbound(&self) -> bool {
        let is_loopback = |address: &String| address.starts_with("/ip4/127.") || address.starts_with("/ip6/::1/");
        self.adapters.local.prefer_outbound && !self.mesh.listen.iter().all(is_loopback)
    }

    /// Builds the `local` backend's settings. `supervisor_exe` is the path of the running executable.
    pub fn local_backend(&self, supervisor_exe: &Path) -> LocalConfig {
        let local = &self.adapters.local;
        let mut backend = LocalConfig::new(self.runs_dir(), supervisor_exe, self.pools_of("local"));
        backend.uids = (local.uid_base != 0).then_some(UidRange { first: local.uid_base, count: local.uid_count });
        backend.cgroup_parent.clone_from(&local.cgroup);
        backend.read_paths.clone_from(&local.readable);
        backend.isolation_required = local.isolation == Isolation::Required;
        backend.log_bytes_max = local.log_bytes_max;
        backend.processes_max = local.processes_max;
        backend.time_limit_grace_ms = local.cancel_grace_ms;
        backend.networks = self.pool_networks();
        backend.expects_networks = local.require_isolation;
        backend.sandbox = self.local_sandbox();

        let (vault, vault_key) = self.vault_files();
        backend.hidden_paths = vec![self.data.dir.clone(), self.keys_dir(), vault, vault_key];
        // These may lie in /etc and be world-readable.
        let keys = [&self.http.tls_key, &self.adapters.desk.tls_key];
        let passwords = [&self.mail.password_file, &self.oidc.client_secret_file, &local.image_auth_file];
        let files = keys.into_iter().chain(passwords).chain(&self.source_file);
        backend.hidden_paths.extend(files.filter(|path| !path.as_os_str().is_empty()).cloned());

        backend.accelerators.detect = local.detect_chips;
        backend.accelerators.models = self.local_chip_models();
        backend.accelerators.tools_dir.clone_from(&local.chip_tools_dir);
        backend.accelerators.devices_dir.clone_from(&local.chip_devices_dir);
        backend.accelerators.devices = local.devices.clone();

        backend.images.root_pools = self.pool_names(|pool| pool.allow_root);
        backend.images.engine.clone_from(&local.image_engine);
        backend.images.auth_file.clone_from(&local.image_auth_file);
        backend.images.registries.clone_from(&local.image_registries);
        backend.images.cache_bytes = local.image_cache_bytes;
        backend
    }

    /// The system call filter and the closed addresses of the node's own machine, which its workers take too.
    pub fn local_sandbox(&self) -> SandboxOptions {
        let local = &self.adapters.local;
        SandboxOptions {
            filter_syscalls: local.filter_syscalls,
            close_private_addresses: local.close_private_addresses,
            private_exceptions: [self.site_services(), local.private_exceptions.clone()].concat(),
        }
    }

    /// The region's mirrors, proxy and store, which runs may reach even where private addresses are closed.
    fn site_services(&self) -> Vec<Destination> {
        let packages = &self.environments;
        let urls = [
            &packages.pypi_mirror,
            &packages.conda_mirror,
            &packages.python_mirror,
            &packages.proxy,
            &self.storage.endpoint,
        ];

        // The others are empty or "off".
        let urls = urls.into_iter().map(String::as_str).filter(|url| url.contains("://"));
        let urls = urls.chain(self.models.mirrors());
        urls.filter_map(Destination::of_url).chain(Destination::own_proxies()).collect()
    }

    /// Returns a warning for each pool whose network needs a program or device that this machine lacks. The node
    /// starts anyway, and the pool refuses runs. With `require_isolation`, also warns of a pool that has no network.
    pub fn network_warnings(&self) -> Vec<String> {
        let networks = self.pool_networks();
        let warnings =
            networks.iter().filter_map(|(pool, network)| network.check(pool).or_else(|| network.check_ipv4(pool)));
        let isolated =
            self.pools.iter().filter(|pool| pool.backend == "local" && self.adapters.local.require_isolation);
        let unchosen = isolated.filter(|pool| !networks.contains_key(&pool.name));
        warnings.chain(unchosen.map(|pool| Network::unchosen(&pool.name))).map(|warning| warning.to_string()).collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::{ConfigError, ConfigInput, Detail, Loaded, Network, load_from};

    fn pool(name: &str, backend: &str, line: &str) -> String {
        format!(
            "[[pools]]\n{line}\nname = '{name}'\nbackend = '{backend}'\nclass = 'GC'\nfirmness = 'held'\n\
            [[pools.classes]]\nname = 'a'\ncpu_model = 'INX8480P'\nservers = 1\n\
            per_server = {{ cpu_milli = 1, memory_bytes = 1, storage_bytes = 1, chip_milli = 0 }}\n"
        )
    }

    fn load(text: &str) -> Result<Loaded, ConfigError> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        let flags = vec!["adapters.fake.enabled=true".to_owned()];
        load_from(&ConfigInput { file: Some(file.path().to_owned()), env: Vec::new(), flags })
    }

    #[test]
    fn a_pools_network_reaches_the_backend_and_survives_printing() {
        let loaded = load(&(pool("a", "local", "") + &pool("b", "local", "network = 'outbound'"))).unwrap();
        assert_eq!(
            loaded.config.local_backend("causeway".as_ref()).networks,
            [("b".to_owned(), Network::Outbound)].into()
        );
        assert_eq!(load(&crate::print(&loaded, Detail::Plain)).unwrap().config, loaded.config);
        assert_eq!(load(&loaded.config.to_toml()).unwrap().config, loaded.config);
    }

    #[test]
    fn mirrors_proxy_and_store_are_exceptions_to_closed_addresses() {
        let text = "[adapters.local]\nclose_private_addresses = true\nprivate_exceptions = ['10.1.2.0/24']\n\
            [environments]\npypi_mirror = 'https://pypi.site/simple'\nconda_mirror = 'off'\nproxy = 'http://proxy:3128'\n\
            [storage]\nendpoint = 'http://10.0.0.7:9000'\n[models]\nhf_endpoint = 'https://hf.site'\n";
        let config: crate::config::Config = toml::from_str(text).unwrap();
        let exceptions = Vec::from_iter(config.local_sandbox().private_exceptions.into_iter().map(String::from));

        // The proxies of the test's own environment lie in between.
        assert_eq!(exceptions[..4], ["pypi.site:443", "proxy:3128", "10.0.0.7:9000", "hf.site:443"]);
        assert_eq!(exceptions.last().unwrap(), "10.1.2.0/24");

        let error = load("[adapters.local]\nprivate_exceptions = ['10.1.2.0/33']").unwrap_err().to_string();
        assert!(error.contains("is not HOST, HOST:PORT or an IPv4 range"), "{error}");
    }

    #[test]
    fn a_pool_that_other_machines_can_use_is_outbound_if_the_machine_allows() {
        let pools = pool("a", "local", "") + &pool("b", "local", "network = 'host'") + &pool("c", "fake", "");
        let networks = |settings: &str| {
            let networks = load(&format!("{settings}\n{pools}")).unwrap().config.pool_networks();
            ["a", "b", "c"].map(|name| networks.get(name).copied())
        };
        let public = "mesh.listen = ['/ip4/0.0.0.0/tcp/7481']";
        let stated = [None, Some(Network::Host), None];

        assert_eq!(networks(public), [super::HAS_OUTBOUND.then_some(Network::Outbound), Some(Network::Host), None]);
        assert_eq!(networks(&format!("{public}\nadapters.local.prefer_outbound = false")), stated);
        assert_eq!(networks(""), stated);
    }

    #[test]
    fn an_isolated_pool_must_choose_its_network() {
        let pools = pool("a", "local", "") + &pool("b", "local", "network = 'host'") + &pool("c", "fake", "");
        let relaxed = load(&format!("[adapters.local]\nrequire_isolation = false\n{pools}")).unwrap();
        assert_eq!(relaxed.config.network_warnings(), [""; 0]);

        let warnings = load(&pools).unwrap().config.network_warnings();
        assert!(warnings.len() == 1 && warnings[0].contains("pool a sets no `network`"), "{warnings:?}");
    }

    #[test]
    fn a_network_that_is_unknown_or_cannot_be_enforced_is_refused() {
        assert!(load(&pool("a", "fake", "network = 'host'")).is_ok());
        for (backend, value, expected) in [
            ("fake", "'none'", "cannot enforce"),
            ("local", "'off'", "`host`, `none`, `outbound`"),
            ("local", "1", "invalid type"),
        ] {
            let Err(ConfigError::Refused { problems }) = load(&pool("a", backend, &format!("network = {value}")))
            else {
                panic!("{value} was accepted for {backend}");
            };
            let problem = &problems[0];
            assert!(problem.key == "pools.0.network" && problem.message.contains(expected), "{problems:?}");
        }
    }
}
