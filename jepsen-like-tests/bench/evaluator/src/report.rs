//! The results: a table for people, one JSON object for programs.
//!
//! Ratios compare engines within one run, so they depend little on the machine. The main one is that
//! of `pennon read`, which includes version and freshness. Each can be computed from the figures shown.

use serde_json::{Map, Value, json};

use crate::loading::Loaded;
use crate::rounds::{Cell, Effort, median};
use crate::store::Workload;
use crate::threads::{Taken, Threads};

/// The contestant that is compared with every other.
const OURS: &str = "pennon read";
const OURS_KEPT: &str = "pennon evaluate";
const FLOOR: &str = "floor";

/// Everything that was measured.
pub struct Report {
    /// Machine, build and releases.
    pub environment: Value,
    /// How much was measured.
    pub effort: Effort,
    /// The contestants, in the order of the cells.
    pub contestants: Vec<&'static str>,
    /// Decisions, by workload and contestant.
    pub cells: Vec<Vec<Cell>>,
    /// Contexts, by contestant.
    pub contexts: Vec<Cell>,
    /// Snapshots and deltas.
    pub loaded: Vec<Loaded>,
    /// Readers that share a client.
    pub threads: Threads,
    /// What `count_allocations` printed.
    pub counted: Value,
}

impl Report {
    fn at(&self, workload: Workload, contestant: &str) -> Option<f64> {
        let row = Workload::ALL.iter().position(|one| *one == workload)?;
        let column = self.contestants.iter().position(|one| *one == contestant)?;
        self.cells[row][column]
            .as_ref()
            .map(|rounds| median(rounds))
    }

    fn peers(&self) -> impl Iterator<Item = &'static str> + '_ {
        let ours = [OURS, OURS_KEPT, FLOOR];
        self.contestants
            .iter()
            .copied()
            .filter(move |name| !ours.contains(name))
    }

    fn best_peer(&self, workload: Workload) -> Option<(&'static str, f64)> {
        let peers = self
            .peers()
            .filter_map(|peer| Some((peer, self.at(workload, peer)?)));
        peers.min_by(|a, b| a.1.total_cmp(&b.1))
    }

    fn ratio(&self, workload: Workload, ours: &str, other: &str) -> Option<f64> {
        Some(self.at(workload, ours)? / self.at(workload, other)?)
    }

    fn segment_ratio(&self) -> f64 {
        let at = |workload| self.at(workload, OURS).unwrap_or_default();
        at(Workload::Segment) / at(Workload::SmallSegment)
    }

    fn allocations(&self, workload: Workload, contestant: &str) -> Option<f64> {
        self.counted["allocations"][workload.name()][contestant].as_f64()
    }

    fn heap_per_flag(&self, flags: usize) -> Option<f64> {
        self.counted["heap_per_flag"][flags.to_string()].as_f64()
    }

    /// Returns the workloads in which Pennon allocated, which it never should.
    pub fn allocating(&self) -> Vec<String> {
        let mut found = Vec::new();
        for workload in Workload::ALL {
            for name in [OURS, OURS_KEPT] {
                let count = self.allocations(workload, name);
                if count.is_none_or(|count| count > 0.0) {
                    let count = count.map_or("not counted".to_owned(), |count| count.to_string());
                    found.push(format!("{name} in {}: {count} a decision", workload.name()));
                }
            }
        }
        found
    }

    /// Makes the table.
    pub fn table(&self) -> String {
        [
            self.head(),
            self.decisions(),
            self.ratios(),
            self.allocation_table(),
            self.loading_table(),
            self.threads_table(),
        ]
        .join("\n")
    }

    fn head(&self) -> String {
        let word = |name: &str| match &self.environment[name] {
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        format!(
            "flag decisions in process: 1,000 flags, 256 subjects of 6 attributes; {} cores ({}), load {}, {} build\n\
             {}\n\
             medians of {} interleaved rounds of {} ms a cell; Pennon's answers come from its client and are FRESH\n",
            word("cores"),
            word("cpu"),
            word("load"),
            word("build"),
            word("releases"),
            self.effort.rounds,
            self.effort.turn.as_millis(),
        )
    }

    fn row(&self, title: &str, cells: impl Iterator<Item = String>) -> String {
        let cells: String = cells.map(|cell| format!(" {cell:>15}")).collect();
        format!("{title:<36}{cells}\n")
    }

    fn decisions(&self) -> String {
        let names = self.contestants.iter().map(|name| (*name).to_owned());
        let mut text = self.row("ns a decision", names);
        for workload in Workload::ALL {
            let cells = self
                .contestants
                .iter()
                .map(|name| shown(self.at(workload, name), 1));
            text += &self.row(&titled(workload), cells);
        }
        let contexts = self
            .contexts
            .iter()
            .map(|cell| shown(cell.as_ref().map(|rounds| median(rounds)), 1));
        text += &self.row("building a context", contexts);
        text
    }

    fn ratios(&self) -> String {
        let peers: Vec<&str> = self.peers().collect();
        let heads = ["best peer", "evaluate / best"]
            .map(str::to_owned)
            .into_iter();
        let heads = heads
            .chain(peers.iter().map(|peer| format!("/ {peer}")))
            .chain(["/ floor".to_owned()]);
        let mut text = self.row("pennon read / …", heads);
        for workload in Workload::ALL {
            let best = self.best_peer(workload).map_or("", |(peer, _)| peer);
            let ratio = self.ratio(workload, OURS, best);
            let first = [
                shown(ratio, 2),
                shown(self.ratio(workload, OURS_KEPT, best), 2),
            ]
            .into_iter();
            let others = peers.iter().copied().chain([FLOOR]);
            let others = others.map(|other| shown(self.ratio(workload, OURS, other), 2));
            text += &self.row(&titled(workload), first.chain(others));
        }
        let ratio = self.segment_ratio();
        text += &self.row(
            "W4 10,000 / 100 keys",
            std::iter::once(shown(Some(ratio), 2)),
        );
        text
    }

    fn allocation_table(&self) -> String {
        let names = self.contestants.iter().map(|name| (*name).to_owned());
        let mut text = self.row("allocations a decision", names);
        for workload in Workload::ALL {
            let cells = self
                .contestants
                .iter()
                .map(|name| shown(self.allocations(workload, name), 2));
            text += &self.row(&titled(workload), cells);
        }
        let contexts = self
            .contestants
            .iter()
            .map(|name| shown(self.counted["contexts"][name].as_f64(), 2));
        text += &self.row("building a context", contexts);
        text
    }

    fn loading_table(&self) -> String {
        let heads = ["frame KB", "load ms", "delta ms", "heap B/flag"];
        let mut text = self.row("loading, plain mix", heads.map(str::to_owned).into_iter());
        for one in &self.loaded {
            let cells = [
                (one.frame_len / 1_024).to_string(),
                shown(Some(one.load_ms), 2),
                shown(Some(one.delta_ms), 3),
                shown(self.heap_per_flag(one.flags), 0),
            ];
            text += &self.row(&format!("{} flags", one.flags), cells.into_iter());
        }
        text
    }

    fn threads_table(&self) -> String {
        let threads = &self.threads;
        let heads = ["ns on the wall", "ns on a core"].map(str::to_owned);
        let mut text = self.row("threads, mix, evaluate", heads.into_iter());
        let mut line = |title: &str, taken: Taken| {
            let cells = [shown(Some(taken.wall), 1), shown(Some(taken.core), 1)];
            text += &self.row(title, cells.into_iter());
        };
        line("1 thread", threads.one);
        line("2 threads, same client", threads.two);
        let swapping = format!("2 threads, {:.0} snapshots/s", threads.swaps_per_second);
        line(&swapping, threads.two_swapping);
        text
    }

    /// Makes the JSON object.
    pub fn json(&self) -> Value {
        let workloads: Vec<Value> = Workload::ALL
            .into_iter()
            .map(|workload| self.workload_json(workload))
            .collect();
        let contexts = self
            .contestants
            .iter()
            .zip(&self.contexts)
            .map(|(name, cell)| {
                let ns = cell.as_ref().map(|rounds| rounded(median(rounds)));
                (
                    (*name).to_owned(),
                    json!({"ns": ns, "allocations": self.counted["contexts"][name]}),
                )
            });
        let contexts: Map<String, Value> = contexts.collect();
        let loading = self.loaded.iter().map(|one| {
            json!({"flags": one.flags, "frame_len": one.frame_len,
                "load_ms": rounded(one.load_ms),
                "delta_ms": rounded(one.delta_ms),
                "heap_per_flag": self.heap_per_flag(one.flags)})
        });
        let loading: Vec<Value> = loading.collect();
        let taken =
            |taken: Taken| json!({"wall_ns": rounded(taken.wall), "core_ns": rounded(taken.core)});
        let threads = json!({"one": taken(self.threads.one), "two": taken(self.threads.two),
            "two_swapping": taken(self.threads.two_swapping),
            "swaps_per_second": rounded(self.threads.swaps_per_second)});
        json!({"bench": "evaluator", "environment": self.environment, "rounds": self.effort.rounds,
            "turn_ms": self.effort.turn.as_millis() as u64, "workloads": workloads, "contexts": contexts,
            "segment_10000_to_100": rounded(self.segment_ratio()),
            "loading": loading, "threads": threads})
    }

    fn workload_json(&self, workload: Workload) -> Value {
        let row = Workload::ALL
            .iter()
            .position(|one| *one == workload)
            .unwrap_or_default();
        let cells = self
            .contestants
            .iter()
            .zip(&self.cells[row])
            .map(|(name, cell)| {
                let shown = cell.as_ref().map(|rounds| {
                    let all: Vec<f64> = rounds.iter().map(|ns| rounded(*ns)).collect();
                    json!({"ns": rounded(median(rounds)), "rounds": all,
                    "allocations": self.allocations(workload, name)})
                });
                ((*name).to_owned(), json!(shown))
            });
        let cells: Map<String, Value> = cells.collect();
        let best = self.best_peer(workload).map_or("", |(peer, _)| peer);
        let to = |other| self.ratio(workload, OURS, other).map(rounded);
        let to_each: Map<String, Value> = self
            .peers()
            .chain([FLOOR])
            .map(|other| (other.to_owned(), json!(to(other))))
            .collect();
        json!({"workload": workload.name(), "title": workload.title(), "contestants": cells, "best_peer": best,
            "read_to_best": to(best), "evaluate_to_best": self.ratio(workload, OURS_KEPT, best).map(rounded),
            "read_to": to_each})
    }
}

fn titled(workload: Workload) -> String {
    format!("{:<7} {}", workload.name(), workload.title())
}

fn shown(value: Option<f64>, digits: usize) -> String {
    value.map_or("n/a".to_owned(), |value| format!("{value:.digits$}"))
}

fn rounded(value: f64) -> f64 {
    (value * 1_000.0).round() / 1_000.0
}
