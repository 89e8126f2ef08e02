//! Replaces the credentials in a webhook with placeholders, and placeholders with the credentials that they stand for.

use pennon_raft_store::command::Kind;
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64;

/// How a placeholder begins. No valid secret or URL contains it.
pub const REDACTED: &str = "[redacted ";

const FIELDS: [&str; 3] = ["secret", "previous_secret", "url"];

/// The fingerprint lets a diff show that a credential changed. A URL keeps its host.
fn placeholder(text: &str) -> String {
    let path = text
        .match_indices('/')
        .nth(2)
        .filter(|(at, _)| text.contains("://") && !text[..*at].contains('?'));
    let origin = path.map_or("", |(at, _)| &text[..=at]);
    format!("{origin}{REDACTED}{:08x}]", xxh3_64(text.as_bytes()) as u32)
}

/// Redacts the value of an object. The URL of a chat webhook is all that it takes to post, so it is a credential too.
pub fn redact(kind: Kind, value: &mut Value) {
    // The records that a pending change carries are no part of what it does.
    if let (Kind::Pending, Some(fields)) = (kind, value.as_object_mut()) {
        fields.shift_remove("applied_files");
    }
    if kind != Kind::Webhook {
        return;
    }
    let is_chat = value["slack"] == true || value["teams"] == true;
    // Receivers that cannot verify a signature take a key in the query.
    let has_query = value["url"].as_str().is_some_and(|url| url.contains('?'));
    for field in FIELDS
        .into_iter()
        .filter(|field| is_chat || has_query || *field != "url")
    {
        if let Some(Value::String(text)) = value.get_mut(field)
            && !text.contains(REDACTED)
        {
            *text = placeholder(text);
        }
    }
}

/// Replaces the placeholders in a webhook from its stored values. An error is the field that none of them has.
pub fn restore(webhook: &mut Value, stored: &[Value]) -> Result<(), &'static str> {
    for field in FIELDS {
        if let Some(Value::String(text)) = webhook.get_mut(field)
            && text.contains(REDACTED)
        {
            let known = stored
                .iter()
                .flat_map(|one| FIELDS.map(|name| one[name].as_str()));
            let found = known.flatten().find(|one| placeholder(one) == *text);
            *text = found.ok_or(field)?.to_owned();
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn chat() -> Value {
        json!({"url": "https://chat.example/T0/key", "secret": "whsec_a/b/c/d", "previous_secret": "whsec_b", "slack": true})
    }

    fn redacted(mut value: Value) -> Value {
        redact(Kind::Webhook, &mut value);
        value
    }

    #[test]
    fn no_credential_is_left() {
        let text = redacted(chat()).to_string();
        assert!(!text.contains("whsec_") && !text.contains("T0"), "{text}");
        assert!(text.contains("https://chat.example/[redacted "), "{text}");
        assert_eq!(redacted(redacted(chat())), redacted(chat()));
    }

    #[test]
    fn the_url_of_signed_events_is_shown() {
        let plain = json!({"url": "https://ci.example/pennon"});
        assert_eq!(redacted(plain.clone()), plain);
    }

    #[test]
    fn only_a_stored_credential_is_restored() {
        let mut value = redacted(chat());
        assert_eq!(
            restore(&mut value, &[json!({"secret": "whsec_c"})]),
            Err("secret")
        );
        assert_eq!(restore(&mut value, &[Value::Null, chat()]), Ok(()));
        assert_eq!(value, chat());
    }
}
