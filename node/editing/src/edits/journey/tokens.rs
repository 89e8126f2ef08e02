//! Expired tokens at the limit of a cluster.

use pennon_raft_store::command::ObjectId;
use pennon_raft_store::values::Author;
use serde_json::json;

use super::Step;
use super::world::{Manner, World, put};

#[test]
fn only_at_the_limit_the_longest_expired_token_without_an_unfinished_change_goes() {
    let id = |n: usize| {
        String::from_iter(
            format!("9{n:07}")
                .bytes()
                .map(|digit| char::from(digit - b'0' + b'a')),
        )
    };
    let token = |n, year: u32| {
        let value = json!({"kind": "admin", "sha256": "0".repeat(64), "expires_at": format!("{year}-01-01T00:00:00Z")});
        put(ObjectId::token(id(n)), value)
    };
    let kept = |world: &World| [0, 1, 2].map(|n| world.machine.token(&id(n)).is_some());
    let mut world = World::new();
    world.issue_token();
    world
        .commit(vec![token(0, 1971), token(1, 1973), token(2, 1972)])
        .unwrap();
    let author = build!(Author {
        id: format!("token/{}", id(0))
    });
    world
        .take_as(Manner::Requested(author), "staging", &Step::Switch(true))
        .unwrap();
    world.now_ms = 1 << 40;
    world
        .commit((3..9_999).map(|n| token(n, 2999)).collect())
        .unwrap();
    assert_eq!(kept(&world), [true; 3]);
    for (n, expected) in [
        (10_000, [true, true, false]),
        (10_001, [true, false, false]),
    ] {
        world.commit(vec![token(n, 2999)]).unwrap();
        assert_eq!(kept(&world), expected);
    }
    assert!(world.commit(vec![token(10_002, 2999)]).is_none());
}
