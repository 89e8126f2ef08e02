//! Tokens: made, refused, revoked under a client that streams.

use std::sync::Arc;
use std::time::Duration;

use pennon_client::admin::{Collection, NewToken};
use pennon_client::{Client, Subject};

use super::{Wires, admin_as, admin_of, segment, until};
use crate::support::{PATIENCE, clock, furnished};

#[tokio::test(start_paused = true)]
async fn a_client_whose_token_is_revoked_keeps_its_flags_and_says_why() {
    let (node, api) = furnished().await;
    let operator = admin_of(&api);
    until(&operator, |cluster| cluster.feature_level >= 2).await;
    let first = NewToken::admin();
    let made = operator.create_token(&first).await.unwrap();
    let refused = operator.get(&segment()).await.unwrap_err();
    assert!(refused.is_denied() && !refused.is_retryable(), "{refused}");
    let admin = admin_as(api.network(), &["n1"], Some(first.text()));
    // Made once, however often it is asked for.
    let again = admin.create_token(&first).await.unwrap();
    assert_eq!((again.version, again.key), (made.version, made.key));
    let nowhere = admin.create_token(&NewToken::browser("nowhere")).await;
    assert!(nowhere.unwrap_err().is_not_found());
    let listed = admin.list(&Collection::Tokens).await.unwrap();
    assert_eq!(listed.items[0].key, first.id());

    let shop = NewToken::server("prod").described("the shop");
    admin.create_token(&shop).await.unwrap();
    let wires = Arc::new(Wires(api.network().clone()));
    let flags = Client::builder(["http://n1"])
        .clock(clock())
        .connector(wires)
        .environment("prod")
        .token(shop.text().to_owned());
    let flags = flags.connect().await.unwrap();
    let user = Subject::new("user-42");
    assert!(flags.bool("a", &user, false));
    let revoked = admin.revoke_token(shop.id()).await.unwrap();
    let denied = async {
        let denied = |flags: &Client| {
            let status = flags.status();
            status.last_error.is_some_and(|error| error.is_denied())
        };
        while !denied(&flags) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(PATIENCE, denied)
        .await
        .expect("it hears of it");
    let status = flags.status();
    assert!(status.last_error.unwrap().to_string().contains("revoked"));
    assert!(
        status.version < Some(revoked.version),
        "nothing newer was sent"
    );
    assert!(status.counters.connects < 5 && flags.bool("a", &user, false));
    // What changes now does not reach it.
    admin.disable("prod", "a").await.unwrap();
    assert!(flags.bool("a", &user, false));
    let again = admin.revoke_token(shop.id()).await.unwrap_err();
    assert!(again.is_conflict(), "{again}");
    node.shutdown().await;
}
