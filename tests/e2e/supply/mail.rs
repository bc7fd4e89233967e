//! The node's mail, against a real SMTP server.

use super::Cli;
use e2e::ports::Port;
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, until};
use serde_json::Value;
use std::io::BufRead as _;
use std::process::{Child, Command, Stdio};

/// aiosmtpd with a certificate of its own. It listens only after `start`.
pub(super) struct Relay {
    folder: tempfile::TempDir,
    port: Port,
    security: &'static str,
    process: Option<Child>,
}

impl Relay {
    pub(super) fn new(security: &'static str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let arguments = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem -subj /CN=relay \
            -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE";
        let made = Command::new("openssl").args(arguments.split(' ')).current_dir(&folder).output().unwrap();
        assert!(made.status.success(), "{made:?}");
        std::fs::write(folder.path().join("password"), "\u{feff}secret\r\n").unwrap();
        Self { folder, port: Port::take().unwrap(), security, process: None }
    }

    /// The `[mail]` section for this relay.
    pub(super) fn config(&self) -> String {
        let (folder, port, security) = (self.folder.path().display(), self.port.number, self.security);
        let login = format!("user = 'node'\npassword_file = '{folder}/password'\nca_file = '{folder}/cert.pem'\n");
        let login = if security == "plain" { "" } else { &login };
        format!(
            "[mail]\nrelay = '127.0.0.1'\nport = {port}\nsecurity = '{security}'\nfrom = '算力 <node@example.com>'\n{login}"
        )
    }

    pub(super) fn start(&mut self) {
        let mut python = Command::new("/usr/bin/python3");
        python.args(["-W", "ignore", "-c", include_str!("../../counterparts/smtp/relay.py")]).arg(self.folder.path());
        python.args([&self.port.number.to_string(), self.security]).stdout(Stdio::piped());
        let output = self.process.insert(python.spawn().unwrap()).stdout.take().unwrap();
        assert!(
            std::io::BufReader::new(output).lines().next().is_some(),
            "run `scripts/setup.sh test` to install aiosmtpd"
        );
    }

    pub(super) fn received(&self) -> Vec<Value> {
        let text = std::fs::read_to_string(self.folder.path().join("mail.jsonl")).unwrap_or_default();
        text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
    }

    /// Waits for a mail to `to` whose subject contains `subject`, and returns its body.
    pub(super) async fn mail(&self, to: &str, subject: &str) -> String {
        let matches =
            |mail: &Value| mail["to"] == serde_json::json!([to]) && mail["subject"].as_str().unwrap().contains(subject);
        let found = until(WAIT_TIMEOUT, || async { self.received().iter().any(matches) }).await;
        assert!(found.is_ok(), "no mail to {to} about {subject:?}: {:#?}", self.received());
        self.received().into_iter().find(matches).unwrap()["body"].as_str().unwrap().to_owned()
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_test_mail_arrives_or_the_error_names_the_cause() {
    let (mut plain, mut tls, other) = (Relay::new("plain"), Relay::new("tls"), Relay::new("tls"));
    let start = async |extra| {
        Ring::start(RingOptions { nodes: 1, backend: "fake", extra, ..Default::default() }).await.unwrap()
    };
    {
        let ring = start(plain.config()).await;
        Cli(&ring, None).fails("mail test ann@example.com", 1, "did not accept");
        plain.start();
        Cli(&ring, None).fails("mail test gone@example.com", 1, "no such user");
        Cli(&ring, None).fails("mail test ann@example.com,bob@example.com", 1, "one mail address");
        assert_eq!(Cli(&ring, None).ok("mail test ann@example.com")["reply"], "250 queued");
        assert_eq!(plain.received()[0]["from"], "算力 <node@example.com>");
    }
    let mut ring = start(tls.config()).await;
    tls.start();
    Cli(&ring, None).ok("mail test ann@example.com");
    tls.mail("ann@example.com", "Test mail").await;
    std::fs::write(tls.folder.path().join("password"), "wrong").unwrap();
    Cli(&ring, None).fails("mail test ann@example.com", 1, "535");

    // A relay with another certificate gets neither the password nor the mail.
    std::fs::copy(other.folder.path().join("cert.pem"), tls.folder.path().join("cert.pem")).unwrap();
    ring.kill_and_restart(0).await.unwrap();
    Cli(&ring, None).fails("mail test ann@example.com", 1, "certificate");
    assert_eq!(tls.received().len(), 1);
}
