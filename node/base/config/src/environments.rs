//! The `[environments]` section.

use crate::models::is_plain_url;
use crate::section::section;
use crate::validate::Check;
use std::collections::BTreeMap;

const OFF: &str = "off";

section! {
    /// The mirrors from which this region's runs get packages. See docs/jobs/dependencies.md.
    #[derive(Eq)]
    pub struct EnvironmentsSection {
        /// The URL of a mirror of PyPI, usually ending in /simple. If empty, the image's setting applies, or a `readable` /etc/pip.conf.
        pub(crate) pypi_mirror: String = String::new(),
        /// The URL below which the channels of conda are, such as conda-forge. "off" uses no channels.
        pub(crate) conda_mirror: String = String::new(),
        /// The URL of a mirror of the Python builds that uv downloads. "off" downloads none.
        pub(crate) python_mirror: String = String::new(),
        /// The URL of the HTTP proxy of builds. If empty, the node's own `https_proxy` applies, unless it has credentials. "off" uses none.
        pub(crate) proxy: String = String::new(),
        /// The hosts that builds reach without that proxy, separated by commas. If empty, the node's own `no_proxy` applies.
        pub(crate) no_proxy: String = String::new(),
    }
}

impl EnvironmentsSection {
    /// The variables that point pip, uv and conda to the mirrors.
    pub fn variables(&self) -> BTreeMap<String, String> {
        let mut variables = Vec::new();

        match self.pypi_mirror.as_str() {
            "" => {}
            url => variables.extend([("PIP_INDEX_URL", url), ("UV_DEFAULT_INDEX", url)]),
        }
        match self.conda_mirror.as_str() {
            "" => {}
            OFF => variables.extend([("CONDA_OFFLINE", "true"), ("MAMBA_OFFLINE", "true")]),
            url => variables.extend([("CONDA_CHANNEL_ALIAS", url), ("MAMBA_CHANNEL_ALIAS", url)]),
        }
        match self.python_mirror.as_str() {
            "" => {}
            OFF => variables.push(("UV_PYTHON_DOWNLOADS", "never")),
            url => variables.push(("UV_PYTHON_INSTALL_MIRROR", url)),
        }

        variables.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    /// The variables that point builds to the proxy. `of_node` reads a variable of the node's process.
    pub fn proxy_variables(&self, of_node: impl Fn(&str) -> Option<String>) -> BTreeMap<String, String> {
        let inherited = |name: &str| of_node(name).or_else(|| of_node(&name.to_ascii_uppercase()));
        let stated = |value: &String| Some(value.clone()).filter(|value| !value.is_empty());

        // Builds run the users' code, so they never get credentials.
        let proxy = stated(&self.proxy).or_else(|| inherited("https_proxy")).or_else(|| inherited("http_proxy"));
        let Some(proxy) = proxy.filter(|url| is_plain_url(url)) else { return BTreeMap::new() };

        let mut variables = BTreeMap::from(["http_proxy", "https_proxy"].map(|name| (name.to_owned(), proxy.clone())));
        if let Some(hosts) = stated(&self.no_proxy).or_else(|| inherited("no_proxy")) {
            variables.insert("no_proxy".to_owned(), hosts);
        }
        variables
    }
}

impl Check {
    pub(super) fn package_mirrors(&mut self, section: &EnvironmentsSection) {
        let is_url = |url: &str| url.is_empty() || is_plain_url(url);
        let expected = "an https:// or http:// URL without credentials or a query";
        self.require("environments.pypi_mirror", is_url(&section.pypi_mirror), expected);

        let expected = "an https:// or http:// URL without credentials or a query, or \"off\"";
        for (key, url) in [
            ("environments.conda_mirror", &section.conda_mirror),
            ("environments.python_mirror", &section.python_mirror),
            ("environments.proxy", &section.proxy),
        ] {
            self.require(key, url == OFF || is_url(url), expected);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::tests::load_file;

    #[test]
    fn mirrors_become_variables() {
        let text = "[environments]\npypi_mirror = 'https://mirror.example/simple'\npython_mirror = 'off'";
        let variables = load_file(text).unwrap().config.environments.variables();
        assert_eq!(Vec::from_iter(variables.keys()), ["PIP_INDEX_URL", "UV_DEFAULT_INDEX", "UV_PYTHON_DOWNLOADS"]);

        let error = load_file("[environments]\nconda_mirror = 'mirror.example'").unwrap_err().to_string();
        assert!(error.contains("environments.conda_mirror"), "{error}");
    }

    #[test]
    fn builds_get_the_nodes_proxy_unless_it_has_credentials() {
        for (setting, of_node, expected) in [
            ("", "http://node:3128", Some("http://node:3128")),
            ("", "http://user:word@node:3128", None),
            ("http://own:3128", "http://node:3128", Some("http://own:3128")),
            ("off", "http://node:3128", None),
        ] {
            let loaded = load_file(&format!("[environments]\nproxy = '{setting}'")).unwrap();
            let variable = |name: &str| (name == "HTTPS_PROXY").then(|| of_node.to_owned());

            let variables = loaded.config.environments.proxy_variables(variable);
            assert_eq!(variables.get("https_proxy").map(String::as_str), expected, "{setting} {of_node}");
        }
    }
}
