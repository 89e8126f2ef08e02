use super::*;

const SECOND: u64 = 1_000;
const WRITE: u64 = 600 * MINUTE_MS;
const FOR_EVER: u64 = 10 * WRITE;

/// Four workers. Each phase has its start, the lifetime of its processes, and the pause between them.
fn service(phases: &[(u64, u64, u64)], now_ms: u64) -> Lifetimes {
    let mut processes = Vec::new();
    for (index, &(from_ms, life_ms, pause_ms)) in phases.iter().enumerate() {
        let until_ms = phases.get(index + 1).map_or(now_ms, |next| next.0);
        for started_ms in (from_ms..until_ms).step_by((life_ms + pause_ms) as usize) {
            let seen_ms = until_ms.min(started_ms + life_ms);
            let presence = if seen_ms == now_ms {
                Presence::Streaming
            } else {
                Presence::Left
            };
            processes.extend(
                [Process {
                    id: 0,
                    started_ms,
                    seen_ms,
                    presence,
                }; 4],
            );
        }
    }
    Lifetimes::new(&processes, now_ms)
}

#[test]
fn only_repeated_early_exits_are_a_crash_loop() {
    let steady = (0, FOR_EVER, 0);
    let recycling = (7, 30 * SECOND, 0);
    let after = WRITE + SECOND;
    let deploy = |minutes| (after + minutes * MINUTE_MS, FOR_EVER, 0);
    for (name, phases, is_loop) in [
        ("crashes", vec![steady, (after, SECOND, SECOND)], true),
        (
            "recycled workers crash",
            vec![recycling, (after, SECOND, SECOND)],
            true,
        ),
        (
            "a back-off makes exits rarer",
            vec![recycling, (after, SECOND, MINUTE_MS)],
            true,
        ),
        (
            "three deploys",
            vec![steady, deploy(0), deploy(3), deploy(6)],
            false,
        ),
        (
            "traffic triples",
            vec![recycling, (after, 10 * SECOND, 0)],
            false,
        ),
        (
            "already looping",
            vec![steady, (WRITE - BASELINE_MS, 7 * SECOND, 0)],
            false,
        ),
        ("a batch", vec![(WRITE - 5 * SECOND, 10 * SECOND, 0)], false),
    ] {
        let now_ms = WRITE + 10 * MINUTE_MS;
        let found = service(&phases, now_ms).crash_loop(WRITE..now_ms);
        assert_eq!(found.is_some(), is_loop, "{name}");
    }
}

#[test]
fn a_loop_is_dated_by_its_first_crash_and_lasts_until_the_processes_stay_up() {
    let began_ms = WRITE + 4 * MINUTE_MS;
    let fixed_ms = WRITE + 300 * MINUTE_MS;
    for life_ms in [FOR_EVER, MINUTE_MS] {
        let phases = [
            (7, life_ms, 0),
            (began_ms, SECOND, SECOND),
            (fixed_ms, life_ms, 0),
        ];
        let looping = service(&phases[..2], fixed_ms);
        let mut found = looping.crash_loop(WRITE..began_ms + 2 * MINUTE_MS).unwrap();
        assert_eq!(found.since_ms, began_ms);
        assert!(found.is_going_on(&looping));
        assert!(!found.is_going_on(&service(&phases, fixed_ms + 3 * MINUTE_MS)));
    }
}
