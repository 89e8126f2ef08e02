//! Checks a webhook against the allow-list, and sends one signed request as Standard Webhooks specifies.

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{Request, Uri};
use jiff::civil::DateTime;
use jiff::tz::Offset;
use pennon_cluster::outbound::{OutboundError, Sender, attempt, excerpt, redacted};
use pennon_evaluator::Fault;
use pennon_raft_store::values::Webhook;

use crate::webhook_queues::queue::SendError;

/// Enough of a response for an error message.
const RESPONSE_LEN_MAX: usize = 4 << 10;

/// This node's allow-list.
#[derive(Default)]
pub struct Webhooks {
    allowed: Vec<Uri>,
    sender: Option<Sender>,
}

/// A URL that cannot leave a path by dot segments, or name another host than it seems to.
fn plain_url(text: &str) -> Option<Uri> {
    let url = text.parse::<Uri>().ok()?;
    let path = url.path().to_ascii_lowercase();
    let is_plain = matches!(url.scheme_str(), Some("http" | "https"))
        && !url.authority()?.as_str().contains('@')
        && !["..", "%2e", "%2f", "%5c", "%25", "\\"]
            .iter()
            .any(|part| path.contains(part));
    is_plain.then_some(url)
}

/// The scheme, and the host with its port unless that is the scheme's default.
fn origin(url: &Uri) -> Option<(&str, String)> {
    let (scheme, authority) = (url.scheme_str()?, url.authority()?.as_str());
    let default_port = if scheme == "https" { ":443" } else { ":80" };
    let authority = authority.strip_suffix(default_port).unwrap_or(authority);
    Some((scheme, authority.to_ascii_lowercase()))
}

/// A URL such as Slack's is itself a credential, and error pages repeat it, whole or in parts.
fn secret_parts(url: &Uri) -> Vec<String> {
    let target = url.path_and_query().map_or("", |target| target.as_str());
    let parts = target.split(['/', '?', '&', '=']);
    Vec::from_iter([target].into_iter().chain(parts).map(String::from))
}

fn signing_key(secret: &str, pointer: &str) -> Result<Vec<u8>, Fault> {
    let encoded = secret.strip_prefix("whsec_");
    encoded
        .and_then(|text| BASE64_STANDARD.decode(text).ok())
        .filter(|key| (24..=64).contains(&key.len()))
        .ok_or_else(|| {
            Fault::new(
                pointer,
                "must be whsec_ followed by 24 to 64 bytes in base64",
            )
        })
}

/// Reads a delay in seconds, or one of the three date formats of RFC 9110.
fn retry_after_ms(text: &str, now_ms: u64) -> Option<u64> {
    if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Some(text.parse().unwrap_or(u64::MAX).saturating_mul(1_000));
    }
    let formats = [
        "%a, %d %b %Y %H:%M:%S GMT",
        "%A, %d-%b-%y %H:%M:%S GMT",
        "%a %b %e %H:%M:%S %Y",
    ];
    let time = formats
        .into_iter()
        .find_map(|format| DateTime::strptime(format, text).ok())?;
    let time_ms = Offset::UTC.to_timestamp(time).ok()?.as_millisecond();
    Some(u64::try_from(time_ms).unwrap_or(0).saturating_sub(now_ms))
}

fn signature(key: &[u8], id: &str, seconds: u64, body: &str) -> String {
    format!(
        "v1,{}",
        BASE64_STANDARD.encode(hmac_sha256::HMAC::mac(
            format!("{id}.{seconds}.{body}"),
            key
        ))
    )
}

impl Webhooks {
    pub fn new(prefixes: &[String]) -> Result<Self, OutboundError> {
        let parse = |text: &String| {
            plain_url(text.trim())
                .filter(|url| url.query().is_none())
                .ok_or(format!(
                    "{text:?} must look like https://hooks.example.com/path/"
                ))
        };
        Ok(Self {
            allowed: prefixes.iter().map(parse).collect::<Result<_, _>>()?,
            sender: (!prefixes.is_empty())
                .then(|| Sender::new(None))
                .transpose()?,
        })
    }

    /// Returns the destination and the signing keys, current first, if this node may send to the webhook.
    pub(crate) fn check(&self, webhook: &Webhook) -> Result<(Uri, Vec<Vec<u8>>), Fault> {
        let covers = |prefix: &Uri, url: &Uri| {
            let rest = url.path().strip_prefix(prefix.path().trim_end_matches('/'));
            origin(prefix) == origin(url)
                && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        let url = plain_url(&webhook.url)
            .filter(|url| self.allowed.iter().any(|prefix| covers(prefix, url)));
        let url = url.ok_or_else(|| {
            Fault::new(
                "/url",
                "is not covered by --webhook-allow; add its prefix on every node",
            )
        })?;
        let mut keys = vec![signing_key(&webhook.secret, "/secret")?];
        if let Some(previous) = &webhook.previous_secret {
            keys.push(signing_key(previous, "/previous_secret")?);
        }
        Ok((url, keys))
    }

    pub(crate) async fn send(
        &self,
        webhook: &Webhook,
        id: &str,
        body: &str,
        now_ms: u64,
        within: Duration,
    ) -> Result<(), SendError> {
        let post = async {
            let (url, mut keys) = self.check(webhook).map_err(|fault| fault.to_string())?;
            if webhook.previous_secret_until_ms <= Some(now_ms) {
                keys.truncate(1);
            }
            let seconds = now_ms / 1_000;
            let signatures = keys.iter().map(|key| signature(key, id, seconds, body));
            let secrets = secret_parts(&url);
            let request = Request::post(url)
                .header(CONTENT_TYPE, "application/json")
                .header("webhook-id", id)
                .header("webhook-timestamp", seconds)
                .header("webhook-signature", Vec::from_iter(signatures).join(" "))
                .body(body.to_owned().into())?;
            let sender = self.sender.as_ref().ok_or("no destination is allowed")?;
            let response = sender.send_truncated(request, RESPONSE_LEN_MAX).await?;
            Ok(redacted(response, &secrets))
        };
        let response = attempt(within, post).await.map_err(|text| SendError {
            status: None,
            retry_after_ms: None,
            text,
        })?;
        let status = response.status();
        if status.is_success() {
            return Ok(());
        }
        let retry_after = response.headers().get(RETRY_AFTER);
        Err(SendError {
            status: Some(status.as_u16()),
            retry_after_ms: retry_after
                .and_then(|value| retry_after_ms(value.to_str().ok()?.trim(), now_ms)),
            text: match response.body().trim_ascii() {
                [] => format!("HTTP {status}"),
                body => format!("HTTP {status}: {}", excerpt(body)),
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// The vector of the Standard Webhooks reference libraries.
    #[test]
    fn signs_as_the_specification_does() {
        let signed = signature(
            &signing_key("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", "").unwrap(),
            "msg_p5jXN8AQM9LWM0D4loKWxJek",
            1_614_265_330,
            r#"{"test": 2432232314}"#,
        );
        assert_eq!(signed, "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
    }

    #[test]
    fn a_prefix_covers_only_its_origin_and_path() {
        let webhooks = Webhooks::new(&["https://hooks.example.com/team".into()]).unwrap();
        let allows = |url: &str| {
            webhooks
                .check(&build!(Webhook {
                    url: url.into(),
                    secret: format!("whsec_{}", "A".repeat(32))
                }))
                .is_ok()
        };
        assert!(
            allows("https://hooks.example.com/team")
                && allows("https://HOOKS.example.com/team/a?b=c")
        );
        for url in [
            "http://hooks.example.com/team",
            "https://hooks.example.com:8443/team",
            "https://hooks.example.com.example.org/team",
            "https://hooks.example.com@example.org/team",
            "https://hooks.example.com/teams",
            "https://hooks.example.com/team/../other",
            "https://hooks.example.com/team/%2E%2E/other",
            "/team",
        ] {
            assert!(!allows(url), "{url}");
        }
    }

    #[test]
    fn a_default_port_may_be_written_on_either_side() {
        for (prefix, url, is_allowed) in [
            ("https://a.example/", "https://a.example:443/x", true),
            ("https://a.example:443/", "https://a.example/x", true),
            ("http://a.example/", "http://a.example:80/x", true),
            ("https://a.example/", "https://a.example:80/x", false),
            ("http://a.example:443/", "https://a.example/x", false),
        ] {
            let webhook = build!(Webhook {
                url: url.into(),
                secret: format!("whsec_{}", "A".repeat(32))
            });
            let checked = Webhooks::new(&[prefix.into()]).unwrap().check(&webhook);
            assert_eq!(checked.is_ok(), is_allowed, "{url} under {prefix}");
        }
    }

    /// 1994-11-06T08:49:07Z
    const NOW_MS: u64 = 784_111_747_000;

    #[test]
    fn retry_after_is_seconds_or_any_http_date() {
        for (text, ms) in [
            ("30", Some(30_000)),
            ("99999999999999999999999", Some(u64::MAX)),
            ("Sun, 06 Nov 1994 08:49:37 GMT", Some(30_000)),
            ("Sunday, 06-Nov-94 08:49:37 GMT", Some(30_000)),
            ("Sun Nov  6 08:49:37 1994", Some(30_000)),
            ("Sun, 06 Nov 1994 08:00:00 GMT", Some(0)),
            ("-1", None),
            ("", None),
            ("soon", None),
        ] {
            assert_eq!(retry_after_ms(text, NOW_MS), ms, "{text}");
        }
    }

    /// Sends one event to a server with this response, and returns the result and the request.
    async fn exchange(mut webhook: Webhook, response: String) -> (Result<(), SendError>, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        webhook.url = format!("http://{}/hook/T0P5ECRET", listener.local_addr().unwrap());
        webhook.secret = format!("whsec_{}", "A".repeat(32));
        let server = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"{}") {
                request.push(stream.read_u8().await.unwrap());
            }
            // The sender may hang up first.
            let _ = stream.write_all(response.as_bytes()).await;
            String::from_utf8(request).unwrap()
        });
        let webhooks = Webhooks::new(std::slice::from_ref(&webhook.url)).unwrap();
        let sent = webhooks.send(&webhook, "id", "{}", NOW_MS, Duration::from_secs(60));
        (sent.await, server.await.unwrap())
    }

    fn response(status: &str, body: &str) -> String {
        let len = body.len();
        format!("HTTP/1.1 {status}\r\nContent-Length: {len}\r\n\r\n{body}")
    }

    #[tokio::test]
    async fn a_success_with_a_huge_body_is_a_success() {
        let huge = response("200 OK", &"x".repeat(8 << 20));
        assert_eq!(exchange(Webhook::default(), huge).await.0, Ok(()));
    }

    #[tokio::test]
    async fn an_error_has_the_status_the_delay_and_the_body() {
        let response = response("429 Slow\r\nRetry-After: 30", "rate_limited");
        let expected = SendError {
            status: Some(429),
            retry_after_ms: Some(30_000),
            text: "HTTP 429 Too Many Requests: rate_limited".into(),
        };
        let (result, _) = exchange(Webhook::default(), response).await;
        assert_eq!(result, Err(expected));
    }

    #[tokio::test]
    async fn an_error_does_not_repeat_the_url() {
        let response = response("404 No", "Cannot POST /hook/T0P5ECRET; no hook T0P5ECRET");
        let (result, _) = exchange(Webhook::default(), response).await;
        assert_eq!(
            result.unwrap_err().text,
            "HTTP 404 Not Found: Cannot POST [redacted]; no hook [redacted]"
        );
    }

    #[tokio::test]
    async fn the_previous_secret_signs_until_its_time() {
        let signed = |byte| signature(&[byte; 24], "id", NOW_MS / 1_000, "{}");
        let both = format!("{} {}", signed(0), signed(255));
        for (until_ms, expected) in [(NOW_MS + 1, both), (NOW_MS, signed(0))] {
            let webhook = build!(Webhook {
                previous_secret: Some(format!("whsec_{}", "/".repeat(32))),
                previous_secret_until_ms: Some(until_ms)
            });
            let (_, request) = exchange(webhook, response("204 OK", "")).await;
            let header = format!("webhook-signature: {expected}\r\n");
            assert!(request.contains(&header), "{request}");
        }
    }
}
