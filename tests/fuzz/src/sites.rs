//! Text from the machines of operators and users: proxy variables, public keys, and the output of Slurm's commands.

use crate::{Target, parts};
use adapter_dial::{Dialler, Proxy};
use adapter_platforms::slurm::fuzzing::{count_records, is_accounting, read_jobs};
use data_encoding::BASE64;
use node_commands::parse_ssh_keys;

/// The parts are `HTTPS_PROXY`, `NO_PROXY` and a target.
pub(crate) const PROXIES: Target = Target {
    name: "proxies",
    seeds: || PROXY_SEEDS.map(Vec::from).into(),
    words: "\n==\n|http://|https://|@|%40|[::1]|:65536|10.0.0.0/8|localhost|*|\r\n",
    check: proxy,
};

pub(crate) const KEYS: Target = Target {
    name: "keys",
    seeds: || vec![key_file().into()],
    words: "ssh-rsa |ssh-ed25519 |\u{feff}|\r\n|# |PRIVATE KEY|AAAAB3NzaC1yc2E|\u{2028}",
    check: |input| str::from_utf8(input).is_ok_and(keys),
};

pub(crate) const SLURM: Target = Target {
    name: "slurm",
    seeds: || SLURM_SEEDS.map(Vec::from).into(),
    words: "N/A|(null)|UNLIMITED|FAILED|causeway:| Reason=| Comment=| [root@|9223372036854775807|-1|1-00:00:00",
    check: |input| str::from_utf8(input).is_ok_and(slurm),
};

const PROXY_SEEDS: [&str; 2] = [
    "http://ada:p%40ss@proxy.example:3128/\n==\n.example, 10.0.0.0/8\n==\nnode.example:7400",
    "[fd00::1]\n==\n*\n==\n[fd00::2]:443",
];

const SLURM_SEEDS: [&str; 3] = [
    "JOBID|A|B|C|D|E|F|G|H|I|J|K|L|M|N|O|\n\
     4|4|N/A|FAILED|7:0|0|1-00:03:00|1:05|10|20|90|N/A|me|a|causeway:o|NonZeroExitCode|\n\
     6|6|2-3|PENDING|0|0|3:00|0:00|10|N/A|N/A|N/A|me|b|causeway:o c|ReqNodeNotAvail, UnavailableNodes:n1|",
    "NodeName=n1 CPUTot=64 Gres=gpu:8 State=IDLE*+DRAIN Partitions=a,b Reason=a fan [root@10] Comment=x\n\
     PartitionName=a State=UP MaxTime=2-00:00:00 MaxNodes=4 QoS=N/A\n\
     ReservationName=r StartTime=10 EndTime=20 Nodes=n[1-2] Flags=MAINT",
    "user\nlab\nqos\nlong|OverPartQOS|7-00:00:00|node=4\nassociations\nlab|a|long,short|long|1:00:00|cpu=9,node=2",
];

/// A proxy's URL names the same proxy, whose address has no password and is one word. Loopback never uses it.
fn proxy(input: &[u8]) -> bool {
    let mut texts = parts(input).map(String::from_utf8_lossy);
    let [url, exceptions, target] = [(); 3].map(|()| texts.next().unwrap_or_default());
    let dialler = Dialler::from_variables(&|name| match name {
        "HTTPS_PROXY" => Some(url.to_string()),
        "NO_PROXY" => Some(exceptions.to_string()),
        _ => None,
    });
    dialler.proxy_for(&target);
    assert!(dialler.proxy_for("127.0.0.1:7400").is_none());

    let Some(proxy) = dialler.proxy() else { return false };
    assert!(!proxy.address().contains(['@', ' ', '\r', '\n', '/']), "{:?}", proxy.address());
    let again = Proxy::parse("HTTPS_PROXY", &proxy.url()).expect("its own URL");
    assert_eq!((again.address(), again.url()), (proxy.address(), proxy.url()));
    true
}

fn key_file() -> String {
    let blob = [&[0, 0, 0, 11][..], b"ssh-ed25519", &[0, 0, 0, 32], &[7; 32]].concat();
    format!("\u{feff}# laptop\r\nssh-ed25519 {}\tada@laptop\r\n", BASE64.encode(&blob))
}

/// Each key is one line of `authorized_keys`, without options, and reads back unchanged.
fn keys(text: &str) -> bool {
    let Ok(keys) = parse_ssh_keys(text) else { return false };
    for key in &keys {
        assert!(!key.contains(['\n', '\r']), "{key:?}");
        assert!(["ssh-", "ecdsa-", "sk-"].iter().any(|kind| key.starts_with(kind)), "{key:?}");
    }

    // Joining a comment's words can spell the header of a private key.
    let file = keys.join("\n");
    assert!(file.contains(" KEY") || parse_ssh_keys(&file) == Ok(keys));
    true
}

/// No other user's job is taken for Causeway's, and no line gives more than one record.
fn slurm(text: &str) -> bool {
    let jobs = read_jobs(text).unwrap_or_default();
    for (id, comment) in &jobs {
        assert!(comment.starts_with("causeway:"), "{comment:?}");
        assert!(id.chars().all(|c| c.is_ascii_digit() || "_-".contains(c)), "{id:?}");
    }

    let records = count_records(text);
    assert!(jobs.len().max(records) <= text.lines().count());
    is_accounting(text) || jobs.len() + records > 0
}
