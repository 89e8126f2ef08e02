//! What the users asked for, as the manual defines their commands. It never reads a policy.

use xxhash_rust::xxh3::xxh3_64;

use super::{Audience, Command, Delay, Plan, Stop, Variant, Wish};

/// The percentage of each [`Variant`].
pub(super) type Shares = [f64; 3];

pub(super) fn only(variant: Variant) -> Shares {
    let mut shares = [0.0; 3];
    shares[variant as usize] = 100.0;
    shares
}

/// The off variant takes the difference if it has enough of a share, or if nothing else is left. Otherwise the other
/// variants do, in proportion.
fn with_share(old: Shares, variant: Variant, percent: u8) -> Shares {
    let own = old[variant as usize];
    let off = old[Variant::Off as usize];
    let growth = f64::from(percent) - own;
    let mut new = old;
    if own == 100.0 || off > 0.0 && off >= growth {
        new[Variant::Off as usize] -= growth;
    } else {
        new = old.map(|share| share * f64::from(100 - percent) / (100.0 - own));
    }
    new[variant as usize] = percent.into();
    new
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct AskedRule {
    pub(super) audience: Audience,
    pub(super) is_wide: bool,
    pub(super) shares: Shares,
}

/// The standing requests in one environment, apart from a rollout.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Asked {
    pub(super) is_on: bool,
    pub(super) has_prerequisite: bool,
    pub(super) targets: [Option<Variant>; 2],
    pub(super) rules: Vec<AskedRule>,
    /// Its percentage of the traffic.
    pub(super) experiment: Option<u8>,
    pub(super) default: Shares,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Stage {
    Missing,
    MerelyDisabled,
    Configured,
}

#[derive(Clone, Debug)]
struct AskedRollout {
    /// Its index in [`Record::rollouts`].
    number: usize,
    plan: Plan,
    control: Variant,
    step: usize,
    start: Asked,
}

#[derive(Clone, Copy, Debug, Default)]
struct RolloutFate {
    /// It finished, or was kept.
    stands: bool,
    was_disabled: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Situation {
    pub(super) stage: Stage,
    asked: Asked,
    rollout: Option<AskedRollout>,
}

/// A command that wrote the policy, or will.
#[derive(Clone, Debug)]
struct Entry {
    command: Command,
    before: Situation,
    after: Situation,
    /// The commands that came after it.
    since: Vec<Command>,
}

#[derive(Clone, Debug)]
struct EnvironmentRecord {
    now: Situation,
    history: Vec<Entry>,
    waiting: Option<Entry>,
    is_killed: bool,
    /// Whether splits may have different buckets: they came from another time or environment, or a guard chose new ones.
    has_several_salts: bool,
}

/// What a user learns from the node without looking at the policy.
#[derive(Clone, Copy)]
pub(super) struct Response {
    pub(super) has_new_version: bool,
    pub(super) has_policy: bool,
    pub(super) has_rollout: bool,
    pub(super) has_kill_switch: bool,
    /// The same, also if the policy is deleted.
    pub(super) has_lasting_kill_switch: bool,
}

#[derive(Clone)]
pub(super) struct Record {
    pub(super) variants: usize,
    /// The attribute that every split is asked to hash.
    pub(super) bucket_by: Option<&'static str>,
    /// The index of the current environment.
    pub(super) here: usize,
    environments: [EnvironmentRecord; 2],
    rollouts: Vec<RolloutFate>,
}

impl Asked {
    pub(super) fn position(&self, audience: Audience) -> Option<usize> {
        self.rules.iter().position(|rule| rule.audience == audience)
    }

    fn rule(&self, audience: Audience) -> Option<AskedRule> {
        Some(self.rules[self.position(audience)?])
    }

    fn shares(&mut self, rule: Option<Audience>) -> &mut Shares {
        match rule.map(|audience| self.position(audience).unwrap()) {
            Some(at) => &mut self.rules[at].shares,
            None => &mut self.default,
        }
    }

    /// Makes the change from `old` to `new`. A rule that it adds goes to `place`, unless `new` has both rules.
    fn merge(&mut self, old: &Self, new: &Self, place: usize) -> Result<(), Stop> {
        merge(&mut self.is_on, old.is_on, new.is_on)?;
        merge(
            &mut self.has_prerequisite,
            old.has_prerequisite,
            new.has_prerequisite,
        )?;
        merge(&mut self.default, old.default, new.default)?;
        for at in 0..2 {
            merge(&mut self.targets[at], old.targets[at], new.targets[at])?;
        }
        // The record has room for one experiment, and for one rule per audience.
        if old.experiment != new.experiment {
            if self.experiment != old.experiment {
                return Err(Stop::Skipped);
            }
            self.experiment = new.experiment;
        }
        for audience in [Audience::Germany, Audience::Pro] {
            match (
                old.rule(audience),
                new.rule(audience),
                self.position(audience),
            ) {
                (None, Some(_), Some(_)) => return Err(Stop::Skipped),
                (None, Some(rule), None) => self.rules.insert(place.min(self.rules.len()), rule),
                (Some(old), Some(new), Some(at)) => {
                    merge(&mut self.rules[at].is_wide, old.is_wide, new.is_wide)?;
                    merge(&mut self.rules[at].shares, old.shares, new.shares)?;
                }
                (old, new, _) => {
                    let mut rule = self.rule(audience);
                    merge(&mut rule, old, new)?;
                    self.rules
                        .retain(|one| one.audience != audience || rule.is_some());
                }
            }
        }
        let order = |asked: &Self| Vec::from_iter(asked.rules.iter().map(|rule| rule.audience));
        if new.rules.len() == 2 && order(old) != order(new) {
            self.rules.sort_by_key(|rule| new.position(rule.audience));
        }
        Ok(())
    }
}

fn merge<T: PartialEq>(now: &mut T, old: T, new: T) -> Result<(), Stop> {
    if old == new || *now == new {
        return Ok(());
    }
    if *now != old {
        return Err(Stop::Violation("E3: it overwrote a later edit".into()));
    }
    *now = new;
    Ok(())
}

impl Situation {
    fn missing() -> Self {
        let asked = Asked {
            is_on: false,
            has_prerequisite: false,
            targets: [None; 2],
            rules: Vec::new(),
            experiment: None,
            default: only(Variant::Off),
        };
        Self {
            stage: Stage::Missing,
            asked,
            rollout: None,
        }
    }

    /// With the current step of the rollout.
    pub(super) fn served(&self) -> Asked {
        let mut served = self.asked.clone();
        if let Some(AskedRollout {
            plan,
            control,
            step,
            ..
        }) = self.rollout
        {
            let shares = served.shares(plan.rule);
            *shares = [0.0; 3];
            shares[plan.variant as usize] = plan.steps[step].into();
            shares[control as usize] = (100 - plan.steps[step]).into();
        }
        served
    }

    /// A flag that the rollout turned on stays on only if somebody relies on that.
    fn without_rollout(&self, is_wanted_on: bool) -> Asked {
        let mut asked = self.asked.clone();
        if let Some(AskedRollout { start, .. }) = &self.rollout
            && !start.is_on
        {
            let mut rules = asked
                .rules
                .iter()
                .filter(|rule| !start.rules.contains(rule));
            let mut targets = asked.targets.iter().zip(start.targets);
            let is_targeted = asked.experiment.is_some() && start.experiment.is_none()
                || rules.any(|rule| rule.shares != only(Variant::Off))
                || targets
                    .any(|(now, then)| *now != then && now.is_some_and(|one| one != Variant::Off));
            asked.is_on &= is_wanted_on || is_targeted;
        }
        asked
    }

    /// What a promotion or a duplicate gets.
    pub(super) fn copied(&self) -> Asked {
        let mut copy = self.asked.clone();
        copy.experiment = None;
        copy
    }

    /// What a rollback would serve in the part that its rollout decides.
    fn below_rollout(&self) -> Option<Shares> {
        match self.rollout.as_ref()?.plan.rule {
            Some(audience) => Some(self.asked.rule(audience)?.shares),
            None => Some(self.asked.default),
        }
    }

    /// A block comes first. Beside another block, its place makes no difference yet, but the other stays ahead.
    fn block_position(&self) -> usize {
        let served = self.served();
        let first = served.rules.first();
        usize::from(first.is_some_and(|rule| rule.shares == only(Variant::Off)))
    }

    fn grant(&mut self, wish: Wish) {
        let place = self.asked.rules.len();
        let block_place = self.block_position();
        let general = self.asked.default;
        let asked = &mut self.asked;
        match wish {
            Wish::Percent(rule, variant, percent) => {
                *asked.shares(rule) = with_share(*asked.shares(rule), variant, percent);
            }
            Wish::AddRule(audience, variant, percent) => {
                let rule = AskedRule {
                    audience,
                    is_wide: false,
                    shares: with_share(general, variant, percent),
                };
                asked.rules.insert(place, rule);
            }
            Wish::Block(audience) => {
                let rule = AskedRule {
                    audience,
                    is_wide: false,
                    shares: only(Variant::Off),
                };
                asked.rules.insert(block_place, rule);
            }
            Wish::Widen(audience) => {
                let at = asked.position(audience).unwrap();
                asked.rules[at].is_wide = true;
            }
            Wish::MoveFirst(audience) => asked.rules.sort_by_key(|rule| rule.audience != audience),
            Wish::RemoveRule(audience) => asked.rules.retain(|rule| rule.audience != audience),
            Wish::Target(customer, variant) => asked.targets[customer] = variant,
            Wish::Require(is_required) => asked.has_prerequisite = is_required,
        }
    }

    /// Whether the wish names a rule that exists, or adds one that does not, and changes something.
    fn can_grant(&self, wish: Wish) -> bool {
        let is_missing = |audience| self.asked.position(audience).is_none();
        if wish.rule().is_some_and(is_missing) != matches!(wish, Wish::AddRule(..) | Wish::Block(_))
        {
            return false;
        }
        let mut after = self.clone();
        after.grant(wish);
        after.asked != self.asked
    }
}

impl Wish {
    pub(super) fn rule(self) -> Option<Audience> {
        match self {
            Self::Percent(rule, ..) => rule,
            Self::AddRule(rule, ..)
            | Self::Block(rule)
            | Self::Widen(rule)
            | Self::MoveFirst(rule)
            | Self::RemoveRule(rule) => Some(rule),
            Self::Target(..) | Self::Require(_) => None,
        }
    }

    fn is_independent_of(self, other: Self) -> bool {
        match (self, other) {
            (Self::Target(one, _), Self::Target(other, _)) => one != other,
            (Self::Percent(one, ..), Self::Percent(other, ..)) => one != other,
            (Self::Percent(..), Self::Widen(_)) | (Self::Widen(_), Self::Percent(..)) => true,
            (Self::Require(_), Self::Require(_)) | (Self::MoveFirst(_), Self::MoveFirst(_)) => {
                false
            }
            _ => self.rule().is_none() || self.rule() != other.rule(),
        }
    }
}

impl Entry {
    /// Whether it is an edit, and only edits of other parts followed it.
    fn is_undisturbed(&self) -> bool {
        let (Command::Edit(wish) | Command::Later(_, wish)) = self.command else {
            return false;
        };
        self.since.iter().all(|later| match later {
            Command::Edit(other) => wish.is_independent_of(*other),
            _ => false,
        })
    }
}

impl Record {
    pub(super) fn new(variants: usize) -> Self {
        let environment = EnvironmentRecord {
            now: Situation::missing(),
            history: Vec::new(),
            waiting: None,
            is_killed: false,
            has_several_salts: false,
        };
        Self {
            variants,
            bucket_by: None,
            here: 0,
            environments: [environment.clone(), environment],
            rollouts: Vec::new(),
        }
    }

    fn environment(&self) -> &EnvironmentRecord {
        &self.environments[self.here]
    }

    pub(super) fn now(&self) -> &Situation {
        &self.environment().now
    }

    pub(super) fn other(&self) -> &Situation {
        &self.environments[1 - self.here].now
    }

    pub(super) fn has_several_salts(&self) -> bool {
        self.environment().has_several_salts
    }

    fn entry(&self, back: usize) -> &Entry {
        self.environment()
            .history
            .iter()
            .nth_back(back - 1)
            .unwrap()
    }

    /// Of all that a core command can depend on.
    pub(super) fn digest(&self) -> u64 {
        let EnvironmentRecord {
            now,
            history,
            waiting,
            has_several_salts,
            ..
        } = self.environment();
        let entries = history.iter().rev().take(2).chain(waiting);
        let entries = Vec::from_iter(
            entries.map(|one| (one.command, &one.before, &one.after, one.is_undisturbed())),
        );
        xxh3_64(
            format!(
                "{now:?} {entries:?} {has_several_salts} {:?}",
                self.rollouts
            )
            .as_bytes(),
        )
    }

    pub(super) fn makes_sense(&self, command: Command) -> bool {
        let EnvironmentRecord {
            now,
            history,
            waiting,
            ..
        } = self.environment();
        match command {
            Command::Edit(wish) => now.can_grant(wish),
            Command::Later(_, wish) => waiting.is_none() && now.can_grant(wish),
            Command::Land => waiting.is_some(),
            Command::CopyRule(audience) => {
                self.other().asked.rule(audience).is_some_and(|copied| {
                    // The rule without an id is known by its conditions, and the record has room for only one.
                    let is_known = |own: AskedRule| {
                        audience == Audience::Germany || own.is_wide == copied.is_wide
                    };
                    now.rollout.is_none()
                        && self.other().rollout.is_none()
                        && now.asked.rule(audience).is_none_or(is_known)
                })
            }
            Command::StartRollout(plan) => {
                plan.rule.is_none_or(|one| now.asked.rule(one).is_some())
            }
            Command::Advance | Command::Cancel | Command::RollBack | Command::Keep => {
                now.rollout.is_some()
            }
            Command::StartExperiment(_) => now.asked.experiment.is_none(),
            Command::StopExperiment | Command::Ship => now.asked.experiment.is_some(),
            Command::Undo(back) | Command::UndoSince(back) | Command::UndoTo(back) => {
                back <= history.len()
            }
            _ => true,
        }
    }

    pub(super) fn must_apply(&self, command: Command) -> bool {
        let environment = self.environment();
        match command {
            Command::Enable | Command::Disable | Command::Duplicate => true,
            Command::CopyRule(_) => true,
            Command::Cancel | Command::RollBack | Command::Keep | Command::StopExperiment => true,
            Command::Edit(_) | Command::Later(..) => environment.now.rollout.is_none(),
            Command::Land => environment.waiting.as_ref().unwrap().is_undisturbed(),
            Command::Undo(back) => self.entry(back).is_undisturbed(),
            _ => false,
        }
    }

    /// Notes a command that the node accepted.
    pub(super) fn note(&mut self, command: Command, response: Response) -> Result<(), Stop> {
        let before = self.now().clone();
        let mut entry = Entry {
            command,
            after: before.clone(),
            before,
            since: Vec::new(),
        };
        match command {
            Command::SwitchEnvironment => self.here = 1 - self.here,
            Command::Duplicate => {}
            Command::Later(_, wish) => {
                entry.after.grant(wish);
                self.environments[self.here].waiting = Some(entry);
            }
            _ => {
                if response.has_new_version {
                    entry.after.stage = Stage::Configured;
                }
                self.change(&mut entry.after, command, response)?;
                self.environments[self.here].add(entry, response)?;
            }
        }
        Ok(())
    }

    fn change(
        &mut self,
        now: &mut Situation,
        command: Command,
        response: Response,
    ) -> Result<(), Stop> {
        let stage = self.now().stage;
        match command {
            Command::Edit(wish) => now.grant(wish),
            Command::Land => {
                let Entry { before, after, .. } = self.environment().waiting.as_ref().unwrap();
                let place = now.asked.rules.len();
                now.asked.merge(&before.asked, &after.asked, place)?;
            }
            Command::Enable => {
                if stage != Stage::Configured && self.variants == 2 {
                    now.asked.default = only(Variant::On);
                    // A percentage that waits follows the launch.
                    if let Some(Entry {
                        command, before, ..
                    }) = &mut self.environments[self.here].waiting
                        && matches!(
                            command,
                            Command::Later(
                                Delay::Schedule | Delay::Approval,
                                Wish::Percent(None, _, ..100)
                            )
                        )
                    {
                        before.asked.default = now.asked.default;
                    }
                }
                now.asked.is_on = true;
            }
            Command::Disable => {
                if stage == Stage::Missing {
                    now.stage = Stage::MerelyDisabled;
                }
                now.asked.is_on = false;
            }
            Command::Delete => *now = Situation::missing(),
            Command::Put(variant) => {
                now.asked = Situation::missing().asked;
                now.asked.is_on = true;
                now.asked.default = only(variant);
            }
            Command::StartRollout(plan) => self.start_rollout(now, plan),
            Command::Advance => self.advance(now),
            Command::Keep => self.finish(now),
            Command::Cancel | Command::RollBack => self.take_back(now),
            Command::StartExperiment(traffic) => {
                now.asked.is_on |= stage == Stage::Missing;
                now.asked.experiment = Some(traffic);
            }
            Command::StopExperiment => now.asked.experiment = None,
            Command::Ship => {
                now.asked.experiment = None;
                now.asked.default = only(Variant::On);
            }
            Command::Promote => {
                let mut copy = self.environments[1 - self.here].now.copied();
                copy.experiment = now.asked.experiment;
                now.asked = copy;
                now.stage = Stage::Configured;
            }
            Command::CopyRule(audience) => {
                let copy = self.other().asked.rule(audience).unwrap();
                match now.asked.position(audience) {
                    Some(at) => now.asked.rules[at] = copy,
                    None if copy.shares == only(Variant::Off) => {
                        now.asked.rules.insert(now.block_position(), copy);
                    }
                    None => now.asked.rules.push(copy),
                }
            }
            Command::Undo(back) => self.undo(now, self.entry(back), response)?,
            Command::UndoSince(back) => self.undo_since(now, &self.entry(back).before, response),
            Command::UndoTo(back) => {
                let then = &self.entry(back).before;
                if !is_same_rollout(then, now) {
                    now.rollout = None;
                }
                now.asked = self.standing(then, now, false);
            }
            Command::Later(..) | Command::SwitchEnvironment | Command::Duplicate => {}
        }
        // A write of the rollout's part ends it. The record cannot know whether equal shares are written alike.
        let is_whole = matches!(command, Command::Put(_) | Command::Land);
        if is_whole && (!response.has_rollout || now.below_rollout() != self.now().below_rollout())
        {
            now.rollout = None;
        }
        if matches!(command, Command::Promote | Command::UndoTo(_)) {
            now.asked.is_on &= !self.environment().is_killed;
            // Cancelling a rollout brings back the kill switch that its start had ended.
            let has_cancelled = self.now().rollout.is_some() && now.rollout.is_none();
            now.asked.is_on &= !(has_cancelled && response.has_lasting_kill_switch);
        }
        if let Some(rollout) = &now.rollout {
            self.rollouts[rollout.number].was_disabled |= !now.asked.is_on;
        }
        Ok(())
    }

    fn start_rollout(&mut self, now: &mut Situation, plan: Plan) {
        let shares = match now.asked.is_on {
            true => *now.asked.shares(plan.rule),
            false => only(Variant::Off),
        };
        let mut others = [Variant::Off, Variant::On, Variant::Alt].into_iter();
        let control = others.find(|one| *one != plan.variant && shares[*one as usize] > 0.0);
        now.rollout = Some(AskedRollout {
            number: self.rollouts.len(),
            plan,
            control: control.unwrap(),
            step: 0,
            start: now.asked.clone(),
        });
        if !now.asked.is_on {
            now.asked.is_on = true;
            now.asked.default = only(Variant::Off);
        }
        self.rollouts.push(RolloutFate::default());
    }

    /// A guard watches the last step for one more interval.
    fn advance(&mut self, now: &mut Situation) {
        let rollout = now.rollout.as_mut().unwrap();
        let last = rollout.plan.steps.len() - 1;
        let finishes = rollout.step + usize::from(!rollout.plan.is_guarded) == last;
        rollout.step = last.min(rollout.step + 1);
        if finishes {
            self.finish(now);
        }
    }

    fn finish(&mut self, now: &mut Situation) {
        now.asked = now.served();
        self.rollouts[now.rollout.take().unwrap().number].stands = true;
    }

    fn take_back(&self, now: &mut Situation) {
        let then = now.clone();
        now.rollout = None;
        now.asked = self.standing(&then, now, false);
    }

    /// What is left of an earlier situation: no step of a rollout, and its launch only if it was not taken back.
    fn standing(&self, then: &Situation, now: &Situation, is_wanted_on: bool) -> Asked {
        match then.rollout.as_ref().map(|one| self.rollouts[one.number]) {
            Some(fate) if !fate.stands && !is_same_rollout(then, now) => {
                then.without_rollout(is_wanted_on || fate.was_disabled)
            }
            _ => then.asked.clone(),
        }
    }

    fn undo(&self, now: &mut Situation, entry: &Entry, response: Response) -> Result<(), Stop> {
        if matches!(entry.command, Command::Cancel | Command::RollBack) {
            return Ok(());
        }
        if matches!(entry.command, Command::Disable) {
            return self.undo_disable(now, response);
        }
        // A later kill switch keeps the policy that the undo would delete.
        if entry.before.stage == Stage::Missing
            && response.has_kill_switch
            && entry.after.asked == now.asked
            && !response.has_new_version
        {
            return Ok(());
        }
        // A rollout that an undo has cancelled stays cancelled.
        let has_cancelled = matches!(entry.command, Command::UndoSince(_) | Command::UndoTo(_))
            && entry.after.rollout.is_none();
        let old = &entry.after.asked;
        let new = self.standing(&entry.before, now, !has_cancelled);
        now.asked.merge(old, &new, 0)?;
        if entry.before.stage == Stage::Missing && !response.has_policy {
            now.stage = Stage::Missing;
        }
        Ok(())
    }

    /// It restores the switch as the first of a row of disables found it.
    fn undo_disable(&self, now: &mut Situation, response: Response) -> Result<(), Stop> {
        let EnvironmentRecord {
            history, is_killed, ..
        } = self.environment();
        if !is_killed {
            return Ok(());
        }
        let is_disable = |entry: &&Entry| matches!(entry.command, Command::Disable);
        let is_edit = |entry: &&Entry| matches!(entry.command, Command::Edit(_) | Command::Promote);
        let is_plain = |entry: &&Entry| is_disable(entry) || is_edit(entry);
        let row = Vec::from_iter(history.iter().rev().take_while(is_plain));
        // After other commands, the record does not know which disable is in force.
        let mut earlier = history.iter().rev().skip(row.len());
        let is_alone = earlier.all(|entry| !is_disable(&entry) && entry.before.rollout.is_none());
        let first = row.into_iter().rfind(is_disable).filter(|_| is_alone);
        let first = first.ok_or(Stop::Skipped)?;
        now.asked.is_on = first.before.asked.is_on;
        if !response.has_policy {
            *now = Situation::missing();
        }
        Ok(())
    }

    /// It cancels a rollout that began in the period, and leaves alone the steps of an older one, and a flag with an experiment.
    fn undo_since(&self, now: &mut Situation, then: &Situation, response: Response) {
        if !is_same_rollout(then, now) {
            self.take_back(now);
        }
        if now.asked.experiment.is_some() {
            return;
        }
        if then.stage == Stage::Missing {
            if !response.has_kill_switch {
                *now = Situation::missing();
            }
            return;
        }
        let stays_off = !self.now().asked.is_on && self.now().stage != Stage::Missing;
        now.asked = self.standing(then, now, false);
        now.asked.is_on &= !stays_off && !response.has_kill_switch;
        now.asked.experiment = None;
    }
}

fn is_same_rollout(one: &Situation, other: &Situation) -> bool {
    matches!((&one.rollout, &other.rollout), (Some(one), Some(other)) if one.number == other.number)
}

impl EnvironmentRecord {
    fn add(&mut self, entry: Entry, response: Response) -> Result<(), Stop> {
        match entry.command {
            Command::Land => {
                let landed = self.waiting.take().unwrap();
                self.has_several_salts |= !landed.is_undisturbed()
                    || matches!(landed.command, Command::Later(Delay::DraftBatch, _));
            }
            // A metric guard compares subjects that no earlier split has chosen, unless it continues a percentage.
            Command::StartRollout(plan) if plan.is_guarded => {
                let mut start = entry.before.asked.clone();
                let continues = start.is_on && start.shares(plan.rule)[plan.variant as usize] > 0.0;
                self.has_several_salts |= !continues && !start.rules.is_empty();
            }
            Command::Promote | Command::Undo(_) | Command::UndoSince(_) | Command::UndoTo(_) => {
                self.has_several_salts = true;
            }
            _ => {}
        }
        let has_seen_it = matches!(
            entry.command,
            Command::Enable | Command::StartRollout(_) | Command::Undo(_)
        );
        if self.is_killed && entry.after.asked.is_on && !has_seen_it {
            return Err(Stop::Violation("E5: it ended a kill switch".into()));
        }
        self.is_killed = response.has_lasting_kill_switch;
        // A customer who is given a target is taken out of a scheduled removal.
        if let Some(waiting) = &mut self.waiting
            && let Command::Later(
                Delay::Schedule,
                Wish::Target(customer, None | Some(Variant::Off)),
            ) = waiting.command
        {
            let [before, after] =
                [&entry.before, &entry.after].map(|side| side.asked.targets[customer]);
            let is_named = matches!(entry.command, Command::Edit(Wish::Target(named, Some(_))) if named == customer);
            if is_named || after.is_some() && after != before {
                waiting.after = waiting.before.clone();
            }
        }
        for earlier in self.history.iter_mut().chain(&mut self.waiting) {
            earlier.since.push(entry.command);
        }
        self.now = entry.after.clone();
        if response.has_new_version {
            self.history.push(entry);
        }
        Ok(())
    }
}
