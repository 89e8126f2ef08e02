//! Every node checks itself (I4): what the leader compiled and this node serves must be, byte for
//! byte, what this node gets when it compiles the source configuration itself; and so must the list of what
//! a state uses, which the leader sends beside the bytes and by which overlaps of experiments are
//! found. What changed is checked shortly after it changed, everything once after the start, when the node
//! serves: it takes as long as loading all of it. A
//! difference is said loudly: in the log, in the cluster's verdict, and by a readiness that stays
//! red.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use pennon_evaluator::{EnvironmentKey, StateKey, StateKind, Version};
use pennon_raft_store::command::Kind;
use pennon_raft_store::legacy::replay::matches_stored_state;
use pennon_raft_store::machine::{CompiledState, Machine, MachineView, Since};
use pennon_raft_store::plan::compile_one;
use pennon_raft_store::raft::{Blocking, Raft};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::store::read_index::ReadIndex;

/// Pause between two checks, so that a burst of writes is checked once.
const PAUSE: Duration = Duration::from_secs(1);

/// The longest pause. Recompiling a large segment takes a second, and would take half a core while it is being edited.
const PAUSE_MAX: Duration = Duration::from_secs(15);

/// Starts the checks; the receiver holds the first difference found, for good.
pub fn start(
    raft: Raft,
    read_index: ReadIndex,
    blocking: Blocking,
    stop: CancellationToken,
) -> watch::Receiver<Option<String>> {
    let (found, complaint) = watch::channel(None);
    let mut views = raft.views();
    tokio::spawn(async move {
        let mut checked = BTreeMap::new();
        let work = async {
            read_index.first_proof().await;
            tokio::time::sleep(PAUSE).await;
            loop {
                let view = views.borrow_and_update().clone();
                let began = Instant::now();
                match blocking.run(move || check(&view, checked)).await {
                    Ok((now, None)) => checked = now,
                    Ok((_, Some(difference))) => return difference,
                    Err(why) => return format!("the self-check stopped: {why}"),
                }
                let pause = (began.elapsed() * 10).clamp(PAUSE, PAUSE_MAX);
                if views.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
                tokio::time::sleep(pause).await;
            }
        };
        tokio::select! {
            difference = work => {
                tracing::error!(%difference, "this node's compiled state is not what its source configuration compiles to");
                found.send_replace(Some(difference));
                stop.cancelled().await;
            }
            () = stop.cancelled() => {}
        }
    });
    complaint
}

/// Compiles everything in a view and returns the first difference.
pub fn difference(view: &MachineView) -> Option<String> {
    check(view, BTreeMap::new()).1
}

/// Checks what changed since the versions given; returns the versions checked now and the first
/// difference.
fn check(
    view: &MachineView,
    checked: BTreeMap<EnvironmentKey, Version>,
) -> (BTreeMap<EnvironmentKey, Version>, Option<String>) {
    let mut now = BTreeMap::new();
    for environment in view.environments() {
        let since = checked
            .get(environment)
            .map_or(Since::Full, |version| view.since(environment, *version));
        let here = view.compiled(environment);
        let keys = match since {
            Since::Nothing | Since::Ahead => BTreeSet::new(),
            Since::Changes(delta) => {
                let changed = delta.upserts.iter();
                changed.map(|state| state.state_key().clone()).collect()
            }
            Since::Full => {
                let served = here.into_iter().flat_map(|here| here.states());
                let served = served.map(|(key, _)| key.clone());
                served.chain(ground(view, environment)).collect()
            }
        };
        let difference = keys.iter().find_map(|key| {
            let served = here.and_then(|here| here.state(key));
            differs(view, environment, key, served.map(|served| &**served))
        });
        if difference.is_some() {
            return (now, difference);
        }
        now.insert(environment.clone(), view.version());
    }
    (now, None)
}

/// The states that the source configuration of an environment has to have, whether or not a leader compiled them.
fn ground<'a>(
    machine: &'a Machine,
    environment: &'a EnvironmentKey,
) -> impl Iterator<Item = StateKey> + 'a {
    let kinds = [
        (Kind::Policy, StateKind::Flag),
        (Kind::Segment, StateKind::Segment),
    ];
    kinds.into_iter().flat_map(move |(kind, state)| {
        let objects = machine.objects(kind, Some(environment), None);
        objects.filter_map(move |(id, _)| StateKey::new(state, id.key()).ok())
    })
}

fn differs(
    machine: &Machine,
    environment: &EnvironmentKey,
    key: &StateKey,
    served: Option<&CompiledState>,
) -> Option<String> {
    let difference = compare(machine, environment, key, served)?;
    // Bytes that the compiler reproduces can be decoded, so only the others are tried.
    Some(
        match served.map(|served| served.encoded.decode_extended()) {
            Some(Err(why)) => format!("{key} in {environment} cannot be decoded: {why}"),
            _ => format!("{key} in {environment} {difference}"),
        },
    )
}

fn compare(
    machine: &Machine,
    environment: &EnvironmentKey,
    key: &StateKey,
    served: Option<&CompiledState>,
) -> Option<String> {
    let changed_at = served.and_then(|served| served.encoded.changed_at());
    let here = compile_one(
        machine,
        environment,
        key,
        changed_at.unwrap_or(machine.version()),
    );
    let (state, served) = match (here, served) {
        (Err(why), _) => return Some(format!("does not compile on this node: {why}")),
        (Ok(None), None) => return None,
        (Ok(None), Some(_)) => return Some("has no source configuration on this node".into()),
        (Ok(Some(_)), None) => return Some("was never compiled".into()),
        (Ok(Some(state)), Some(served)) => (state, served),
    };
    let uses = state.base.uses();
    if !matches_stored_state(state, &served.encoded) {
        return Some("compiles to different bytes on this node".into());
    }
    (*uses != *served.uses).then(|| {
        format!(
            "has recorded dependencies {}, but uses {}",
            list(&served.uses),
            list(&uses)
        )
    })
}

fn list(keys: &[StateKey]) -> String {
    if keys.is_empty() {
        return "nothing".to_owned();
    }
    let keys: Vec<String> = keys.iter().map(ToString::to_string).collect();
    keys.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use pennon_raft_store::codec;
    use pennon_raft_store::command::{
        Batch, ClusterId, Command, CompiledChange, Expected, ObjectId, Origin, Verdict,
    };
    use pennon_raft_store::log::LogId;
    use pennon_raft_store::machine::{COMMAND_FORMAT, Entry};
    use pennon_raft_store::plan::{DraftBatch, Operation, Planned, Request, RequestedWrite};
    use std::sync::Arc;

    fn machine(tamper: impl Fn(&mut Vec<CompiledChange>)) -> MachineView {
        let e: EnvironmentKey = "e".parse().unwrap();
        let put = |object, json: &str| RequestedWrite {
            object,
            operation: Operation::Put(json.into()),
            expected: Expected::Any,
        };
        let writes = vec![
            put(ObjectId::environment_object("e"), "{}"),
            put(ObjectId::segment(e.clone(), "s"), r#"{"included":["a"]}"#),
            put(ObjectId::segment(e, "t"), r#"{"included":["b"]}"#),
        ];
        let origin = Origin::new("t", None);
        let mut machine = Machine::new(ClusterId::new(1));
        let mut draft = DraftBatch::on(&machine);
        let Planned::Batched(mut item, _) = draft.plan(&Request {
            overrides_approval: false,
            writes,
            onto: None,
            origin,
        }) else {
            panic!()
        };
        if let Verdict::Commit { compiled, .. } = &mut item.verdict {
            tamper(compiled);
        }
        let batch = Command::Batch(Batch {
            base: machine.version(),
            time_ms: 0,
            items: vec![item],
        });
        let bytes = codec::encode(COMMAND_FORMAT, &batch).unwrap();
        machine.apply(LogId { term: 1, index: 1 }, Entry::Command(&bytes));
        Arc::new(machine)
    }

    #[test]
    fn what_the_leader_compiled_is_what_this_node_compiles() {
        let (checked, difference) = check(&machine(|_| {}), BTreeMap::new());
        assert_eq!(difference, None);
        assert_eq!(checked.len(), 1);
    }

    #[test]
    fn bytes_that_do_not_follow_from_the_ground_state_are_found() {
        let swapped = machine(|compiled| {
            let (a, b) = (compiled[0].state.clone(), compiled[1].state.clone());
            let foreign = a.map(|bytes| {
                // The same segment with another member.
                let mut bytes = bytes.to_vec();
                let at = bytes.iter().rposition(|byte| *byte == b'a').unwrap();
                bytes[at] = b'z';
                bytes.into()
            });
            (compiled[0].state, compiled[1].state) = (foreign, b);
        });
        let (_, difference) = check(&swapped, BTreeMap::new());
        assert!(
            difference
                .unwrap()
                .contains("segment/s in e compiles to different bytes")
        );
    }

    #[test]
    fn a_truncated_state_is_reported_as_undecodable() {
        let cut = machine(|compiled| {
            let bytes = compiled[0].state.as_mut().unwrap();
            bytes.truncate(bytes.len() - 1);
        });
        let difference = difference(&cut).unwrap();
        assert!(
            difference.starts_with("segment/s in e cannot be decoded"),
            "{difference}"
        );
    }

    #[test]
    fn what_the_leader_did_not_compile_is_found() {
        let silent = machine(|compiled| drop(compiled.pop()));
        let difference = difference(&silent).unwrap();
        assert_eq!(difference, "segment/t in e was never compiled");
    }

    /// The overlap check of experiments goes by these lists.
    #[test]
    fn a_list_of_what_is_used_that_is_not_that_of_the_state_is_found() {
        let ghost = StateKey::layer(&"ghost".parse().unwrap());
        let other = machine(|compiled| compiled[1].uses.push(ghost.clone()));
        let since = BTreeMap::from([("e".parse().unwrap(), Version::ZERO)]);
        for checked in [BTreeMap::new(), since] {
            let (_, difference) = check(&other, checked);
            let difference = difference.unwrap();
            let wanted = "segment/t in e has recorded dependencies layer/ghost, but uses nothing";
            assert_eq!(difference, wanted);
        }
    }
}
