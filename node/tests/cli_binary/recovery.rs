//! A kill switch without a quorum, as the runbook has it; and the ways back from a backup.

use pennon_client::{Client, Subject};

use crate::nodes::Three;
use crate::support::{Folder, Said, Signal, Single, eventually, free_address, run};

fn pennon(line: &str, url: &str) -> Said {
    run(
        &Vec::from_iter(line.split_whitespace()),
        &[("PENNON_URL", url)],
    )
}

/// The commands of the runbook's transcript.
fn runbook() -> Vec<String> {
    let page = include_str!("../../../docs/runbook.md");
    let section = page
        .split_once("## Recover from a lost majority")
        .unwrap()
        .1;
    let transcript = section.split("```").nth(1).unwrap().replace("\\\n", " ");
    let commands = transcript
        .lines()
        .filter_map(|line| line.strip_prefix("$ "));
    commands.map(Into::into).collect()
}

#[test]
fn the_runbook_leads_from_a_failed_disable_to_a_client_that_serves_off() {
    let three = Three::new();
    let mut nodes = [0, 1, 2].map(|n| three.start(n));
    nodes.iter_mut().for_each(|node| node.says("is ready"));
    let (urls, survivor) = ([0, 1, 2].map(|n| three.url(n)), three.url(2));
    for line in [
        "env create production",
        "flag create pay",
        "flag enable pay --env production --ack applied",
    ] {
        pennon(line, &survivor).exits(0);
    }
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let client = Client::builder(urls.clone()).environment("production");
    let client = runtime
        .block_on(
            client
                .connect_deadline(jepsen_like_tests::DEADLINE)
                .connect(),
        )
        .unwrap();
    let is_on = || client.is_enabled("pay", &Subject::new("ada"));
    assert!(is_on());
    let cluster = client.status().cluster_id.clone().unwrap();

    let [disable, stop, recover, rename, start] = &runbook()[..] else {
        panic!("a failed disable and four commands: {:?}", runbook());
    };
    assert!(
        stop.contains("stop") && rename.contains("mv recovered data") && start.contains("start")
    );
    let (old, new) = (three.data(2), three.data(2).with_extension("new"));
    let recover = recover.strip_prefix("sudo pennon ").unwrap();
    let recover = recover
        .replace("/var/lib/pennon/recovered", new.to_str().unwrap())
        .replace("/var/lib/pennon/data", old.to_str().unwrap())
        .replace("--ca-file /etc/pennon/ca.pem", "")
        .replace("71166ab9d8975a295c560e2b867966f2", &cluster);

    // The others still have a quorum.
    nodes[2].signal(Signal::TERM);
    assert_eq!(nodes[2].ended(), Some(0));
    eventually("a leader", || {
        pennon("flag list --env production", &urls[0])
            .code
            .filter(|code| *code == 0)
    });
    pennon(&recover, &survivor)
        .exits(7)
        .complains("has a quorum; nothing was recovered");
    assert!(!new.exists());
    nodes[2] = three.start(2);
    nodes[2].says("is ready");

    nodes[..2]
        .iter_mut()
        .for_each(|node| node.signal(Signal::STOP));
    let disable = format!("{} --timeout 6s", &disable["pennon ".len()..]);
    let refusal = format!("this node, n3 of cluster {cluster}, reaches no quorum");
    // On a busy machine, the command's time can end before the node's refusal arrives.
    let failed = eventually("the node's refusal", || {
        let failed = pennon(&disable, &survivor);
        assert_ne!(failed.code, Some(0), "{failed:?}");
        failed.err.contains(&refusal).then_some(failed)
    });
    failed
        .complains("Try the other nodes")
        .complains("docs/runbook.md#pennonquorumlost");
    nodes[2].signal(Signal::TERM);
    assert_eq!(nodes[2].ended(), Some(0));
    pennon(&recover, &survivor)
        .exits(0)
        .prints("production/pay is disabled");
    nodes[2] = three.start_on(2, &new);
    eventually("a client that serves off", || (!is_on()).then_some(()));

    for node in &mut nodes[..2] {
        node.signal(Signal::CONT);
        node.says("was replaced by cluster");
        assert_eq!(node.ended(), Some(1));
    }
    three.start(0).says("was replaced by cluster");
    pennon("kill-switch get pay --env production", &urls.join(","))
        .exits(0)
        .prints("INC-7");
    assert!(!is_on());
}

#[test]
fn a_recovery_with_a_mistake_writes_nothing_and_a_backup_states_its_age() {
    let node = Single::with_flag();
    let directory = tempfile::tempdir().unwrap();
    let (backup, data) = (
        directory.path().join("backup"),
        directory.path().join("data"),
    );
    node.run(&format!("backup {}", backup.display())).exits(0);
    let recover = |options: &str| {
        node.run(&format!(
            "recover --backup {} --data {} {options}",
            backup.display(),
            data.display()
        ))
    };
    recover("--disable prod/typo")
        .exits(3)
        .complains("no such ENV/FLAG");
    recover("--disable web/new:ui")
        .exits(3)
        .complains("Its environments: prod");
    recover("--replace abc")
        .exits(2)
        .complains("the source belongs to cluster");
    assert!(!data.exists());
    recover("--disable prod/web/new:ui")
        .exits(0)
        .complains("the backup's newest change is")
        .complains("flags that were disabled since are on again")
        .prints("Nothing is fenced");
}

#[test]
fn a_restore_from_another_cluster_raises_the_version_once() {
    let (old, new) = (Single::with_flag(), Single::start());
    let directory = tempfile::tempdir().unwrap();
    let backup = directory.path().join("backup");
    old.run(&format!("backup {}", backup.display())).exits(0);
    let status = |node: &Single| node.run("cluster status -o json").json();
    let version = |node: &Single| status(node)["version"].as_u64().unwrap();
    eventually("the feature level", || {
        (status(&new)["feature_level"].as_u64() >= Some(12)).then_some(())
    });
    let restore = |node: &Single, how| {
        node.run(&format!("restore {} {how}", backup.display()))
            .exits(0)
    };

    restore(&new, "--dry-run").complains("raises the version");
    assert!(version(&new) < 100);
    restore(&new, "--yes")
        .prints("restored as version")
        .complains("flags that its cluster disabled since are on again");
    let raised = version(&new);
    assert!(raised > version(&old) + 1_000_000_000);
    new.run("predecessor list")
        .exits(0)
        .prints(status(&old)["cluster_id"].as_str().unwrap());
    assert!(!restore(&new, "--yes").err.contains("raises the version"));
    assert_eq!(version(&new), raised);
    restore(&old, "--yes");
    assert!(version(&old) < 100);
}

#[test]
fn doctor_names_the_kill_switch_of_a_returning_member_until_it_is_repeated() {
    let folder = Folder::new();
    let [old_api, old_peer, new_api, new_peer] = [(); 4].map(|()| free_address());
    let serve_old =
        format!("serve --supervised --data old --listen {old_api} --peer-listen {old_peer}");
    let at = |address, line: &str| folder.run(&format!("{line} --url http://{address}"));
    let mut old = folder.start(&serve_old, &[]);
    old.says("is ready");
    for line in [
        "env create prod",
        "flag create pay",
        "flag enable pay -e prod",
    ] {
        at(old_api, line).exits(0);
    }
    let backup = at(old_api, "backup b -o json").json();
    assert_eq!(backup["older_form"], false);
    at(old_api, "flag disable pay -e prod --reason INC-7").exits(0);
    old.signal(Signal::TERM);
    old.ended();
    let cluster = backup["cluster_id"].as_str().unwrap();
    at(
        old_api,
        &format!("recover --backup b --data new --replace {cluster}"),
    )
    .exits(0);
    let mut new = folder.start(
        &format!("serve --data new --listen {new_api} --peer-listen {new_peer}"),
        &[],
    );
    new.says("is ready");

    folder.run(&serve_old).exits(78);
    at(new_api, "doctor")
        .prints("pay is on in prod")
        .prints("--env prod --reason")
        .prints("INC-7");
    for line in ["flag disable pay -e prod", "flag enable pay -e prod"] {
        at(new_api, line).exits(0);
        assert!(!at(new_api, "doctor").out.contains("INC-7"));
    }
}

#[test]
fn an_empty_node_joins_the_successor_and_not_a_member_that_is_yet_to_be_fenced() {
    let folder = Folder::new();
    let start = |options: String| {
        let mut node = folder.start(&format!("serve --listen 127.0.0.1:0 {options}"), &[]);
        node.says("is ready");
        node
    };
    let [first, old, new, own] = [(); 4].map(|()| free_address());
    let log = start(format!("--data old --peer-listen {first}")).err();
    let cluster = &log.split_once("of cluster ").unwrap().1[..32];
    let recover = format!("recover --survivor old --data new --replace {cluster}");
    folder.run(&format!("{recover} --url {first}")).exits(0);
    // The successor does not know this address.
    let _old = start(format!("--data old --peer-listen {old}"));
    let _new = start(format!("--data new --peer-listen {new}"));
    let joined = start(format!(
        "--name n2 --learner --peer-listen {own} --join {old},{new}"
    ));
    assert!(
        !joined.err().contains(&format!("of cluster {cluster}")),
        "{}",
        joined.err()
    );
}
