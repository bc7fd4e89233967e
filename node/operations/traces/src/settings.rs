//! The exporter's settings: the `[traces]` section, overridden by OpenTelemetry's standard environment variables.

use anyhow::{Context as _, ensure};
use node_config::TracesSection;
use percent_encoding::percent_decode_str;
use reqwest::Url;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use std::path::PathBuf;
use std::time::Duration;

pub(crate) struct Settings {
    pub url: Url,
    pub headers: HeaderMap,
    pub timeout: Duration,
    pub ca_file: Option<PathBuf>,
    pub service_name: String,
}

impl Settings {
    /// Returns `None` if no endpoint is set. Errors never quote an endpoint or a header, which may hold a secret.
    pub(crate) fn read(section: &TracesSection, env: impl Fn(&str) -> Option<String>) -> anyhow::Result<Option<Self>> {
        let set = |name: &str| env(name).map(|value| value.trim().to_owned()).filter(|value| !value.is_empty());
        let is = |name: &str, value: &str| set(name).is_some_and(|set| set.eq_ignore_ascii_case(value));
        let option = |name: &str| {
            set(&format!("OTEL_EXPORTER_OTLP_TRACES_{name}")).or_else(|| set(&format!("OTEL_EXPORTER_OTLP_{name}")))
        };
        if is("OTEL_SDK_DISABLED", "true") || is("OTEL_TRACES_EXPORTER", "none") {
            return Ok(None);
        }
        let base = set("OTEL_EXPORTER_OTLP_ENDPOINT").unwrap_or_else(|| section.endpoint.clone());
        let url = match set("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT") {
            Some(url) => url,
            None if base.is_empty() => return Ok(None),
            None => format!("{}/v1/traces", base.trim_end_matches('/')),
        };
        let url = Url::parse(&url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let url = url.context("OTEL_EXPORTER_OTLP_ENDPOINT: expected an http or https URL")?;
        ensure!(
            option("PROTOCOL").is_none_or(|protocol| protocol == "http/protobuf"),
            "OTEL_EXPORTER_OTLP_PROTOCOL: only http/protobuf is supported, usually on port 4318"
        );
        let timeout_ms = option("TIMEOUT").map_or(Some(10_000), |text| text.parse().ok().filter(|ms: &u64| *ms > 0));
        let timeout_ms = timeout_ms.context("OTEL_EXPORTER_OTLP_TIMEOUT: expected milliseconds, greater than 0")?;
        let headers = headers(&option("HEADERS").unwrap_or_default());
        let ca_file = option("CERTIFICATE").map_or_else(|| section.ca_file.clone(), PathBuf::from);
        Ok(Some(Self {
            url,
            headers: headers.context("OTEL_EXPORTER_OTLP_HEADERS: expected NAME=VALUE pairs, separated by commas")?,
            timeout: Duration::from_millis(timeout_ms),
            ca_file: Some(ca_file).filter(|file| !file.as_os_str().is_empty()),
            service_name: set("OTEL_SERVICE_NAME").unwrap_or_else(|| "causeway".to_owned()),
        }))
    }
}

fn headers(list: &str) -> Option<HeaderMap> {
    let pairs = list.split(',').filter(|pair| !pair.trim().is_empty()).map(|pair| {
        let (name, value) = pair.split_once('=')?;
        let mut value = HeaderValue::from_bytes(&percent_decode_str(value.trim()).collect::<Vec<u8>>()).ok()?;
        value.set_sensitive(true);
        Some((HeaderName::from_bytes(name.trim().as_bytes()).ok()?, value))
    });
    pairs.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(endpoint: &str, variables: &[(&str, &str)]) -> anyhow::Result<Option<Settings>> {
        let section = TracesSection { endpoint: endpoint.to_owned(), ..TracesSection::default() };
        Settings::read(&section, |name| variables.iter().find(|(key, _)| *key == name).map(|(_, to)| (*to).to_owned()))
    }

    #[test]
    fn variables_override_the_section() {
        let url = |endpoint, variables: &[(&str, &str)]| {
            read(endpoint, variables).expect("is valid").map(|settings| settings.url.to_string()).unwrap_or_default()
        };
        let base = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://b/otlp/");
        assert_eq!(url("", &[]), "");
        assert_eq!(url("http://a:4318", &[(base.0, "")]), "http://a:4318/v1/traces");
        assert_eq!(url("http://a", &[base]), "http://b/otlp/v1/traces");
        assert_eq!(url("", &[base, ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://c/in")]), "http://c/in");
        assert_eq!(url("http://a", &[("OTEL_SDK_DISABLED", "TRUE")]), "");
        let settings = read("http://a", &[("OTEL_EXPORTER_OTLP_HEADERS", "Authorization=Basic%20YQ==, x-org = 1")]);
        let headers = settings.expect("is valid").expect("is on").headers;
        assert!(headers["authorization"] == "Basic YQ==" && headers["x-org"] == "1");
    }

    #[test]
    fn an_error_names_the_variable_but_not_its_value() {
        for name in ["ENDPOINT", "PROTOCOL", "TIMEOUT", "HEADERS"].map(|name| format!("OTEL_EXPORTER_OTLP_{name}")) {
            let error = read("http://a", &[(name.as_str(), "private")]).err().expect("is refused").to_string();
            assert!(error.starts_with(&name) && !error.contains("private"), "{error}");
        }
    }
}
