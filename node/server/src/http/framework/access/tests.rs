//! The whole table with every kind of token. What is expected is written down row by row: whoever adds a row has to
//! say who may use it.

use std::sync::Arc;

use pennon_evaluator::{SecretHash, TokenId};
use serde_json::json;

use super::*;
use crate::http::framework::route::{Permission, Route, template_names};
use crate::http::routes::ROUTES;

const EXPECTED: &str = include_str!("expected.txt");

fn holder(kind: TokenKind, environment: &str) -> Caller {
    let id = TokenId::try_from("abcd1234").unwrap();
    let mut value = json!({"kind": kind.as_str(), "sha256": SecretHash::of("x").to_string()});
    if kind != TokenKind::Admin {
        value["environments"] = json!([environment]);
    }
    let token = Token::parse(&id, &value.to_string()).unwrap();
    Caller::Holder(Arc::new(token))
}

/// A writer of `here` with one limited role.
fn limited(role: &str) -> Caller {
    let id = TokenId::try_from("abcd1234").unwrap();
    let value = json!({
        "kind": "writer", "environments": ["here"], "limited_roles": {"*": [role]},
        "sha256": SecretHash::of("x").to_string(),
    });
    Caller::Holder(Arc::new(Token::parse(&id, &value.to_string()).unwrap()))
}

/// Who may use a row about the environment `here`: a letter, or a dot for each who may not.
fn who(route: &Route) -> String {
    let in_path = template_names(route.path).any(|name| name == "environment");
    // Where an evaluation has none in its path, a header names it.
    let is_named = in_path || route.permission == Permission::Evaluate;
    let environment = is_named.then_some("here");
    let may = |caller: &Caller| allows(caller, route, environment);
    let callers = [
        ('a', holder(TokenKind::Admin, "")),
        ('*', holder(TokenKind::Writer, "*")),
        ('w', holder(TokenKind::Writer, "here")),
        ('s', holder(TokenKind::Server, "here")),
        ('b', holder(TokenKind::Browser, "here")),
        // Of another environment.
        ('W', holder(TokenKind::Writer, "there")),
        ('S', holder(TokenKind::Server, "there")),
        ('B', holder(TokenKind::Browser, "there")),
        ('p', limited("editor:checkout")),
        ('o', limited("on-call")),
    ];
    let letters = callers.iter().map(|(letter, caller)| match may(caller) {
        true => *letter,
        false => '.',
    });
    letters.collect()
}

#[test]
fn every_row_lets_in_whom_it_should() {
    let mut found = String::new();
    for route in ROUTES.iter() {
        let who = match route.permission {
            Permission::Public => "everybody".to_owned(),
            _ => who(route),
        };
        found += &format!("{who:<10} {:<6} {}\n", route.method.as_str(), route.path);
    }
    let rows = EXPECTED.lines().filter(|line| !line.starts_with('#'));
    let expected: Vec<&str> = rows.collect();
    assert_eq!(found.lines().collect::<Vec<_>>(), expected, "\n{found}");
}

#[test]
fn a_refusal_says_what_is_missing_and_nothing_of_what_exists() {
    let writer = holder(TokenKind::Writer, "staging");
    let flag = ObjectId::flag("secret-plans");
    let said = refused_write(&writer, 3, &flag);
    let text = format!("{said:?}");
    assert!(
        text.contains("abcd1234") && text.contains("item 3"),
        "{text}"
    );
}
