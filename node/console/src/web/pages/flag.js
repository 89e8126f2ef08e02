// @ts-check
// One flag, in tabs.

import { ask, path } from '../api.js';
import { definition } from '../builder/definition.js';
import { targeting } from '../builder/policy.js';
import { problem } from '../change.js';
import { counted, fill, h, moment } from '../dom.js';
import { receipts } from '../receipts.js';
import { mayDisable, mayEdit } from '../session.js';
import { isOpen, upcomingRow } from '../ui/agenda.js';
import { button, option, select } from '../ui/controls.js';
import { activityList, describe, killSwitch } from '../ui/description.js';
import { unsavedNotice } from '../ui/draft.js';
import { policyDeletions } from '../ui/followers.js';
import { badge, card, heading, hint, live, notice, row, tabs, watch } from '../ui/layout.js';
import { diffLines, diffView, reviewButton } from '../ui/review.js';
import { lackNotice, lackedEditor, lackedRole } from '../ui/rights.js';
import { sentences } from '../ui/sentences.js';
import { flagSnippet } from '../ui/snippet.js';
import { tester } from '../ui/subject.js';
import { archiveButton, flagSwitch } from '../ui/switch.js';
import { changeList } from './history.js';
import { flagAgenda, flagReleases, rolloutCard } from './releases.js';
import { flagUsage } from './usage.js';
/** @import { FlagConfig, FlagDescription, PromoteEdit } from '../openapi.js' */
/** @import { Page } from '../store.js' */
/** @import { Watched } from '../ui/layout.js' */

/** Former tabs, whose addresses now show the overview. */
const MERGED_TABS = ['history', 'usage'];

/** @param {Watched<FlagDescription>} page @param {string} key @param {() => FlagConfig} flag */
async function overview(page, key, flag) {
  const [policies, agenda, past] = await Promise.all([
    page.store.list('policy', page.env), flagAgenda(page, key, page.result?.created_at), changeList(page, { environment: page.env, flag: key, limit: 20 }),
  ]);
  const targetingCard = () => {
    const policy = policies.get(key)?.value;
    const link = mayEdit(page.env, flag().project) && h('a', { class: 'button', href: page.link('flags', key, 'targeting') }, policy ? 'Edit targeting' : 'Add targeting');
    return h(
      'section', { class: 'card' }, h('div', { class: 'heading' }, h('h2', null, `Targeting in ${page.env}`), link), unsavedNotice(page.env, key),
      policy ? sentences(page, flag(), policy, page.result) : hint('None yet.'),
    );
  };
  const future = agenda.live((entries) => {
    const open = entries.filter(isOpen);
    return h('div', { class: 'changes future' }, open.toReversed().map((entry) => upcomingRow(page, entry)), open.length > 0 && h('p', { class: 'now' }, 'Now'));
  });
  return [
    h('div', { class: 'columns' }, live(page, targetingCard), await rolloutCard(page, agenda, key)), flagUsage(page, key, flag, page.result?.created_at),
    h('h2', null, 'Timeline'), hint('With the segments and prerequisites that it uses. Open a past change to see or undo it.'), h('div', { class: 'story' }, future, past),
  ];
}

/** @param {Page} page @param {string} key @param {string} [project] */
async function comparison(page, key, project) {
  const compared = await watch(page, () => Promise.all([...new Set([page.env, ...page.environments.keys()])].map(
    async (to) => ({ to, ...(await describe(page, page.env, [key], { compare_with: to }))[0] }),
  )));
  /** @type {Omit<PromoteEdit, 'to'>} */
  const edit = { flag: key, from: page.env };
  /** @param {FlagDescription & {to: string}} description */
  const column = ({ to, enabled, differences = [] }) => {
    const lines = differences.flatMap((diff) => diff.lines);
    if (to === page.env) return card(to, enabled === null ? hint('No targeting.') : diffLines(lines));
    const differs = lines.some((line) => line[0] !== ' ');
    return card(
      to, differs ? [hint(`- only in ${to}, + only in ${page.env}`), differences.map(diffView)] : hint('No differences.'),
      enabled !== null && (lackNotice(lackedEditor(to, project), 'Promoting') || reviewButton(page, `Promote to ${to}`, () => ({ promote: { ...edit, to } }))),
    );
  };
  const segments = [['', 'Overwrite unless other flags use them'], ['keep', 'Keep'], ['overwrite', 'Overwrite']];
  return [
    unsavedNotice(page.env, key),
    hint(`Differences from ${page.env} are highlighted. Promotion copies its targeting and the segments that it needs.`),
    live(compared, () => (compared.error ? problem(compared.error) : h('div', { class: 'columns' }, compared.result?.map(column)))),
    [...page.environments.keys()].some((to) => to !== page.env && mayEdit(to, project)) && card('Promotion options', row(
      select('Segments that differ', '', segments, (word) => { edit.segments = /** @type {PromoteEdit['segments']} */ (word || undefined); }),
      option('Leave the flag on or off as it is', edit, 'keep_state'),
    )),
  ];
}

/** @param {Page} page @param {string} key */
async function delivery(page, key) {
  const element = h('div');
  const load = () => ask(path('environments', page.env, 'status', key)).then((status) => fill(
    element, receipts(status), status.exposures?.map((one) => hint(`${one.variant}: ${counted(one.count, 'exposure')}`)),
  ), (why) => fill(element, hint(why.message)));
  await load();
  page.onChange(load);
  return [card('Latest change', element, button('Refresh', load)), await flagSnippet(page, key)];
}

/** Why a flag's targeting does not apply. @type {(env: string, off: string, description: FlagDescription) => string | undefined} */
const idleText = (env, off, { state, default: first }) => ({
  archived: 'This flag is archived. All subjects get the default in the code.',
  off: `This flag is off in ${env}. Targeting applies once you turn it on. All subjects get the variant "${off}".`,
  unconfigured: `This flag has no targeting in ${env}, so all subjects get the default in the code. Turning it on now gives them all `
    + `the variant ${first}. If you save targeting first, its default is ${off} unless you choose another.`,
})[String(state)];

/** Whose a flag is, and how old. @type {(page: Page, flag: FlagConfig, description?: FlagDescription, action?: unknown) => HTMLElement} */
const facts = (page, { project, owner, tags = [], remove_by: removeBy }, description, action) => {
  const { created_at: at, created_by: by } = description ?? {};
  /** @type {(name: string, value?: string) => unknown} */
  const filterLink = (name, value) => (value ? h('a', { href: `${page.link('flags')}?${new URLSearchParams({ [name]: value })}` }, value) : 'None');
  const isOverdue = removeBy && removeBy < new Date().toISOString().slice(0, 10);
  const rows = {
    Project: filterLink('project', project),
    Owner: filterLink('owner', owner),
    ...tags.length > 0 && { Tags: tags.map((tag, at) => [at > 0 && ', ', filterLink('tag', tag)]) },
    Created: at ? [moment(at), by && h('span', { title: by }, ` by ${by.match(/^token\/\S+ \((.+)\)$/s)?.[1] ?? by}`)] : 'Unknown',
    'Remove by': [removeBy ?? 'No date', ' ', isOverdue && badge('overdue', 'no')],
  };
  const pairs = Object.entries(rows).map(([name, value]) => h('div', null, h('dt', null, name), h('dd', null, value)));
  return h('div', { class: 'facts' }, h('dl', null, pairs), action);
};

/** @param {Page} page @param {string} key @param {string} [tab] */
export async function flagPage(page, key, tab) {
  if (key === '+') return [heading('Create flag'), await definition(page, key)];
  const [flags, policies] = await Promise.all([page.store.list('flag'), page.store.list('policy', page.env)]);
  const flag = flags.get(key);
  if (!flag) return [heading(key), hint('This flag does not exist. ', h('a', { href: `${page.link('history')}?${new URLSearchParams({ key })}` }, 'Search the history'), ' to undo a deletion.')];
  const now = () => flags.get(key) ?? flag;
  const object = /** @type {const} */ ({ kind: 'flag', key });
  const [described, lacked] = await Promise.all([
    watch(page, async () => (await describe(page, page.env, [key], { detailed: true }))[0]), lackedRole(page, object),
  ]);
  const deletion = async () => ({ drafts: [...await policyDeletions(page, key), { object, base: now().value }] });
  const deleteButton = reviewButton(page, 'Delete flag', deletion, page.link('flags'));
  const header = live(page, () => [
    heading(key, flagSwitch(page, page.env, now(), policies)),
    hint(badge(now().value.type), now().value.server_only && badge('server-only', 'warn'), now().value.description),
  ]);
  // The other tabs name the missing role beside their own controls.
  const hasOwnNotice = ['targeting', 'variants', 'releases'].includes(tab ?? '');
  const rights = () => {
    const { project } = now().value;
    if (mayDisable(page.env, project) && !mayEdit(page.env, project)) return hint('As on-call, you can turn this flag off.');
    return !hasOwnNotice && lackNotice(lackedEditor(page.env, project));
  };
  // The overview has a timeline and the rollout.
  const isNews = (/** @type {{obstacle?: string, experiment?: string}} */ one) => (tab && tab !== 'overview') || one.obstacle || one.experiment;
  const status = live(described, () => {
    const { result, error } = described;
    if (error) return notice(`Cannot show the rollouts, experiments and pending changes of this flag: ${error.message}`);
    const idle = result && idleText(page.env, policies.get(key)?.value.off_variant ?? now().value.off_variant, result);
    return [result && [killSwitch(result), activityList(page.env, { activity: result.activity.filter(isNews) })], idle && notice(idle)];
  });
  // These act in all environments, so they stand apart from the switch.
  const edit = () => !lacked && h('div', { class: 'heading' }, h('a', { class: 'button', href: page.link('flags', key, 'variants') }, 'Edit details'), archiveButton(page, now()), deleteButton);
  return [header, live(described, () => [facts(page, now().value, described.result, edit()), rights()]), status, await tabs(page, ['flags', key], {
    Overview: () => overview(described, key, () => now().value),
    Targeting: () => targeting(described, flag),
    Variants: async () => {
      const own = policies.get(key)?.value.off_variant;
      return [own && notice(`When off, ${page.env} serves ${own}, whatever you choose here: its policy has its own off variant.`), await definition(page, key)];
    },
    Releases: () => flagReleases(page, flag, described.result?.created_at),
    Test: () => [unsavedNotice(page.env, key), tester(page, key)],
    Compare: () => comparison(page, key, flag.value.project),
    Delivery: () => delivery(page, key),
  }, MERGED_TABS.includes(tab ?? '') ? undefined : tab)];
}
