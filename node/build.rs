//! Records the commit that the program is built from, for `causeway version`.

use std::process::Command;

fn main() {
    println!("cargo:rustc-check-cfg=cfg(stamped, test_build)");
    if std::env::var("PROFILE").is_ok_and(|profile| profile == "debug") {
        println!("cargo:rustc-cfg=test_build");
    }

    // Whatever this script watches rebuilds the package's library, so `scripts/cargo.py` passes the commit to the program alone.
    println!("cargo:rerun-if-env-changed=CAUSEWAY_STAMP");
    if std::env::var_os("CAUSEWAY_STAMP").is_some() {
        println!("cargo:rustc-cfg=stamped");
        println!("cargo:rustc-env=BUILT_FROM_COMMIT=unknown");
        return;
    }

    println!("cargo:rerun-if-env-changed=CAUSEWAY_COMMIT");
    let commit = std::env::var("CAUSEWAY_COMMIT").ok().or_else(checked_out_commit);
    println!("cargo:rustc-env=BUILT_FROM_COMMIT={}", commit.as_deref().unwrap_or("unknown"));
}

fn checked_out_commit() -> Option<String> {
    // A source archive may be unpacked inside another repository, whose commit is not ours.
    git(&["ls-files", "--error-unmatch", "Cargo.toml"])?;
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    for name in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        let path = git(&["rev-parse", "--git-path", name])?;
        // cargo reruns the script on every build if a watched path is missing.
        if std::path::Path::new(&path).exists() {
            println!("cargo:rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "--short=12", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
