//! Parses an image reference, which is untrusted text, into the full form that an engine cannot misread.

use super::ImageOptions;
use crate::local::Network;
use std::net::{IpAddr, ToSocketAddrs as _};

pub(super) const DOCKER_HUB: &str = "docker.io";
/// podman reads `NAME:` as a way to reach the machine's own files or images.
const TRANSPORTS: [&str; 11] = [
    "atomic",
    "containers-storage",
    "dir",
    "docker",
    "docker-archive",
    "docker-daemon",
    "oci",
    "oci-archive",
    "ostree",
    "sif",
    "tarball",
];

/// An image in a registry. It is displayed as `REGISTRY/REPOSITORY:TAG` or `REGISTRY/REPOSITORY@DIGEST`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Reference {
    /// `HOST` or `HOST:PORT`.
    pub registry: String,
    repository: String,
    /// With its `:` or `@`.
    version: String,
}

impl std::fmt::Display for Reference {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}{}", self.registry, self.repository, self.version)
    }
}

/// Whether `text` begins and ends with a letter or digit, and has only those and `separators` in between.
fn is_word(text: &str, separators: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric();
    text.starts_with(is_plain)
        && text.ends_with(is_plain)
        && text.chars().all(|c| is_plain(c) || separators.contains(c))
}

impl Reference {
    /// Follows Docker's rules: a name without a registry is on Docker Hub, and the default tag is `latest`.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let text = text.strip_prefix("docker://").unwrap_or(text);
        let (name, digest) = text.split_once('@').map_or((text, None), |(name, digest)| (name, Some(digest)));
        let (registry, rest) = match name.split_once('/') {
            Some(("localhost", _)) => return Err("`localhost/` names an image of one machine; push it to a registry"),
            Some(("index.docker.io", rest)) => (DOCKER_HUB, rest),
            Some((first, rest)) if first.contains(['.', ':']) => (first, rest),
            _ => (DOCKER_HUB, name),
        };
        let (repository, tag) = rest.split_once(':').unwrap_or((rest, "latest"));
        let (host, port) = registry.split_once(':').unwrap_or((registry, "443"));
        let is_port = is_word(port, "") && port.parse::<u16>().is_ok();
        if !is_word(host, ".-") || !is_port || TRANSPORTS.contains(&host) {
            return Err("expected an image in a registry, as in `registry.example:5000/team/app:1`");
        }
        let is_repository = repository.split('/').all(|part| is_word(part, "._-"))
            && !repository.contains(|c: char| c.is_ascii_uppercase())
            && registry.len() + repository.len() < 255;
        if !is_repository {
            return Err("expected a name of lower-case letters, digits, `.`, `_`, `-` and `/`");
        }
        let is_tag = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        if !(1..=128).contains(&tag.len()) || tag.starts_with(['.', '-']) || !tag.chars().all(is_tag) {
            return Err("expected a tag of letters, digits, `.`, `_` and `-`");
        }
        let version = match digest {
            None => format!(":{tag}"),
            Some(digest) if digest.strip_prefix("sha256:").is_some_and(is_hash) => format!("@{digest}"),
            Some(_) => return Err("expected `@sha256:` and 64 hexadecimal digits"),
        };
        let library = if registry == DOCKER_HUB && !repository.contains('/') { "library/" } else { "" };
        Ok(Self { registry: registry.to_ascii_lowercase(), repository: format!("{library}{repository}"), version })
    }

    /// Its digest, unless it has a tag.
    pub fn digest(&self) -> Option<&str> {
        self.version.strip_prefix('@')
    }

    /// The image of the same repository that has `digest`.
    pub fn at(&self, digest: &str) -> Self {
        Self { version: format!("@{digest}"), ..self.clone() }
    }

    /// Whether the operator named this registry.
    pub fn is_listed(&self, options: &ImageOptions) -> bool {
        options.registries.iter().any(|listed| listed.eq_ignore_ascii_case(&self.registry))
    }

    /// Whether pulling would reach a loopback or link-local address, which `network` closes to runs. Blocks on DNS.
    pub fn is_closed_by(&self, network: Network) -> bool {
        let is_closed = |address: IpAddr| match address.to_canonical() {
            IpAddr::V4(v4) => v4.is_loopback() || v4.is_unspecified() || v4.is_link_local(),
            IpAddr::V6(v6) => v6.is_loopback() || v6.is_unspecified() || v6.is_unicast_link_local(),
        };
        let host = self.registry.split(':').next().unwrap_or_default();
        network != Network::Host
            && (host, 443).to_socket_addrs().is_ok_and(|mut all| all.any(|one| is_closed(one.ip())))
    }
}

/// Whether `text` is a SHA-256 in lower-case hexadecimal.
pub(super) fn is_hash(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_completed_as_docker_does() {
        let digest = format!("sha256:{}", "a".repeat(64));
        for (text, full) in [
            ("python", "docker.io/library/python:latest"),
            ("docker:27", "docker.io/library/docker:27"),
            ("docker://index.docker.io/python:3.12", "docker.io/library/python:3.12"),
            (
                "pytorch/pytorch:2.5.1-cuda12.4-cudnn9-runtime",
                "docker.io/pytorch/pytorch:2.5.1-cuda12.4-cudnn9-runtime",
            ),
            ("localhost:5000/a/b_c", "localhost:5000/a/b_c:latest"),
            (&format!("nvcr.io/a:1@{digest}"), &format!("nvcr.io/a@{digest}")),
        ] {
            assert_eq!(Reference::parse(text).unwrap().to_string(), full);
        }
    }

    #[test]
    fn options_transports_and_local_images_are_refused() {
        let transports =
            ["oci:/srv/image", "dir:80/x", "docker-archive:/a.tar", "containers-storage:a/b", "localhost/a"];
        for text in ["", "--help", "-a.b/c", "a b", "a\n", "a/../b", "a:-1", "Ubuntu", "a@sha256:0"]
            .into_iter()
            .chain(transports)
        {
            assert!(Reference::parse(text).is_err(), "{text:?}");
        }
    }
}
