//! The group robots of DingTalk, WeCom and Feishu, and Slack's incoming webhooks: requests, signatures and replies.

use crate::hmac;
use data_encoding::BASE64;
use node_outbox::Failure;
use reqwest::{StatusCode, Url};
use serde_json::{Value, json};
use std::time::Duration;

/// The longest text of one request. WeCom takes 2,048 bytes, and the others more.
pub const TEXT_BYTES_MAX: usize = 2_000;

/// Each service with its name in a URL's fragment, and its public hosts.
const SERVICES: [(Chat, &str, &[&str]); 4] = [
    (Chat::DingTalk, "dingtalk", &["oapi.dingtalk.com"]),
    (Chat::WeCom, "wecom", &["qyapi.weixin.qq.com"]),
    (Chat::Feishu, "feishu", &["open.feishu.cn", "open.larksuite.com"]),
    (Chat::Slack, "slack", &["hooks.slack.com"]),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Chat {
    DingTalk,
    WeCom,
    Feishu,
    Slack,
}

/// Whether `url` is HTTPS to a service's own host.
pub(crate) fn is_public(url: &Url) -> bool {
    let is_known = SERVICES.iter().any(|(_, _, hosts)| hosts.contains(&url.host_str().unwrap_or_default()));
    is_known && url.scheme() == "https" && url.port().is_none()
}

/// Replaces the characters with which the services begin mentions and links, and cuts the text to the limit.
pub fn plain_text(text: &str) -> String {
    let text = text.replace(|c: char| c.is_control() && c != '\n', " ");
    let mut text = text.replace('<', "‹").replace('>', "›").replace('@', "＠").replace("](", "] (");
    if text.len() > TEXT_BYTES_MAX {
        while text.len() > TEXT_BYTES_MAX - '…'.len_utf8() {
            text.pop();
        }
        text.push('…');
    }
    text
}

impl Chat {
    /// The service that the URL's fragment or host names.
    pub fn of(url: &Url) -> Option<Self> {
        let host = url.host_str()?;
        let found = SERVICES.iter().find(|(_, name, hosts)| url.fragment() == Some(name) || hosts.contains(&host));
        found.map(|(chat, ..)| *chat)
    }

    pub fn name(self) -> &'static str {
        SERVICES[self as usize].1
    }

    /// The time between two requests. The limits are 20 a minute, 100 a minute at Feishu, and one a second at Slack.
    pub fn interval(self) -> Duration {
        Duration::from_millis(if matches!(self, Self::DingTalk | Self::WeCom) { 3_200 } else { 1_100 })
    }

    /// Returns the body, and adds DingTalk's signature to `url`. `now` is the Unix time.
    pub fn request(self, url: &mut Url, text: &str, secret: Option<&[u8]>, now: Duration) -> Value {
        let text = plain_text(text);
        let mut body = match self {
            Self::DingTalk | Self::WeCom => json!({ "msgtype": "text", "text": { "content": text } }),
            Self::Feishu => json!({ "msg_type": "text", "content": { "text": text } }),
            Self::Slack => json!({ "text": text.replace('&', "&amp;"), "mrkdwn": false, "unfurl_links": false }),
        };
        match (self, secret.map(<[u8]>::trim_ascii)) {
            (Self::DingTalk, Some(secret)) => {
                let timestamp = now.as_millis().to_string();
                let sign = BASE64.encode(&hmac(secret, &[timestamp.as_bytes(), b"\n", secret]));
                url.query_pairs_mut().append_pair("timestamp", &timestamp).append_pair("sign", &sign);
            }
            // Feishu uses the same text as the key, and signs an empty message.
            (Self::Feishu, Some(secret)) => {
                let timestamp = now.as_secs().to_string();
                body["sign"] = BASE64.encode(&hmac(&[timestamp.as_bytes(), b"\n", secret].concat(), &[])).into();
                body["timestamp"] = timestamp.into();
            }
            _ => {}
        }
        body
    }

    /// Checks a reply. All but Slack refuse with status 200 and a code.
    pub fn check(self, status: StatusCode, body: &[u8]) -> Result<(), Failure> {
        let reply: Value = serde_json::from_slice(body).unwrap_or_default();
        let (code, message) = match self {
            Self::DingTalk | Self::WeCom => (reply["errcode"].as_i64(), reply["errmsg"].as_str()),
            Self::Feishu => (reply["code"].as_i64().or(reply["StatusCode"].as_i64()), reply["msg"].as_str()),
            Self::Slack => (status.is_success().then_some(0), str::from_utf8(body).ok()),
        };
        // An error page may quote the URL, so only Slack's one-word errors are shown.
        let message = message.filter(|text| self != Self::Slack || !text.contains('/')).unwrap_or("no result code");
        let message: String = message.chars().filter(|c| !c.is_control()).take(200).collect();
        let result = code.map_or_else(|| status.to_string(), |code| format!("code {code}"));
        let why = format!("{} returned {result}: {message}", self.name());
        Err(match (self, code) {
            (_, Some(0)) if status.is_success() => return Ok(()),
            // DingTalk blocks a robot for ten minutes.
            (Self::DingTalk, Some(130_101 | 410_100)) => Failure::Throttled(why, Duration::from_secs(600)),
            (Self::WeCom, Some(45_009)) | (Self::Feishu, Some(11_232)) => {
                Failure::Throttled(why, Duration::from_secs(60))
            }
            _ if status.is_server_error() || code == Some(-1) => Failure::Unavailable(why),
            _ => Failure::Refused(why),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signatures_equal_those_of_another_hmac_implementation() {
        let (mut url, now) = (Url::parse("https://example.org/?a=b").unwrap(), Duration::from_secs(1_700_000_000));
        let body = Chat::Feishu.request(&mut url, "x", Some(b"SEC1\n"), now);
        assert_eq!([&body["timestamp"], &body["sign"]], ["1700000000", "s3Va4ru9IQUY6HTJcYx7OEVyXl0V0S/y32v4ZbfOHCI="]);
        Chat::DingTalk.request(&mut url, "x", Some(b"SEC1"), now);
        assert_eq!(
            url.query(),
            Some("a=b&timestamp=1700000000000&sign=ukR4%2BWoOOBTGaOauYqugxVrMSFyr92q4hPxJxuOkiio%3D")
        );
    }

    #[test]
    fn only_code_zero_is_success() {
        let check = |chat: Chat, status, body: &str| chat.check(StatusCode::from_u16(status).unwrap(), body.as_bytes());
        assert!(check(Chat::Feishu, 200, r#"{"StatusCode":0}"#).is_ok());
        assert!(matches!(check(Chat::DingTalk, 200, r#"{"errcode":130101}"#), Err(Failure::Throttled(..))));
        assert!(matches!(check(Chat::Feishu, 200, r#"{"code":11232}"#), Err(Failure::Throttled(..))));
        assert!(matches!(check(Chat::WeCom, 200, "<html>"), Err(Failure::Refused(_))));
        assert!(matches!(check(Chat::WeCom, 502, ""), Err(Failure::Unavailable(_))));
        assert!(check(Chat::Slack, 404, "no_service").unwrap_err().to_string().ends_with("no_service"));
        assert!(!check(Chat::Slack, 404, "no /services/KEY").unwrap_err().to_string().contains("KEY"));
    }

    #[test]
    fn text_mentions_nobody_and_fits_at_any_length() {
        for padding in 1_900..2_010 {
            let text = plain_text(&format!("{}<!channel> <@a> [x](y) 训练任务", "x".repeat(padding)));
            assert!(text.len() <= TEXT_BYTES_MAX && !text.contains(['<', '>', '@']) && !text.contains("]("));
            assert_eq!(plain_text(&text), text);
        }
    }

    #[test]
    fn a_fragment_selects_the_format_but_makes_no_host_public() {
        let parse = |text| Url::parse(text).map(|url| (Chat::of(&url).map(Chat::name), is_public(&url))).unwrap();
        assert_eq!(parse("https://OPEN.feishu.cn:443/x"), (Some("feishu"), true));
        assert_eq!(parse("https://chat.example/#wecom"), (Some("wecom"), false));
        assert_eq!(parse("https://hooks.slack.com:8443/"), (Some("slack"), false));
        assert_eq!(parse("https://hooks.slack.com@chat.example/"), (None, false));
        assert_eq!(parse("https://hooks.slack.com.example/"), (None, false));
    }
}
