//! A cluster that is well, and what is found when one thing about it is not.

use std::time::Duration;

use jiff::Timestamp;
use pennon_raft_store::level::FEATURE_LEVEL;
use serde_json::{Value, json};

use super::super::seen::{
    Advertised, Clock, EnvironmentSeen, Node, Numbers, Place, Ready, TokenGiven,
};
use super::*;

/// Another moment would do as well.
const NOW: i64 = 1_800_000_000;

fn page(n: u64) -> String {
    format!(
        "pennon_node_info{{node=\"n{n}\",release=\"0.8.0\",cluster=\"c1\"}} 1\n\
         pennon_staleness_seconds 0.012\npennon_complains 0.0\n\
         pennon_disk_free_bytes 4294967296\npennon_disk_kept_bytes 268435456\n\
         pennon_log_slow_writes_ratio 0.01\npennon_log_last_write_seconds 0.9\n\
         process_open_fds 100.0\nprocess_max_fds 1024.0\n\
         pennon_certificate_expiry_timestamp_seconds{{for=\"clients\"}} {}\n",
        NOW + 400 * 86_400
    )
}

fn clock(ahead: i64) -> Clock {
    Clock {
        least: SignedDuration::from_secs(ahead - 1),
        most: SignedDuration::from_secs(ahead + 1),
    }
}

fn place(n: u64) -> Place {
    Place {
        url: format!("http://10.0.0.{n}:7400"),
        node: Ok(Node {
            took: Some(Duration::from_millis(3)),
            numbers: Numbers::new(page(n)),
            ready: Ready::Yes { warning: None },
            clock: Some(clock(0)),
        }),
    }
}

fn cluster() -> Value {
    let member = |n: u64| {
        json!({"id": n, "name": format!("n{n}"), "api": format!("10.0.0.{n}:7400"),
            "peer": format!("10.0.0.{n}:7500"), "role": if n == 1 { "leader" } else { "follower" },
            "voter": true, "answers": true, "applied": 90, "lag": 0, "release": "0.8.0", "feature_level": FEATURE_LEVEL})
    };
    json!({"cluster_id": "c1", "leader": 1, "term": 3, "version": 90, "failure_tolerance": 1, "verdict": "healthy",
        "members": [member(1), member(2), member(3)]})
}

fn well() -> Seen {
    let given = |n| Given {
        place: place(n),
        cluster: Ok(serde_json::from_value(cluster()).unwrap()),
    };
    Seen {
        now: Timestamp::from_second(NOW).unwrap(),
        given: vec![given(1), given(2)],
        base: Some(0),
        access: Access {
            with: Ok(()),
            token: Some(TokenGiven {
                needless: false,
                browser: false,
            }),
        },
        advertised: (1..=3)
            .map(|id| Advertised {
                id,
                place: place(id),
            })
            .collect(),
        environments: Ok(vec![EnvironmentSeen {
            name: "prod".to_owned(),
            served: Ok(()),
        }]),
        environments_left: 0,
        findings: Ok(Vec::new()),
    }
}

#[test]
fn a_ready_node_is_asked_rather_than_a_first_one_that_is_cut_off() {
    let mut given = well().given;
    assert_eq!(super::super::look::base(&given), Some(0));
    given[0].place.node.as_mut().unwrap().ready = Ready::No("it is stale".to_owned());
    assert_eq!(super::super::look::base(&given), Some(1));
}

#[test]
fn a_fresh_node_is_asked_rather_than_one_that_lags_or_cannot_send_its_metrics() {
    for page in [page(1).replace("0.012", "8.0"), String::new()] {
        let mut given = well().given;
        given[0].place.node.as_mut().unwrap().numbers = Numbers::new(page);
        assert_eq!(super::super::look::base(&given), Some(1));
    }
}

#[test]
fn missing_metrics_do_not_mean_that_a_node_has_no_cluster() {
    let found = one_after(|seen| {
        seen.given[1].cluster = Err(refusal(None, "timed out"));
        let node = seen.given[1].place.node.as_mut().unwrap();
        node.numbers = Numbers::default();
        node.ready = Ready::No("it lags".to_owned());
    });
    assert_has(&found, &["address bad", "is not ready: it lags"]);
}

#[test]
fn a_ready_node_that_has_lost_its_leader_is_named() {
    let found = one_after(|seen| with_number(seen, "seconds 0.012", "seconds 14.1"));
    assert_has(&found, &["stale warning n3", "14.1s"]);
}

#[test]
fn one_very_slow_log_write_shows_at_once() {
    let found = one_after(|seen| with_number(seen, "write_seconds 0.9", "write_seconds 2.0"));
    assert_has(&found, &["log warning n3", "took 2.0 s"]);
}

fn refusal(status: impl Into<Option<u16>>, why: &str) -> Refusal {
    Refusal {
        status: status.into(),
        caller: None,
        why: why.to_owned(),
    }
}

fn silence(reached: Reached, why: &str) -> Silence {
    let why = why.to_owned();
    Silence {
        reached,
        code: None,
        why,
    }
}

/// What is found and not good, after something was changed: `check state member: text`.
#[track_caller]
fn after(change: impl FnOnce(&mut Seen)) -> Vec<String> {
    let mut seen = well();
    change(&mut seen);
    let found = judge(&seen).into_iter();
    let found = found.filter(|one| one.state != State::Good);
    let found = found.inspect(|one| {
        let is_told = one.todo.is_some() || one.state == State::Unknown;
        assert!(is_told, "nobody is told what to do: {one:?}");
    });
    let line = |one: Finding| {
        let member = one.member.map(|member| format!(" {member}"));
        let (word, member) = (one.state.word(), member.unwrap_or_default());
        format!("{} {word}{member}: {}", one.check, one.text)
    };
    found.map(line).collect()
}

/// The same where one thing is found.
#[track_caller]
fn one_after(change: impl FnOnce(&mut Seen)) -> String {
    let found = after(change);
    let [one] = &found[..] else {
        panic!("not one thing: {found:#?}");
    };
    one.clone()
}

/// Changes the cluster as all see it.
fn with_cluster(seen: &mut Seen, change: impl Fn(&mut Value)) {
    let mut all = cluster();
    change(&mut all);
    for given in &mut seen.given {
        given.cluster = Ok(serde_json::from_value(all.clone()).unwrap());
    }
}

/// Changes what the third node says of itself.
fn with_third(seen: &mut Seen, change: impl FnOnce(&mut Node)) {
    change(seen.advertised[2].place.node.as_mut().unwrap());
}

/// Changes a line of its page.
fn with_number(seen: &mut Seen, from: &str, to: &str) {
    let page = page(3);
    assert!(page.contains(from), "{from}");
    with_third(seen, |node| {
        node.numbers = Numbers::new(page.replace(from, to));
    });
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in {text:?}");
    }
}

#[test]
fn of_a_cluster_that_is_well_every_line_is_good() {
    assert_eq!(after(|_| {}), Vec::<String>::new());
    let all = judge(&well());
    let about = |member: &str| {
        let about = all
            .iter()
            .filter(|one| one.member.as_deref() == Some(member));
        about.map(|one| one.text.as_str()).collect::<Vec<_>>()
    };
    assert_eq!(
        about("n1"),
        ["leader, ready, at most 12ms behind, 4096 MiB free, release 0.8.0"]
    );
    assert_eq!((about("n2").len(), about("n3").len()), (1, 1));
}

#[test]
fn an_address_says_how_far_one_got() {
    let at = |reached, why: &str| {
        let silence = silence(reached, why);
        one_after(|seen| seen.given[1].place.node = Err(silence))
    };
    for (reached, why, said) in [
        (
            Reached::Nothing,
            "cannot connect: no such host",
            "host name: no such host",
        ),
        (
            Reached::Named,
            "connecting took too long",
            "connection failed: connecting took",
        ),
        (
            Reached::Refused,
            "cannot connect: refused (os error 111)",
            "connection refused",
        ),
        (
            Reached::Connected,
            "Not Found (404)",
            "not from a Pennon node: Not Found",
        ),
    ] {
        assert_has(
            &at(reached, why),
            &["address bad: http://10.0.0.2:7400: ", said],
        );
    }
    let slow = one_after(|seen| {
        seen.given[0].place.node.as_mut().unwrap().took = Some(Duration::from_secs(2));
    });
    assert_has(&slow, &["address warning", "n1 responds in 2000 ms"]);
}

#[test]
fn a_failure_after_connecting_is_judged_by_its_code() {
    for (code, said) in [
        (Code::TlsRequired, "requires TLS"),
        (Code::TlsUnsupported, "does not use TLS"),
        (Code::UntrustedCertificate, "not trusted: any words"),
        (Code::TimedOut, "the request timed out"),
    ] {
        let mut silence = silence(Reached::Connected, "any words");
        silence.code = Some(code);
        let found = one_after(|seen| seen.given[1].place.node = Err(silence));
        assert_has(&found, &["address bad: http://10.0.0.2:7400: ", said]);
    }
}

#[test]
fn addresses_of_two_clusters_are_told_apart() {
    let found = one_after(|seen| {
        let numbers = page(2).replace("c1", "c2");
        seen.given[1].place.node.as_mut().unwrap().numbers = Numbers::new(numbers);
    });
    assert_has(
        &found,
        &[
            "address bad: http://10.0.0.2:7400 belongs to a different",
            "c2, not c1",
        ],
    );
}

#[test]
fn when_nobody_answers_only_addresses_are_judged() {
    let found = after(|seen| {
        for given in &mut seen.given {
            given.place.node = Err(silence(Reached::Refused, "refused"));
        }
        seen.base = None;
    });
    assert_eq!(found.len(), 2, "{found:?}");
}

#[test]
fn a_token_is_judged_by_what_it_may_see() {
    let with = |with, needless| {
        let token = Some(TokenGiven {
            needless,
            browser: false,
        });
        move |seen: &mut Seen| seen.access = Access { with, token }
    };
    let known = "the token ab is a server's for prod, and this needs an admin's";
    assert_eq!(
        after(with(Err(refusal(403, known)), false)),
        ["webhooks unknown: webhooks were not checked"]
    );
    let refused = after(with(Err(refusal(401, "it was revoked")), false));
    assert_has(&refused[0], &["token bad", "it was revoked"]);
    let unclear = one_after(with(Err(refusal(503, "no quorum")), false));
    assert_has(
        &unclear,
        &["token unknown", "could not read the token's permissions"],
    );
    assert_has(
        &one_after(with(Ok(()), true)),
        &["token warning", "is ignored"],
    );

    let none = |with| move |seen: &mut Seen| seen.access = Access { with, token: None };
    assert_has(
        &one_after(none(Ok(()))),
        &["token warning", "authentication is off"],
    );
    let missing = after(none(Err(refusal(401, "send one"))));
    assert_has(&missing[0], &["token warning", "none was provided"]);
}

#[test]
fn a_cluster_that_is_not_well_is_bad() {
    let found = one_after(|seen| {
        with_cluster(seen, |all| {
            all["verdict"] = "no leader at the moment".into()
        });
    });
    assert_has(&found, &["cluster bad", "no leader at the moment"]);
    let unseen = after(|seen| seen.given[0].cluster = Err(refusal(403, "a server's")));
    assert_eq!(
        unseen,
        ["cluster unknown: not authorized to read the cluster status"]
    );
}

#[test]
fn what_a_cluster_could_have_better_is_worth_a_look() {
    let changed = |change: fn(&mut Value)| one_after(|seen| with_cluster(seen, change));
    let two = changed(|all| all["members"][2]["voter"] = false.into());
    assert_has(&two, &["voters warning", "there are 2 voters"]);
    let one = changed(|all| {
        all["members"][1]["voter"] = false.into();
        all["members"][2]["voter"] = false.into();
    });
    assert_has(&one, &["voters warning", "only 1 voter"]);
    let changing = changed(|all| all["changing"] = true.into());
    assert_has(&changing, &["change warning"]);
    let releases = changed(|all| all["members"][2]["release"] = "0.9.0".into());
    assert_has(
        &releases,
        &["release warning", "0.8.0 on n1, n2; 0.9.0 on n3"],
    );
}

#[test]
fn a_member_is_looked_for_where_it_says_that_it_is() {
    let away = |answers: bool| {
        one_after(|seen| {
            with_cluster(seen, |all| all["members"][2]["answers"] = answers.into());
            seen.advertised[2].place.node = Err(silence(Reached::Refused, "refused"));
        })
    };
    assert_has(
        &away(false),
        &[
            "reached bad n3",
            "unreachable from its peers and from this machine",
        ],
    );
    assert_has(
        &away(true),
        &["reached warning n3", "but not from this machine"],
    );
    let cut_off = one_after(|seen| {
        with_cluster(seen, |all| all["members"][2]["answers"] = false.into());
    });
    assert_has(
        &cut_off,
        &["reached bad n3", "not from its peers at 10.0.0.3:7500"],
    );
    for api in [
        "0.0.0.0:7400",
        "127.0.0.1:7400",
        "localhost:7400",
        "[::1]:7400",
    ] {
        let wrong =
            one_after(|seen| with_cluster(seen, |all| all["members"][2]["api"] = api.into()));
        assert_has(&wrong, &["reached warning n3", api]);
    }
    let other = one_after(|seen| seen.advertised[2].place = place(2));
    assert_has(&other, &["reached warning n3", "n2 responds"]);
}

#[test]
fn the_only_member_is_the_one_that_was_asked() {
    let found = one_after(|seen| {
        with_cluster(seen, |all| {
            all["members"].as_array_mut().unwrap().truncate(1);
            all["members"][0]["api"] = "0.0.0.0:7400".into();
        });
        seen.advertised[0].place.node = Err(silence(Reached::Refused, "refused"));
    });
    assert_has(&found, &["voters warning"]);
}

#[test]
fn nobody_is_told_to_replace_a_member_while_nothing_can_be_decided() {
    let todo = |tolerance: i64| {
        let mut seen = well();
        with_cluster(&mut seen, |all| {
            all["failure_tolerance"] = tolerance.into();
            all["members"][2]["answers"] = false.into();
        });
        seen.advertised[2].place.node = Err(silence(Reached::Refused, "refused"));
        let found = judge(&seen).into_iter();
        let mut found = found.filter(|one| one.check == "reached");
        found.next().unwrap().todo.unwrap()
    };
    assert!(todo(0).contains("pennon cluster replace n3 NEW"));
    assert_eq!(todo(-1), "Restart the node.");
}

#[test]
fn a_cluster_on_one_machine_may_be_at_loopback() {
    let found = after(|seen| {
        with_cluster(seen, |all| {
            for member in all["members"].as_array_mut().unwrap() {
                member["api"] = "127.0.0.1:7400".into();
                member["peer"] = "127.0.0.1:7500".into();
            }
        });
        seen.access = Access {
            with: Ok(()),
            token: None,
        };
    });
    assert_eq!(found, [""; 0]);
}

#[test]
fn a_member_is_judged_by_its_own_words() {
    let not_ready = one_after(|seen| {
        with_third(seen, |node| {
            node.ready = Ready::No("no leader is known".to_owned())
        });
    });
    assert_has(&not_ready, &["ready bad n3", "no leader is known"]);
    let complains = one_after(|seen| {
        with_third(seen, |node| {
            node.ready = Ready::Yes {
                warning: Some("DIVERGED".to_owned()),
            }
        })
    });
    assert_has(&complains, &["complaint bad n3", "DIVERGED"]);
    let lag = one_after(|seen| with_cluster(seen, |all| all["members"][2]["lag"] = 101.into()));
    assert_has(&lag, &["lag warning n3", "101 versions"]);
    let (soon, ended) = (NOW + 29 * 86_400 + 1, NOW - 1);
    for (from, to, parts) in [
        (
            "pennon_complains 0.0",
            "pennon_complains 1.0",
            ["complaint bad n3", "health error"],
        ),
        (
            "free_bytes 4294967296",
            "free_bytes 268435455",
            ["disk bad n3", "minimum is 256"],
        ),
        (
            "free_bytes 4294967296",
            "free_bytes 536870911",
            ["disk warning n3", "soon"],
        ),
        (
            "slow_writes_ratio 0.01",
            "slow_writes_ratio 0.011",
            [
                "log warning n3",
                "2% of recent log writes took more than 0.1 s",
            ],
        ),
        (
            "open_fds 100.0",
            "open_fds 1000.0",
            ["files warning n3", "1000 of 1024 file descriptors"],
        ),
        (
            &format!("{}", NOW + 400 * 86_400),
            &format!("{soon}"),
            ["certificate warning n3", "in 29 days"],
        ),
        (
            &format!("{}", NOW + 400 * 86_400),
            &format!("{ended}"),
            ["certificate bad n3", "for clients has expired"],
        ),
    ] {
        assert_has(&one_after(|seen| with_number(seen, from, to)), &parts);
    }
    // Ten writes say nothing about a disk.
    let few = after(|seen| {
        let page = page(3)
            .replace("_count 1000", "_count 10")
            .replace("} 995", "} 1");
        with_third(seen, |node| node.numbers = Numbers::new(page));
    });
    assert_eq!(few, [""; 0]);
}

#[test]
fn who_may_not_see_the_members_hears_of_the_nodes_that_answer() {
    let mut seen = well();
    seen.given[0].cluster = Err(refusal(403, "a server's"));
    seen.advertised.clear();
    seen.given[1].place.node.as_mut().unwrap().ready = Ready::No("it drains".to_owned());
    let found = judge(&seen);
    let of = |member: &str| {
        found
            .iter()
            .find(|one| one.member.as_deref() == Some(member))
    };
    assert_eq!(of("n1").unwrap().state, State::Good);
    assert_eq!(of("n2").unwrap().state, State::Bad);
    assert_eq!(of("n3"), None);
}

#[test]
fn clocks_are_compared_with_each_other_and_with_the_one_here() {
    let set = |ahead: [i64; 3]| {
        move |seen: &mut Seen| {
            seen.given
                .iter_mut()
                .for_each(|given| given.place.node.as_mut().unwrap().clock = None);
            for (at, ahead) in seen.advertised.iter_mut().zip(ahead) {
                at.place.node.as_mut().unwrap().clock = Some(clock(ahead));
            }
        }
    };
    assert_eq!(after(set([0, 7, 3])), [""; 0]);
    let apart = one_after(set([0, -4, 5]));
    assert_has(
        &apart,
        &["clocks warning", "n3 is at least 7 s ahead of n2"],
    );
    assert_has(
        &one_after(set([60, 61, 60])),
        &["this machine is at least 59 s behind"],
    );
    assert_has(
        &one_after(set([-60, -61, -60])),
        &["this machine is at least 59 s ahead of"],
    );
}

#[test]
fn an_environment_that_is_not_served_says_why() {
    let with = |status: Option<u16>, browser: bool| {
        one_after(|seen| {
            let refused = refusal(status, "because");
            seen.environments.as_mut().unwrap()[0].served = Err(refused);
            seen.access.token = Some(TokenGiven {
                needless: false,
                browser,
            });
        })
    };
    assert_has(&with(Some(404), false), &["environment bad", "not found"]);
    assert_has(
        &with(Some(403), false),
        &["environment bad", "cannot fetch flags: because"],
    );
    assert_has(
        &with(Some(503), false),
        &["environment bad", "cannot fetch fresh flags: because"],
    );
    assert_has(&with(None, false), &["environment unknown"]);
    assert_has(
        &with(Some(403), true),
        &["environment unknown", "browser token"],
    );
    let none = one_after(|seen| seen.environments = Ok(Vec::new()));
    assert_has(
        &none,
        &["environments warning", "no environments exist yet"],
    );
    let unseen = one_after(|seen| seen.environments = Err(refusal(403, "because")));
    assert_has(
        &unseen,
        &["environments unknown", "not authorized to read the list"],
    );
    assert_has(
        &one_after(|seen| seen.environments_left = 2),
        &["2 environments skipped"],
    );
}

#[test]
fn findings_that_the_node_refuses_are_reported_as_not_checked() {
    for (status, reason) in [(403, "not authorized"), (503, "it is starting")] {
        let found = one_after(|seen| seen.findings = Err(refusal(status, "it is starting")));
        assert_has(&found, &["findings unknown", "were not checked", reason]);
    }
}

#[test]
fn a_member_at_a_forwarded_port_is_reachable() {
    let mut seen = well();
    seen.advertised[1].place.node = Err(silence(Reached::Nothing, "unknown name"));
    assert_eq!(judge(&seen), judge(&well()));
}

#[test]
fn a_level_that_only_some_members_hold_is_a_warning() {
    let found = after(|seen| {
        let cluster = seen.given[0].cluster.as_mut().unwrap();
        let held = FEATURE_LEVEL - 1;
        cluster.feature_level = held;
        for (member, level) in cluster.members.iter_mut().zip([held, FEATURE_LEVEL, held]) {
            member.release = Some(env!("CARGO_PKG_VERSION").into());
            member.feature_level = Some(level);
        }
    });
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(found[0].contains("on n1, n3, but not on n2"), "{found:?}");
}
