//! The command that an engineer pastes on the prepared machine.

use adapter_contract::ticket::{CA_VARIABLE, RunnerTicket};
use cpi::ids::ContentDigest;
use cpi::text::shell_quote;

/// POSIX shell, joined into one line. It takes the ticket from its environment and the runner's checksum as `$1`, and
/// contains no single quote.
const SCRIPT: &str = r#"
set -e;
d=$(mktemp -d "${CAUSEWAY_RUN_DIR:-/var/tmp}/causeway-order.XXXXXX"); cd "$d"; export CAUSEWAY_RUN_DIR="$PWD"; c= w=;
if [ -n "$CAUSEWAY_DESK_CA" ]; then
  printf %b "$CAUSEWAY_DESK_CA" >ca.pem; CAUSEWAY_DESK_CA=$(cat ca.pem); c="--cacert ca.pem" w=--ca-certificate=ca.pem;
fi;
r=$(command -v causeway-runner) || {
  r=$PWD/causeway-runner u=${CAUSEWAY_DESK_URL%/}/causeway-runner/$1;
  (unset http_proxy https_proxy HTTPS_PROXY all_proxy ALL_PROXY;
    if command -v curl >/dev/null; then curl -gfsS $c -o "$r" "$u"; else wget -q $w -O "$r" "$u"; fi) &&
  echo "$1  causeway-runner" | sha256sum -c >/dev/null && chmod +x "$r"; } || {
  echo "Failed to download $u. Check the network and that curl or wget is installed, or install causeway-runner.
    Then run this command again." >&2; exit 1; };
$(command -v setsid) nohup "$r" >runner.log 2>&1 </dev/null &
p=$!; for i in 1 2 3; do sleep 1; kill -0 $p 2>/dev/null || break; done;
if grep -q "rejected this runner" runner.log; then
  cat runner.log >&2; echo "This command was already used, or its order has ended." >&2; exit 1;
fi;
if [ -s runner.log ] && ! kill -0 $p 2>/dev/null && ! wait $p; then cat runner.log >&2; exit 1; fi;
if [ -s runner.log ]; then cat runner.log; else echo "The runner has started. You can close this terminal."; fi;
echo "Its log is $PWD/runner.log"
"#;

/// Builds one line that starts the runner of `ticket`, detached from the terminal. If the machine has no
/// `causeway-runner`, it downloads the one with the digest `runner` from the gateway.
pub(super) fn command(ticket: &RunnerTicket, runner: ContentDigest) -> String {
    let assign = |(name, value): (String, String)| match name == CA_VARIABLE {
        true => format!("{name}={}", shell_quote(&value.replace('\\', r"\\").replace('\r', "").replace('\n', r"\n"))),
        false => format!("{name}={}", shell_quote(&value)),
    };
    let variables: Vec<String> = ticket.variables().into_iter().map(assign).collect();
    let script: Vec<&str> = SCRIPT.trim().lines().map(str::trim).collect();
    format!("env {} sh -c {} sh {}", variables.join(" "), shell_quote(&script.join(" ")), runner.hex())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;
    use std::path::Path;

    const FAKE_RUNNER: &str =
        "#!/bin/sh\nprintf '%s|%s|%s' \"$CAUSEWAY_RUN\" \"$CAUSEWAY_DESK_TOKEN\" \"$CAUSEWAY_DESK_CA\"\n";

    /// Pastes the command on a machine whose gateway is a folder that serves `served`.
    fn paste(folder: &Path, served: &str) -> std::process::Output {
        let digest = ContentDigest::of(FAKE_RUNNER.as_bytes());
        let (bin, file) = (folder.join("bin"), folder.join("served"));
        std::fs::create_dir_all(&bin).unwrap();
        std::fs::write(&file, served).unwrap();
        // Stands in for `curl -gfsS --cacert ca.pem -o FILE URL`.
        let url = format!("https://gateway.test:7490/causeway-runner/{}", digest.hex());
        let curl = format!("#!/bin/sh\n[ -s \"$3\" ] && [ \"$6\" = {url} ] && cp '{}' \"$5\"\n", file.display());
        std::fs::write(bin.join("curl"), curl).unwrap();
        std::fs::set_permissions(bin.join("curl"), std::fs::Permissions::from_mode(0o755)).unwrap();
        let ticket = RunnerTicket {
            run: "r".to_owned(),
            url: "https://gateway.test:7490/".to_owned(),
            token: "it's $(x) `y` \"z\"".to_owned(),
            ca_pem: "# a\\nb\r\n-----BEGIN\nAB/+\n".to_owned(),
            linger_ms: 0,
        };
        let line = command(&ticket, digest);
        assert!(!line.contains('\n'));
        let mut shell = std::process::Command::new("/bin/sh");
        shell.args(["-c", &line]).env("CAUSEWAY_RUN_DIR", folder);
        shell.env("PATH", format!("{}:/usr/bin:/bin", bin.display())).output().unwrap()
    }

    #[test]
    fn the_runner_gets_its_ticket_unchanged_and_only_if_its_checksum_matches() {
        let folder = tempfile::Builder::new().prefix("a folder").tempdir().unwrap();
        let started = paste(folder.path(), FAKE_RUNNER);
        let said = String::from_utf8_lossy(&started.stdout).into_owned();
        let log = said.trim_end().rsplit_once("Its log is ").unwrap_or_else(|| panic!("{started:?}")).1;
        let written = (0..600).find_map(|_| {
            std::thread::sleep(std::time::Duration::from_millis(50));
            std::fs::read_to_string(log).ok().filter(|text| !text.is_empty())
        });
        assert_eq!(written.unwrap(), "r|it's $(x) `y` \"z\"|# a\\nb\n-----BEGIN\nAB/+");
        let tampered = paste(folder.path(), "#!/bin/sh\necho tampered\n");
        assert!(!tampered.status.success() && tampered.stdout.is_empty(), "{tampered:?}");
        assert!(String::from_utf8_lossy(&tampered.stderr).contains("install causeway-runner"));
    }
}
