//! What every run gets of the machine's `/etc`, on Debian, RHEL and openEuler.
//!
//! A path belongs here if programs fail without it, and if operators have no reason to write a password into it. That
//! rules out the settings of package managers and of git, and the start-up files of shells, which name mirrors and proxies.

use std::path::Path;

/// Paths below `/etc`, separated by spaces. A folder includes its contents. A name may have one `*`.
const LISTED: &[&str] = &[
    // The loader, and the links to programs and libraries.
    "ld.so.* ld-musl-* alternatives",
    // The system's name and version.
    "*-release debian_version machine-id mtab shells",
    // Certificates, and the settings of TLS libraries.
    "*.crt *.pem ca-certificates/extracted ssl/*.crt ssl/*.pem ssl/certs ssl/*.cnf",
    "pki/ca-trust pki/java pki/tls/cert.pem pki/tls/certs pki/tls/*.cnf pki/tls/openssl.d",
    "crypto-policies gcrypt gnutls pkcs11 system-fips ssh/moduli",
    // Time zone, locale and terminals.
    "localtime timezone locale.alias locale.conf default/locale inputrc terminfo vim/vimrc vimrc virc",
    // Names of hosts, services and users. Each run has its own version of the first five.
    "passwd group hosts hostname resolv.conf nsswitch.conf authselect/nsswitch.conf host.conf gai.conf",
    "networks protocols services rpc netconfig ethertypes iproute2",
    // The drivers of chips.
    "nvidia/nvidia-application-profiles-* OpenCL vulkan vulkansc glvnd egl drirc rocm amd",
    "ascend_* Ascend/ascend_* hccn.conf hccl_rootinfo.json hixlep hdcBasic.cfg",
    // The fabric.
    "nccl* rccl* libibverbs.d rdma libnl libnl-3 dat.conf ucx ucc libfabric.conf",
    "openmpi* mpich* mvapich* pmix* prrte prte*",
    // Python, Perl, R, Java, PHP, Octave and TeX.
    "python*/sitecustomize.py python3/debian_config perl/XML",
    "R/Renviron R/Renviron.ucf R/Makeconf R/ldpaths R/javaconf",
    "java*/*.cfg java*/*.properties java*/java.conf java*/security java*/jfr",
    "java/*/*/conf/*.properties java/*/*/conf/security java/*/*/lib java/*/conf/*.properties java/*/conf/security java/*/lib",
    "maven/m2.conf maven/logging m2.conf php/*/cli php/*/mods-available octave.conf texmf texlive",
    // Fonts, file types and documents.
    "fonts matplotlibrc mime.types magic magic.mime ImageMagick-* ghostscript papersize xml sgml groff manpath.config man_db.conf",
];

/// How a path relates to the list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Listing {
    Unlisted,
    /// As a folder, it may contain listed paths.
    Above,
    Listed,
}

/// `path` is relative to `/etc`.
pub(super) fn listing(path: &Path) -> Listing {
    let Some(path) = path.to_str() else { return Listing::Unlisted };
    let patterns = LISTED.iter().flat_map(|line| line.split(' '));
    patterns.map(|pattern| compare(pattern, path)).max().unwrap_or(Listing::Unlisted)
}

fn compare(pattern: &str, path: &str) -> Listing {
    let mut names = path.split('/');
    for wanted in pattern.split('/') {
        let Some(name) = names.next() else { return Listing::Above };
        let is_match = match wanted.split_once('*') {
            Some((start, end)) => name.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
            None => name == wanted,
        };
        if !is_match {
            return Listing::Unlisted;
        }
    }
    Listing::Listed
}

/// Whether a file holds a private key. Operators keep those beside their certificates.
pub(super) fn is_private_key(path: &Path, content: &[u8]) -> bool {
    let is_key_store =
        ["key", "p12", "pfx", "jks", "keystore"].iter().any(|end| path.extension() == Some(end.as_ref()));
    is_key_store || String::from_utf8_lossy(content).contains("PRIVATE KEY-----")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_programs_need_is_listed_and_what_may_hold_a_password_is_not() {
        let needed = "ld.so.conf.d/cuda.conf os-release openEuler-release pki/tls/certs/ca-bundle.crt R/Renviron \
            python3.11/sitecustomize.py java-17-openjdk/security/java.security libibverbs.d/mlx5.driver \
            java/java-17-openjdk/java-17-openjdk-17.0.9/conf/security/java.security OpenCL/vendors/nvidia.icd";
        for path in needed.split(' ') {
            assert_eq!(listing(Path::new(path)), Listing::Listed, "{path}");
        }

        let private = "pip.conf yum.repos.d apt profile profile.d bash.bashrc environment gitconfig npmrc conda \
            maven/settings.xml R/Renviron.site ssl/private pki/tls/private pki/entitlement ssh/ssh_host_rsa_key \
            java-17-openjdk/management default/causeway slurm munge passwd- hosts.allow";
        for path in private.split(' ') {
            assert_eq!(listing(Path::new(path)), Listing::Unlisted, "{path}");
        }
        assert_eq!(listing(Path::new("pki/tls")), Listing::Above);
    }
}
