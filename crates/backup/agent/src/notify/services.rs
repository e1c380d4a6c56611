//! The services that need a body of their own, and that report errors inside a successful response. Pure.

use base64::Engine;
use reqwest::Url;
use ring::hmac;
use serde_json::{Value, json};

use super::{Notice, Severity};
use crate::error::AgentError;

/// `PagerDuty`'s limit of a summary.
const SUMMARY_CHARS_MAX: usize = 1024;
/// So much of a response is repeated in an error.
const REFUSAL_CHARS_MAX: usize = 200;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Service {
    Slack,
    Teams,
    /// Also Lark.
    Feishu,
    DingTalk,
    PagerDuty,
}

impl Service {
    /// Known by its host, or by its path behind another host. `None` for any other webhook.
    pub(super) fn of(url: &Url) -> Option<Self> {
        let host = url.host_str()?;
        let path = url.path();
        Some(match path {
            _ if path.starts_with("/services/") && host.starts_with("hooks.slack") => Self::Slack,
            _ if path.starts_with("/webhookb2/") || host.ends_with(".webhook.office.com") => Self::Teams,
            _ if path.contains("/workflows/") && path.ends_with("/paths/invoke") => Self::Teams,
            _ if path.starts_with("/open-apis/bot/") => Self::Feishu,
            "/robot/send" => Self::DingTalk,
            "/v2/enqueue" => Self::PagerDuty,
            _ if path.starts_with("/integration/") && path.ends_with("/enqueue") => Self::PagerDuty,
            _ => return None,
        })
    }

    /// Returns the body, and changes the address as the service needs it.
    pub(super) fn prepare(self, url: &mut Url, notice: &Notice, now_ms: u64) -> Result<Value, AgentError> {
        let secret = url.fragment().and_then(|fragment| fragment.strip_prefix("secret=")).map(str::to_owned);
        url.set_fragment(None);
        let text = eyrie_text::hide_secrets(&format!(
            "Eyrie, {}: {}\nArchive {}, agent {}",
            notice.severity, notice.text, notice.archive, notice.host
        ));

        Ok(match self {
            Self::Slack => json!({"text": text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")}),
            Self::Teams => {
                // unlike a `TextBlock`, this is never read as Markdown
                let block = json!({"type": "RichTextBlock", "inlines": [{"type": "TextRun", "text": text}]});
                let card = json!({"type": "AdaptiveCard", "version": "1.2", "body": [block]});
                let attachment = json!({"contentType": "application/vnd.microsoft.card.adaptive", "content": card});
                json!({"type": "message", "attachments": [attachment]})
            }
            Self::Feishu => {
                // it has no escape for the tag that calls everybody
                let mut body = json!({"msg_type": "text", "content": {"text": text.replace("<at", "< at")}});
                if let Some(secret) = secret {
                    body["timestamp"] = (now_ms / 1000).to_string().into();
                    body["sign"] = sign(&format!("{}\n{secret}", now_ms / 1000), "").into();
                }
                body
            }
            Self::DingTalk => {
                if let Some(secret) = secret {
                    let signature = sign(&secret, &format!("{now_ms}\n{secret}"));
                    url.query_pairs_mut().append_pair("timestamp", &now_ms.to_string()).append_pair("sign", &signature);
                }
                json!({"msgtype": "text", "text": {"content": text}})
            }
            Self::PagerDuty => prepare_event(url, notice, &text)?,
        })
    }

    /// Why the service has not accepted a notice, whatever the status of its response.
    pub(super) fn find_refusal(self, response: &str) -> Option<String> {
        let fields: Value = serde_json::from_str(response).unwrap_or_default();
        let is_accepted = match self {
            Self::Slack => response.trim() == "ok",
            Self::Teams => ["", "1"].contains(&response.trim()),
            Self::Feishu => fields.get("code").or(fields.get("StatusCode")) == Some(&json!(0)),
            Self::DingTalk => fields["errcode"] == 0,
            Self::PagerDuty => fields["status"] == "success",
        };
        let shown: String = response.trim().chars().take(REFUSAL_CHARS_MAX).collect();
        (!is_accepted)
            .then(|| eyrie_text::printable(if shown.is_empty() { "no confirmation" } else { &shown }).to_string())
    }
}

/// The end of an alarm resolves the incident that its beginning has opened.
fn prepare_event(url: &mut Url, notice: &Notice, text: &str) -> Result<Value, AgentError> {
    let of_query = url.query_pairs().find(|(name, _)| name == "routing_key").map(|(_, key)| key.into_owned());
    let of_path = url.path().strip_prefix("/integration/").and_then(|rest| rest.split('/').next()).map(str::to_owned);
    let no_key =
        || AgentError::Config("the PagerDuty address is missing the integration key: add ?routing_key=KEY".into());
    let key = of_query.or(of_path).ok_or_else(no_key)?;
    url.set_path("/v2/enqueue");
    url.set_query(None);

    let name = match (notice.alarm, notice.event.as_str()) {
        (Some(alarm), _) => format!("{} {}", alarm.name(), notice.subject),
        (None, "job-failed" | "job-recovered") => format!("job {}", notice.subject),
        (None, event) => event.to_owned(),
    };
    let is_end = notice.severity == Severity::Info && notice.event != "test";
    Ok(json!({
        "routing_key": key,
        "event_action": if is_end { "resolve" } else { "trigger" },
        "dedup_key": eyrie_catalog::Sha256::of(format!("{} {name}", notice.archive).as_bytes()).to_string(),
        "payload": {
            "summary": text.chars().take(SUMMARY_CHARS_MAX).collect::<String>(),
            "source": notice.host,
            "severity": notice.severity,
            "class": notice.event,
        },
    }))
}

fn sign(key: &str, message: &str) -> String {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()), message.as_bytes());
    base64::engine::general_purpose::STANDARD.encode(tag)
}

#[cfg(test)]
mod tests {
    use super::*;
    use eyrie_catalog::assessment::AlarmKind;

    fn prepare(address: &str, severity: Severity) -> (Url, Value) {
        let notice = Notice::new("backup-behind", severity, "<at all> is late".into(), "s3://backups".into());
        let mut url = Url::parse(address).unwrap();
        let notice = Notice { alarm: Some(AlarmKind::Behind), ..notice };
        let body = Service::of(&url).unwrap().prepare(&mut url, &notice, 1_700_000_000_000).unwrap();
        (url, body)
    }

    #[test]
    fn each_service_gets_the_text_where_it_documents_it() {
        let card = "/attachments/0/content/body/0/inlines/0/text";
        for (address, pointer, expected) in [
            ("https://hooks.slack.com/services/T/B/x", "/text", "&lt;at all&gt; is late"),
            ("https://firm.webhook.office.com/webhookb2/x", card, "<at all> is late"),
            ("https://p.logic.azure.com/workflows/1/triggers/manual/paths/invoke?sig=x", card, "is late"),
            ("https://open.larksuite.com/open-apis/bot/v2/hook/x", "/content/text", "< at all> is late"),
            ("https://oapi.dingtalk.com/robot/send?access_token=x", "/text/content", "Eyrie, critical"),
            ("https://events.pagerduty.com/v2/enqueue?routing_key=x", "/payload/summary", "s3://backups"),
        ] {
            let (_, body) = prepare(address, Severity::Critical);
            assert!(
                body.pointer(pointer).and_then(Value::as_str).is_some_and(|text| text.contains(expected)),
                "{body}"
            );
        }
        assert_eq!(Service::of(&Url::parse("https://example.com/services/hook").unwrap()), None);
    }

    #[test]
    fn the_end_of_an_alarm_resolves_its_incident() {
        let address = "https://events.pagerduty.com/integration/KEY/enqueue";
        let [(url, begun), (_, ended)] =
            [Severity::Critical, Severity::Info].map(|severity| prepare(address, severity));
        assert_eq!(url.as_str(), "https://events.pagerduty.com/v2/enqueue");
        assert_eq!(
            [&begun["routing_key"], &begun["event_action"], &ended["event_action"]],
            ["KEY", "trigger", "resolve"]
        );
        assert_eq!(begun["dedup_key"], ended["dedup_key"]);
    }

    #[test]
    fn a_secret_signs_the_request_and_is_not_sent() {
        let (url, body) = prepare("https://open.feishu.cn/open-apis/bot/v2/hook/x#secret=abc", Severity::Info);
        assert_eq!((url.fragment(), &body["sign"]), (None, &json!("VIS10b0EBvzzSdFnuk4tznEmK5wHaruvf/WnViv2yR4=")));

        let (url, _) = prepare("https://oapi.dingtalk.com/robot/send?access_token=x#secret=abc", Severity::Info);
        assert_eq!(
            url.query(),
            Some("access_token=x&timestamp=1700000000000&sign=op8PfVzJL3l7ytCWjPLUMemWOtOBySrLOe22d7A7me4%3D")
        );
    }

    #[test]
    fn an_error_inside_a_response_is_a_refusal() {
        for (service, accepted, refused) in [
            (Service::Slack, "ok", "channel_not_found"),
            (Service::Teams, "1", "Microsoft Teams endpoint returned HTTP error 429"),
            (Service::Feishu, r#"{"code": 0, "msg": "success"}"#, r#"{"code": 19024, "msg": "Key Words Not Found"}"#),
            (Service::DingTalk, r#"{"errcode": 0}"#, r#"{"errcode": 310000, "errmsg": "sign not match"}"#),
            (Service::PagerDuty, r#"{"status": "success"}"#, r#"{"status": "invalid event"}"#),
        ] {
            assert_eq!(
                (service.find_refusal(accepted), service.find_refusal(refused).as_deref()),
                (None, Some(refused))
            );
        }
        assert!(Service::Feishu.find_refusal("<html>").is_some());
    }
}
