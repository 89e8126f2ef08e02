//! Who sends a request, and by what right (I12): tokens of the cluster, and the texts of the file that this
//! node was given (`--admin-token-file`).
//!
//! A text of the file is an admin's token on this node alone and in no replicated state: so the first tokens
//! are made, and so an operator gets back in. Nodes show each other a hash of the first one; the text itself
//! goes nowhere.
//!
//! What must hold: whether somebody is let in is decided by one view, and what they are given is not newer than
//! the last view in which they are let in (`Caller::stands`); no text of a token is ever shown or logged.
//!
//! Left out: what each path needs (`http/framework/access.rs`).

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue};
pub use pennon_editing::caller::Caller;
use pennon_evaluator::{SecretHash, TokenId};
use pennon_raft_store::machine::MachineView;
use tokio::time::Instant;

use crate::clock::Clock;

/// The fewest characters of a text in the file: as many as 128 random bits take as hex digits.
pub const ADMIN_TOKEN_LEN_MIN: usize = 32;

/// Where nodes show each other that they were given the same file.
const PEER_KEY: HeaderName = HeaderName::from_static("pennon-peer-key");

/// What is hashed before a text for other nodes, so that they see another hash than is looked for in requests.
const PEER_DOMAIN: &str = "pennon peer key 1\n";

/// Between two lines in the log about peers that show another key.
const COMPLAINT_PAUSE: Duration = Duration::from_secs(10);

/// The texts of `--admin-token-file`; none without a file. Cheap to clone.
#[derive(Clone, Default)]
pub struct AdminTokens(Option<Arc<Texts>>);

struct Texts {
    hashes: Vec<SecretHash>,
    /// What other nodes may show. The first is shown to them.
    peer_keys: Vec<(SecretHash, HeaderValue)>,
    complained: Mutex<Option<Instant>>,
}

impl AdminTokens {
    /// Reads the text of a file: one token, or two on a line each while one takes the place of the other. Each is
    /// accepted; the first is shown to other nodes, as a hash.
    ///
    /// # Errors
    /// One sentence when it has no token, a short one, or too many.
    ///
    /// ```
    /// use pennon_cluster::auth::AdminTokens;
    /// assert!(AdminTokens::parse(&"new0".repeat(8)).is_ok_and(|tokens| tokens.are_given()));
    /// assert!(AdminTokens::parse("secret").is_err_and(|why| why.contains("32")));
    /// ```
    pub fn parse(text: &str) -> Result<Self, String> {
        let lines: Vec<&str> = text.lines().map(str::trim).collect();
        let lines: Vec<&str> = lines.into_iter().filter(|line| !line.is_empty()).collect();
        if !(1..=2).contains(&lines.len()) {
            let found = lines.len();
            return Err(format!(
                "expected one or two tokens, one per line, found {found}"
            ));
        }
        let good = |line: &&str| {
            line.len() >= ADMIN_TOKEN_LEN_MIN && line.bytes().all(|byte| byte.is_ascii_graphic())
        };
        if !lines.iter().all(good) {
            return Err(format!(
                "each token must have at least {ADMIN_TOKEN_LEN_MIN} visible ASCII characters \
                 without spaces; generate one with: openssl rand -hex 32"
            ));
        }
        let peer_keys = lines.iter().map(|line| {
            let hash = SecretHash::of(&format!("{PEER_DOMAIN}{line}"));
            let shown = HeaderValue::try_from(hash.to_string());
            shown
                .map(|shown| (hash, shown))
                .map_err(|why| why.to_string())
        });
        Ok(Self(Some(Arc::new(Texts {
            hashes: lines.iter().map(|line| SecretHash::of(line)).collect(),
            peer_keys: peer_keys.collect::<Result<_, _>>()?,
            complained: Mutex::default(),
        }))))
    }

    /// Whether this node was given any.
    pub fn are_given(&self) -> bool {
        self.0.is_some()
    }

    /// Finds out who shows this text; `None` when nobody is known by it here.
    pub fn caller(&self, text: &str, view: Option<&MachineView>) -> Option<Caller> {
        let hash = SecretHash::of(text);
        if self.has(hash) {
            return Some(Caller::Operator);
        }
        let id = TokenId::of(text)?;
        let token = view?.token(id.as_str())?;
        (token.hash == hash).then(|| Caller::Holder(token.clone())) // I12
    }

    fn has(&self, hash: SecretHash) -> bool {
        let texts = self.0.as_ref();
        texts.is_some_and(|texts| texts.hashes.contains(&hash))
    }

    /// Shows another node that this one has the file.
    pub fn show_to_peer(&self, headers: &mut HeaderMap) {
        let first = self.0.as_ref().and_then(|texts| texts.peer_keys.first());
        if let Some((_, shown)) = first {
            headers.insert(PEER_KEY, shown.clone());
        }
    }

    /// Whether what another node shows is of the same file. Without one everybody is taken for a node.
    pub(crate) fn knows_peer(&self, headers: &HeaderMap) -> bool {
        let Some(texts) = &self.0 else {
            return true;
        };
        let shown = headers.get(PEER_KEY).and_then(|shown| shown.to_str().ok());
        let shown = shown.and_then(SecretHash::parse);
        shown.is_some_and(|shown| texts.peer_keys.iter().any(|(key, _)| *key == shown)) // I12
    }

    /// Says, now and then, that a stranger was turned away.
    pub(crate) fn complain_of_stranger(&self) {
        let Some(texts) = &self.0 else { return };
        let mut last = texts
            .complained
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if last.is_none_or(|last| last.elapsed() >= COMPLAINT_PAUSE) {
            *last = Some(Instant::now());
            tracing::warn!(
                "rejected an unauthenticated request on the peer port; all nodes must use the same --admin-token-file"
            );
        }
    }
}

impl fmt::Debug for AdminTokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.0 {
            Some(_) => "AdminTokens(…)",
            None => "AdminTokens(none)",
        })
    }
}

/// Whether their token has expired, by this node's wall clock. The log's time would keep a leader's wrong clock.
pub fn is_expired(caller: &Caller, clock: &dyn Clock) -> bool {
    caller
        .token()
        .is_some_and(|token| token.expires() && token.is_expired(clock.unix_ms()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(text: &str) -> AdminTokens {
        AdminTokens::parse(text).unwrap()
    }

    fn shown(tokens: &AdminTokens) -> HeaderMap {
        let mut headers = HeaderMap::new();
        tokens.show_to_peer(&mut headers);
        headers
    }

    #[test]
    fn a_file_has_one_token_or_two() {
        let (one, two) = ("a".repeat(32), "b".repeat(40));
        for good in [one.clone(), format!("{one}\n"), format!("\n{one}\n{two}\n")] {
            assert!(AdminTokens::parse(&good).is_ok(), "{good:?}");
        }
        let spaced = format!("{one} {two}");
        for bad in [
            "",
            "\n",
            &one[1..],
            &spaced,
            &format!("{one}\n{two}\n{one}"),
        ] {
            let why = AdminTokens::parse(bad).unwrap_err();
            assert!(!why.contains(&one[1..]), "{why}");
        }
        assert!(!format!("{:?}", file(&one)).contains('a'.to_string().repeat(4).as_str()));
    }

    #[test]
    fn nodes_know_each_other_while_a_token_takes_the_place_of_another() {
        let (old, new) = ("old1".repeat(8), "new1".repeat(8));
        let steps = [
            file(&old),
            file(&format!("{old}\n{new}")),
            file(&format!("{new}\n{old}")),
            file(&new),
        ];
        for pair in steps.windows(2) {
            assert!(pair[0].knows_peer(&shown(&pair[1])));
            assert!(pair[1].knows_peer(&shown(&pair[0])));
        }
        assert!(!steps[0].knows_peer(&shown(&steps[3])));
        let none = AdminTokens::default();
        assert!(none.knows_peer(&shown(&none)) && none.knows_peer(&shown(&steps[0])));
        assert!(!steps[0].knows_peer(&shown(&none)));
        let headers = shown(&steps[0]);
        let key = headers[PEER_KEY].to_str().unwrap();
        assert!(!old.contains(key) && key != SecretHash::of(&old).to_string());
    }
}
