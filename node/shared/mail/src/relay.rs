//! Builds messages and hands them to the relay, over one connection each.

use crate::outbox::Queued;
use lettre::message::Mailbox;
use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Certificate, CertificateStore, Tls, TlsParameters};
use lettre::{Address, AsyncSmtpTransport, AsyncTransport as _, Message, Tokio1Executor};
use node_config::{MailSection, MailSecurity, decode_text};
use node_outbox::Failure;
use std::time::{Duration, SystemTime};

/// The limit for one whole SMTP session.
const SESSION_MAX: Duration = Duration::from_secs(20);
/// Replies about the login. They are permanent in SMTP, but the operator can fix their cause.
const LOGIN_FAILURES: [u16; 4] = [530, 534, 535, 538];

/// Why the `[mail]` section cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("mail.{key}: {problem}")]
pub struct SetupError {
    key: &'static str,
    problem: String,
}

fn setup_error(key: &'static str, problem: impl ToString) -> SetupError {
    SetupError { key, problem: problem.to_string() }
}

/// Whether `text` is one plain mail address, in ASCII.
pub fn is_address(text: &str) -> bool {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_graphic() && !b"\"<>,;".contains(&byte));
    is_plain && text.len() <= 254 && text.parse::<Address>().is_ok()
}

pub(crate) struct Relay {
    config: MailSection,
    from: Mailbox,
    tls: Tls,
}

fn tls_parameters(config: &MailSection) -> Result<TlsParameters, SetupError> {
    let mut builder = TlsParameters::builder(config.relay.clone());
    if !config.ca_file.as_os_str().is_empty() {
        let failed = |problem: String| setup_error("ca_file", format!("{}: {problem}", config.ca_file.display()));
        let pem = std::fs::read(&config.ca_file).and_then(|bytes| decode_text(&bytes));
        let pem = pem.map_err(|error| failed(error.to_string()))?;
        if !pem.contains("BEGIN CERTIFICATE") {
            return Err(failed("expected certificates in PEM".to_owned()));
        }
        let authorities = Certificate::from_pem(pem.as_bytes()).map_err(|error| failed(error.to_string()))?;
        builder = builder.certificate_store(CertificateStore::None).add_root_certificate(authorities);
    }
    builder.build().map_err(|error| setup_error("ca_file", error))
}

impl Relay {
    pub(crate) fn new(config: &MailSection) -> Result<Self, SetupError> {
        let from = config.from.parse::<Mailbox>().ok().filter(|from| is_address(from.email.as_ref()));
        let from = from.ok_or_else(|| setup_error("from", "expected ADDRESS or NAME <ADDRESS>"))?;
        let (tls, usual_port) = match config.security {
            MailSecurity::Starttls => (Tls::Required(tls_parameters(config)?), 587),
            MailSecurity::Tls => (Tls::Wrapper(tls_parameters(config)?), 465),
            MailSecurity::Plain => (Tls::None, 25),
        };
        let port = if config.port == 0 { usual_port } else { config.port };
        let relay = Self { config: MailSection { port, ..config.clone() }, from, tls };
        relay.credentials()?;
        Ok(relay)
    }

    /// The host and port.
    pub(crate) fn name(&self) -> String {
        format!("{}:{}", self.config.relay, self.config.port)
    }

    fn credentials(&self) -> Result<Option<Credentials>, SetupError> {
        let MailSection { user, password_file, .. } = &self.config;
        if user.is_empty() {
            return Ok(None);
        }
        let text = std::fs::read(password_file).and_then(|bytes| decode_text(&bytes));
        let text =
            text.map_err(|error| setup_error("password_file", format!("{}: {error}", password_file.display())))?;
        Ok(Some(Credentials::new(user.clone(), text.trim_end_matches(['\r', '\n']).to_owned())))
    }

    fn message(&self, mail: &Queued) -> Result<Message, String> {
        let to = mail.to.parse::<Address>().map_err(|error| error.to_string())?;
        // RFC 3834: no out-of-office replies.
        let automatic = HeaderValue::new(HeaderName::new_from_ascii_str("Auto-Submitted"), "auto-generated".to_owned());
        let message = Message::builder()
            .from(self.from.clone())
            .to(to.into())
            .subject(mail.subject.replace(char::is_control, " "))
            .date(SystemTime::UNIX_EPOCH + mail.queued_at.as_duration().unsigned_abs())
            // The same in each attempt, so that a receiver can drop duplicates.
            .message_id(Some(format!("<{}@{}>", mail.id, self.from.email.domain())))
            .raw_header(automatic)
            .header(ContentType::TEXT_PLAIN);
        let body = mail.body.replace(|c: char| c.is_control() && c != '\n' && c != '\t', "");
        message.body(body).map_err(|error| error.to_string())
    }

    /// Sends a mail once, and returns the relay's reply.
    pub(crate) async fn send(&self, mail: &Queued) -> Result<String, Failure> {
        let message = self.message(mail).map_err(Failure::Rejected)?;
        // This builder has no TLS of its own; `self.tls` sets it.
        let builder = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(&self.config.relay);
        let mut builder = builder.port(self.config.port).tls(self.tls.clone());
        if let Some(credentials) = self.credentials().map_err(|error| Failure::Unavailable(error.to_string()))? {
            builder = builder.credentials(credentials);
        }
        let transport: AsyncSmtpTransport<Tokio1Executor> = builder.build();
        match tokio::time::timeout(SESSION_MAX, transport.send(message)).await {
            Ok(Ok(reply)) => Ok(format!("{} {}", reply.code(), reply.first_line().unwrap_or_default())),
            Ok(Err(error)) => Err(match error.status().map(u16::from) {
                Some(code) if code >= 500 && !LOGIN_FAILURES.contains(&code) => Failure::Rejected(error.to_string()),
                Some(422..500) => Failure::Refused(error.to_string()),
                _ => Failure::Unavailable(error.to_string()),
            }),
            Err(_) => {
                Err(Failure::Unavailable(format!("no reply within {} s; check mail.security", SESSION_MAX.as_secs())))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_plain_address_is_an_address() {
        assert!(is_address("ann+orders@example.com"));
        for bad in
            ["", "ann", "a@example.com,b@example.com", "a@example.com\r\nBcc: b@example.com", "\"a b\"@example.com"]
        {
            assert!(!is_address(bad), "{bad}");
        }
    }

    #[test]
    fn a_subject_cannot_add_a_header_and_chinese_is_encoded() {
        let from = "算力 <node@example.com>".to_owned();
        let config =
            MailSection { relay: "localhost".to_owned(), security: MailSecurity::Plain, from, ..Default::default() };
        let mail = Queued::new("ann@example.com", "工单\r\nBcc: bob@example.com\r\n\r\ntext", "机房\r.\r\n");
        let message = Relay::new(&config).unwrap().message(&mail).unwrap();
        let text = String::from_utf8(message.formatted()).unwrap();
        assert!(text.is_ascii() && !text.contains("\nBcc") && text.matches("\r\n\r\n").count() == 1, "{text}");
        assert_eq!(message.envelope().to().len(), 1);
    }
}
