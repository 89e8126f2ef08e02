//! Patterns of `matches` clauses: does a text hold a match of any of them?
//!
//! What must hold: a pattern is read as by the crate `regex`, and searched for, not matched as a
//! whole. Searching looks once at each character, whatever the pattern; it takes no memory and no
//! lock, and cannot fail. Building costs bounded time and memory, whatever the source; how much is
//! counted in steps and entries, never measured, so that every machine gives the same verdict.
//!
//! ```text
//! source ── regex-syntax ──► Hir ── nfa.rs ──► Nfa ── alphabet.rs, dfa.rs ──► Dfa: table[state][letter]
//! ```
//!
//! Why an automaton of our own, over the parser of `regex`: the dense one of `regex-automata` reads
//! bytes, so that Unicode classes make it large, and the time it takes has no bound of its own; with
//! assertions that hold inside a character, such as `(?-u:\B)`, its search is quadratic and misses
//! matches. Here there is no inside of a character.
//!
//! Left out: Unicode word boundaries (refused, with the ASCII form as a hint), and where the match
//! is.

mod alphabet;
mod dfa;
mod nfa;
mod source;

use regex_syntax::hir::Hir;

use dfa::Dfa;
use nfa::Nfa;

/// The longest source of a pattern, in bytes. Callers check it; what building may cost assumes it.
pub(crate) const PATTERN_LEN_MAX: usize = 4_096;

/// The most bytes of source that one automaton searches for together.
const TOGETHER_LEN_MAX: usize = 4 * PATTERN_LEN_MAX;

/// Why a pattern is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PatternFault {
    /// Not the syntax of the crate `regex`.
    #[error("invalid pattern at character {at}: {message}")]
    Syntax {
        /// What the parser says, one line.
        message: String,
        /// The character, counted from 1.
        at: usize,
    },
    /// `\b` and its like, for Unicode words.
    #[error(
        r"Unicode word boundaries are not supported; write `(?-u:\b)` for boundaries of ASCII words"
    )]
    WordBoundary,
    /// Building it would go beyond [`Bounds`].
    #[error(
        "the pattern is too complex; reduce repetition counts, use fewer alternatives, or begin \
         with `^`"
    )]
    TooLarge,
}

/// Building would go beyond [`Bounds`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct TooLarge;

impl From<TooLarge> for PatternFault {
    fn from(_: TooLarge) -> PatternFault {
        PatternFault::TooLarge
    }
}

/// How much building one automaton may cost.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    /// Nodes of the nondeterministic automaton.
    nodes: usize,
    /// Entries of the table, two bytes each.
    table: usize,
    /// Elementary steps.
    steps: usize,
    /// Classes that Unicode defines; each is read into some kilobytes.
    classes: usize,
    /// Characters of classes to find the other cases of.
    folds: usize,
}

impl Bounds {
    const WRITTEN: Bounds = Bounds::new(1);
    const STORED: Bounds = Bounds::new(2);

    /// The bounds times a factor: 1 for what people write. What is stored was within them when it
    /// was written, by a release whose Unicode tables were perhaps smaller, so it is given twice.
    const fn new(factor: usize) -> Bounds {
        Bounds {
            nodes: factor * 10_000,
            table: factor * (256 << 10),
            steps: factor * 2_000_000,
            classes: factor * 500,
            folds: factor * 5_000_000,
        }
    }
}

/// Counts elementary steps of building.
#[derive(Debug)]
struct Steps(usize);

impl Steps {
    fn new(max: usize) -> Steps {
        Steps(max)
    }

    fn left(&self) -> usize {
        self.0
    }

    fn spend(&mut self, count: usize) -> Result<(), TooLarge> {
        self.0 = self.0.checked_sub(count).ok_or(TooLarge)?;
        Ok(())
    }
}

/// Some patterns, compiled: a text is searched for all of them.
#[derive(Debug)]
pub(crate) struct Pattern {
    automata: Box<[Dfa]>,
}

impl Pattern {
    /// Compiles patterns of which any may match; of none, nothing does.
    ///
    /// They are searched for together as long as that is not much larger than one by one.
    ///
    /// # Errors
    /// With the first fault; never, when each of them passed [`Pattern::check`] by this release.
    pub(crate) fn new(sources: &[impl AsRef<str>]) -> Result<Pattern, PatternFault> {
        let mut automata = Vec::new();
        let mut rest = sources;
        while !rest.is_empty() {
            let mut len = 0;
            let fits = |source: &&str| {
                len += source.len();
                len <= TOGETHER_LEN_MAX
            };
            let texts = rest.iter().map(AsRef::as_ref);
            let count = texts.take_while(fits).count().max(1);
            let (now, later) = rest.split_at(count);
            let parts = now
                .iter()
                .map(|source| Part::new(source.as_ref(), &Bounds::STORED));
            let parts: Vec<Part> = parts.collect::<Result<_, _>>()?;
            combine(&parts, &mut automata)?;
            rest = later;
        }
        Ok(Pattern {
            automata: automata.into(),
        })
    }

    /// Checks one pattern, as it is written; returns the steps that building it takes. A step takes
    /// about 10 ns, and leads to at most 16 bytes of what is built.
    ///
    /// # Errors
    /// With what is wrong, as a sentence.
    pub(crate) fn check(source: &str) -> Result<usize, PatternFault> {
        Part::new(source, &Bounds::WRITTEN).map(|part| part.steps)
    }

    /// The most steps that building one stored pattern takes, or giving it up.
    pub(crate) const STEPS_MAX: usize = source::steps_max(&Bounds::STORED) + Bounds::STORED.steps;

    /// Returns the steps that building one stored pattern takes: the most, if it cannot be built.
    pub(crate) fn steps(source: &str) -> usize {
        let part = Part::new(source, &Bounds::STORED);
        part.map_or(Pattern::STEPS_MAX, |part| part.steps)
    }

    /// Says whether the text holds a match of any of the patterns.
    pub(crate) fn is_match(&self, text: &str) -> bool {
        self.automata.iter().any(|one| one.is_match(text))
    }

    /// The field `automata` of a JSON state.
    pub(crate) fn to_json(&self) -> serde_json::Value {
        self.automata.iter().map(Dfa::to_json).collect()
    }

    /// Returns the bytes that it holds.
    pub(crate) fn memory(&self) -> usize {
        self.automata.iter().map(Dfa::memory).sum()
    }
}

/// One pattern that can be built, and what it costs alone.
struct Part {
    hir: Hir,
    table: usize,
    steps: usize,
}

impl Part {
    fn new(source: &str, bounds: &Bounds) -> Result<Part, PatternFault> {
        let (hir, reading) = source::read(source, bounds)?;
        let (automaton, building) = build(&[&hir], bounds)?;
        Ok(Part {
            hir,
            table: automaton.table_len(),
            steps: reading + building,
        })
    }
}

fn build(hirs: &[&Hir], bounds: &Bounds) -> Result<(Dfa, usize), TooLarge> {
    Dfa::new(&Nfa::new(hirs, bounds.nodes)?, bounds)
}

/// Builds automata for all parts: for as many together as is not much more than for each alone.
/// Patterns that are small alone can be huge together, such as `a.*b` and `c.*d` and so on.
fn combine(parts: &[Part], automata: &mut Vec<Dfa>) -> Result<(), TooLarge> {
    let mut rest = parts;
    let mut count = parts.len();
    while !rest.is_empty() {
        count = count.clamp(1, rest.len());
        let (now, later) = rest.split_at(count);
        let mut bounds = Bounds::new(if count == 1 { 2 } else { 1 });
        if count > 1 {
            let table: usize = now.iter().map(|part| part.table).sum();
            let steps: usize = now.iter().map(|part| part.steps).sum();
            bounds.table = bounds.table.min(4 * table);
            bounds.steps = bounds.steps.min(16 * steps);
        }
        let hirs: Vec<&Hir> = now.iter().map(|part| &part.hir).collect();
        match build(&hirs, &bounds) {
            Ok((automaton, _)) => {
                automata.push(automaton);
                rest = later;
                count *= 2;
            }
            Err(TooLarge) if count > 1 => count /= 2,
            Err(TooLarge) => return Err(TooLarge),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn pattern(sources: &[&str]) -> Pattern {
        let sources: Vec<String> = sources.iter().map(|s| (*s).to_owned()).collect();
        Pattern::new(&sources).unwrap()
    }

    #[test]
    fn a_pattern_is_searched_for_unless_it_has_anchors() {
        let cases = [
            (
                r"@example\.(com|org)$",
                "alice@example.org",
                "alice@example.org.uk",
            ),
            (r"^user-\d+$", "user-42", "user-42x"),
            (r"^user-\d+$", "user-٤٢", "a user-42"),
            (r"(?i)chrome/\d+", "Mozilla/5.0 CHROME/120", "chrome/x"),
            (r"\w+@\w+\.com$", "öre@bücher.com", "@bücher.com"),
            (r"^$", "", "\n"),
            (r"(?m)^b$", "a\nb\nc", "a\nab\n"),
            (r"(?Rm)^b$", "a\r\nb\r\n", "a\r\nab\r\n"),
            (r"(?-u:\b)pro(?-u:\b)", "a pro user", "a prospect"),
            (r"(?s)a.b", "a\nb", "ab"),
            (r"a.b", "a b", "a\nb"),
            (r"^\p{Greek}+$", "αβγ", "αβγd"),
            (r"[^\x00-\x7F]", "naïve", "naive"),
            (r"(?x) a b # comment", "ab", "a b"),
            (r"^(?:a{3}){2,3}$", "aaaaaaaaa", "aaaaaaaa"),
        ];
        for (source, yes, no) in cases {
            assert!(pattern(&[source]).is_match(yes), "{source} {yes}");
            assert!(!pattern(&[source]).is_match(no), "{source} {no}");
        }
    }

    #[test]
    fn any_of_several_matches_and_none_of_none() {
        let several = pattern(&["^a", "b$", "(?i)c"]);
        for (text, found) in [("ax", true), ("xb", true), ("xCx", true), ("xabx", false)] {
            assert_eq!(several.is_match(text), found, "{text}");
        }
        assert!(!pattern(&[]).is_match(""));
        assert!(pattern(&["x", ""]).is_match("y"));
    }

    #[test]
    fn faults_say_what_is_wrong_and_where() {
        let cases = [
            ("a(b", "invalid pattern at character 2: unclosed group"),
            (
                "ü[z-a]",
                "invalid pattern at character 3: invalid character class range, \
                 the start must be <= the end",
            ),
            (
                "a\n*b\n(?=c)",
                "invalid pattern at character 6: \
                 look-around, including look-ahead and look-behind, is not supported",
            ),
            (
                r"(a)\1",
                "invalid pattern at character 4: backreferences are not supported",
            ),
            (
                r"\p{Klingon}",
                "invalid pattern at character 1: Unicode property not found",
            ),
            (
                r"a(?-u:\xFF)",
                "invalid pattern at character 7: pattern can match invalid UTF-8",
            ),
            (
                r"\bfoo\b",
                r"Unicode word boundaries are not supported; write `(?-u:\b)` for boundaries of ASCII words",
            ),
            (
                r"[01]*1[01]{20}",
                "the pattern is too complex; reduce repetition counts, use fewer alternatives, or \
                 begin with `^`",
            ),
        ];
        for (source, message) in cases {
            let fault = Pattern::check(source).unwrap_err();
            assert_eq!(fault.to_string(), message, "{source}");
        }
        for boundary in [r"\B", r"\b{start}", r"\<", r"\b{end-half}"] {
            assert_eq!(Pattern::check(boundary), Err(PatternFault::WordBoundary));
        }
    }

    /// Words of which few share anything.
    fn words(count: usize) -> Vec<String> {
        let mut seed = 1_u64;
        let mut letter = || {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            char::from(b'a' + ((seed >> 33) % 26) as u8)
        };
        (0..count)
            .map(|_| (0..9).map(|_| letter()).collect())
            .collect()
    }

    #[test]
    fn ordinary_patterns_are_small() {
        // The source and how many KiB it may hold.
        let cases = [
            (r"@example\.(com|org)$".to_owned(), 2),
            (r"^user-\d+$".to_owned(), 2),
            (r"(?i)chrome/\d+".to_owned(), 2),
            (r"\w+@\w+\.com$".to_owned(), 10),
            (r"^\w{10}$".to_owned(), 10),
            (
                r"^[\w.+-]{1,64}@(?:[a-z0-9-]{1,63}\.)+[a-z]{2,24}$".to_owned(),
                32,
            ),
            (r"^.*android.*mobile.*safari.*$".to_owned(), 4),
            (words(400).join("|"), 160),
            (format!("(?i)^(?:{})$", words(400).join("|")), 160),
        ];
        for (source, kib) in cases {
            Pattern::check(&source).unwrap();
            let memory = pattern(&[&source]).memory();
            assert!(memory <= kib << 10, "{source}: {memory}");
        }
    }

    /// Each would cost seconds or gigabytes without a bound: counted repetitions, classes whose
    /// cases are looked up, nesting, subsets that multiply.
    fn explosions() -> Vec<String> {
        let mut all: Vec<String> = [
            r"[01]*1[01]{20}",
            r"(?s)a.{2000}",
            r"(((x{50}){50}){50})",
            r"(?:\w{1,100}){1,100}",
            r"(?:\pL\pN|\w-|[^a-z].){1,300}$",
            r"x{4294967295}",
            r"(?:a|){4294967295}",
            r"(?:[ab]?[bc]?[ac]?){2000}x",
            r"(?:[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?\.)+[a-z]{2,63}",
        ]
        .map(str::to_owned)
        .into();
        let han = |i: u32| char::from_u32(0x4E00 + i).unwrap();
        all.extend([
            r"\w".repeat(2_000),
            r"\pL".repeat(1_300),
            r"[\w--\d]".repeat(500),
            format!("(?i){}", "[\0-\u{10FFFF}]".repeat(500)),
            format!("(?i){}", r"\pL".repeat(1_300)),
            format!("(?i){}", r"\P{any}".repeat(500)),
            format!("(?i){}", r"[\W]".repeat(450)),
            format!("(?i){}", "[[^a]b]".repeat(550)),
            format!("(?i){}", "[[:^alpha:]b]".repeat(300)),
            format!("(?i){}\0-\u{10FFFF}{}", "[a".repeat(100), "]".repeat(100)),
            format!("(?i)[{}]", r"\w~~\pL~~".repeat(30) + "a"),
            (0..450).map(|i| format!("{}.*", han(i))).collect(),
            (0..350)
                .map(|i| format!("{}.+{}|", han(i), han(1_000 + i)))
                .collect::<String>()
                + "!",
            (0..450).map(|i| format!("[^{}]", han(i))).collect(),
        ]);
        all
    }

    #[test]
    fn explosions_are_refused_before_they_cost_much() {
        for source in explosions() {
            assert!(source.len() <= PATTERN_LEN_MAX, "{source}");
            let mut verdict = Ok(0);
            let used = allocation_counter::measure(|| verdict = Pattern::check(&source));
            assert_eq!(verdict, Err(PatternFault::TooLarge), "{source}");
            assert!(used.bytes_max < 24 << 20, "{source}: {}", used.bytes_max);
        }
    }

    /// Building these is nothing; reading them takes milliseconds.
    #[test]
    fn steps_are_also_those_of_reading() {
        let nested = format!("(?i){}[^b]{}", "[a".repeat(4), "]".repeat(4));
        assert!(Pattern::check(&nested).unwrap() > 500_000, "{nested}");
        let differences = r"[\w~~\pL]".repeat(240);
        assert!(Pattern::check(&differences).unwrap() > 500_000);
        for ordinary in [r"(?i)\pL", r"(?i)[a-z]+@\w+"] {
            let steps = Pattern::check(ordinary).unwrap();
            assert!(steps < 40_000, "{ordinary}: {steps}");
        }
    }

    #[test]
    fn what_only_looks_explosive_is_accepted() {
        let all = [
            r"(a|b|ab)*bc{1000}".to_owned(),
            r"\pL{100}".to_owned(),
            r"(?:){4294967295}".to_owned(),
            r"(?:(?-u:\b)|){4294967295}".to_owned(),
            "a?".repeat(2_000),
            "[^a]".repeat(900),
            format!("{}a{}", "(".repeat(250), ")".repeat(250)),
            format!("{}a{}", "(?:b|".repeat(80), ")*".repeat(80)),
        ];
        // Half the stack that threads usually have: nesting is bounded by the parser.
        let small = std::thread::Builder::new().stack_size(1 << 20);
        let checked = small.spawn(move || {
            for source in all {
                Pattern::check(&source).expect(&source);
            }
        });
        checked.unwrap().join().unwrap();
    }

    #[test]
    fn what_passed_the_check_can_be_compiled_with_a_margin() {
        // Refused when written, but not so far beyond that an older release could not have let it pass.
        let source = "(?:a|b|c|d){1200}".to_owned();
        assert_eq!(Pattern::check(&source), Err(PatternFault::TooLarge));
        assert!(
            Pattern::new(&[source])
                .unwrap()
                .is_match(&"abcd".repeat(300))
        );
        assert!(Pattern::new(&["[01]*1[01]{20}".to_owned()]).is_err());
    }

    #[test]
    fn many_patterns_share_automata_unless_that_would_explode() {
        let words = words(200);
        let each = |to: &dyn Fn(&str) -> String| -> Vec<String> {
            words.iter().map(|word| to(word)).collect()
        };
        // Sources, and how many automata they may take.
        let cases = [
            (each(&|word| word.to_owned()), 1),
            (each(&|word| format!(r"@{word}\.com$")), 1),
            (each(&|word| format!(r"^{word}-\d+$")), 1),
            (each(&|word| format!(r"{word}@\w+\.com$")), 2),
            (
                each(&|word| format!("{}.*{}", &word[..4], &word[4..8])),
                150,
            ),
        ];
        for (sources, automata) in cases {
            let first = &sources[0];
            let all = Pattern::new(&sources).unwrap();
            let len = all.automata.len();
            assert!(len <= automata, "{first}: {len}");
            let alone: Vec<Pattern> = sources.iter().map(|one| pattern(&[one])).collect();
            let memory: usize = alone.iter().map(Pattern::memory).sum();
            assert!(
                all.memory() <= 2 * memory,
                "{first}: {} {memory}",
                all.memory()
            );
            for word in &words {
                let text = format!("@{word}.com");
                let found = alone.iter().any(|one| one.is_match(&text));
                assert_eq!(all.is_match(&text), found, "{first} {text}");
            }
        }
    }

    #[test]
    fn searching_takes_no_memory_and_linear_time() {
        let patterns = [
            pattern(&[r"^\w+@\w+\.com$", r"(?-u:\B)x|(?m)^é$", "(?i)k"]),
            pattern(&[r"(?-u:\B)"]),
        ];
        // With a search that begins anew at each character it would take minutes.
        let text = "a-".repeat(1 << 19) + "aéa";
        for pattern in patterns {
            let mut found = true;
            let used = allocation_counter::measure(|| found = pattern.is_match(&text));
            assert_eq!(used.count_total, 0);
            assert!(!found);
        }
    }

    const ASSERTIONS: [&str; 12] = [
        "^",
        "$",
        "(?m:^)",
        "(?m:$)",
        "(?Rm:^)",
        "(?Rm:$)",
        r"(?-u:\b)",
        r"(?-u:\B)",
        r"(?-u:\b{start})",
        r"(?-u:\b{end})",
        r"(?-u:\b{start-half})",
        r"(?-u:\b{end-half})",
    ];

    #[test]
    fn assertions_hold_between_the_same_neighbours_as_in_the_crate_regex() {
        let mut texts = vec![String::new()];
        for at in 0.. {
            let Some(text) = texts
                .get(at)
                .filter(|text| text.chars().count() < 3)
                .cloned()
            else {
                break;
            };
            texts.extend(["a", "_", "-", "é", "\n", "\r"].map(|next| format!("{text}{next}")));
        }
        for assertion in ASSERTIONS {
            for at in 0..=3 {
                let source = format!(r"\A(?s:.{{{at}}}){assertion}");
                let (ours, theirs) = (pattern(&[&source]), regex::Regex::new(&source).unwrap());
                for text in &texts {
                    let found = theirs.find(text).is_some();
                    assert_eq!(ours.is_match(text), found, "{source} {text:?}");
                }
            }
        }
    }

    /// Patterns over few characters, with all that the syntax has.
    fn sources() -> impl Strategy<Value = String> {
        let atoms = concat!(
            r"a b é k _ - 1 \n \r ab aé ☃ . \w \d \s \W [ab] [^a] [a-k] \pL \PL [\w--a] [é-☃] ",
            r"(?s:.) (?-u:\w) (?i:k) (?i:aé) (?i:[^k]) (?R:.) (?i)s",
        );
        let atoms: Vec<&str> = atoms.split(' ').collect();
        let times: Vec<&str> = "* + ? {2} {1,3} {0,2} {2,} *? {0}".split(' ').collect();
        let leaf = prop_oneof![
            4 => proptest::sample::select(atoms),
            1 => proptest::sample::select(ASSERTIONS.to_vec()),
        ];
        let tree = leaf
            .prop_map(str::to_owned)
            .prop_recursive(4, 24, 4, move |inner| {
                let some = proptest::collection::vec(inner.clone(), 2..4);
                let times = proptest::sample::select(times.clone());
                prop_oneof![
                    some.clone().prop_map(|parts| parts.concat()),
                    some.prop_map(|parts| format!("(?:{})", parts.join("|"))),
                    (inner, times).prop_map(|(part, times)| format!("(?:{part}){times}")),
                ]
            });
        // Half of them as a whole: few texts hold no match of a part.
        (tree, any::<bool>()).prop_map(|(source, whole)| match whole {
            true => format!("^(?:{source})$"),
            false => source,
        })
    }

    fn texts() -> impl Strategy<Value = String> {
        let part = proptest::sample::select(vec![
            "a", "b", "é", "k", "_", "-", "1", "\n", "\r", "\r\n", "☃", "K", "\u{212A}", "ſ", "É",
            "😀", " ",
        ]);
        proptest::collection::vec(part, 0..10).prop_map(|parts| parts.concat())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(1_024))]

        #[test]
        fn matches_are_those_of_the_crate_regex(
            sources in proptest::collection::vec(sources(), 1..4),
            texts in proptest::collection::vec(texts(), 8),
        ) {
            let ours = Pattern::new(&sources).unwrap();
            let theirs: Vec<_> = sources.iter().map(|s| regex::Regex::new(s).unwrap()).collect();
            for text in texts {
                // Not their `is_match`: it misses matches when an assertion holds inside a character.
                let found = theirs.iter().any(|one| one.find(&text).is_some());
                prop_assert_eq!(ours.is_match(&text), found, "{:?} {:?}", sources, text);
            }
        }

        #[test]
        fn any_source_is_compiled_or_refused(source in "[a-c(){}|*+?\\[\\]^$\\\\.0-9,:&~-]{0,24}|\\PC{0,24}") {
            let checked = Pattern::check(&source);
            let theirs = regex::Regex::new(&source);
            if checked.is_ok() {
                prop_assert!(theirs.is_ok(), "{}", source);
                prop_assert!(Pattern::new(&[source]).is_ok());
            } else if !matches!(checked, Err(PatternFault::WordBoundary | PatternFault::TooLarge)) {
                prop_assert!(theirs.is_err(), "{}", source);
            }
        }
    }
}
