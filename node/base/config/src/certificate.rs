//! The validity period of a TLS certificate chain.

use jiff::Timestamp;
use std::io;
use x509_parser::pem::Pem;

/// The period in which a server's certificate is valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    /// Its first instant.
    pub not_before: Timestamp,
    /// Its last instant.
    pub not_after: Timestamp,
}

fn invalid(message: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

impl Validity {
    /// Reads the dates of the first certificate in `pem`. Later ones are ignored, because clients may build another
    /// chain.
    pub fn of(pem: &[u8]) -> io::Result<Self> {
        let block = Pem::iter_from_buffer(pem).map_while(Result::ok).find(|block| block.label == "CERTIFICATE");
        let block = block.ok_or_else(|| invalid("the file holds no PEM certificate".to_owned()))?;
        let certificate =
            block.parse_x509().map_err(|error| invalid(format!("the certificate is malformed: {error}")))?;
        let dates = certificate.validity();
        Ok(Self {
            not_before: Timestamp::from_second(dates.not_before.timestamp()).unwrap_or(Timestamp::MIN),
            not_after: Timestamp::from_second(dates.not_after.timestamp()).unwrap_or(Timestamp::MAX),
        })
    }

    /// Fails if `now` is outside the period.
    pub fn check(&self, now: Timestamp) -> io::Result<()> {
        if now > self.not_after {
            Err(invalid(format!("the certificate expired at {}", self.not_after)))
        } else if now < self.not_before {
            Err(invalid(format!("the certificate is not valid before {}", self.not_before)))
        } else {
            Ok(())
        }
    }
}
