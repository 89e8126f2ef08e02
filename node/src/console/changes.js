// What was changed, by whom and why, from the newest; each line can be taken back.

import { path, read } from './api.js';
import { change, shownDifference } from './change.js';
import { fill, h, moment } from './dom.js';
import { pretty } from './json.js';
import { collections } from './kinds.js';

const PAGE = 50;

/** Where an object is written. */
function whereIs({ kind, environment, key }) {
  const scope = environment === undefined ? [] : ['environments', environment];
  return collections[kind] && path(...scope, collections[kind], key);
}

/** A list of changes that fit a query and a test, a page at a time. */
export function changes(page, query, fits = () => true) {
  const list = h('ol', { class: 'changes' });
  const says = h('p', { class: 'nothing' });
  const more = h('button', { type: 'button', onclick: () => load(next, true) }, 'Older changes');
  const newer = h('button', { type: 'button', hidden: true, onclick: () => load(undefined, true) }, 'There are newer changes');
  let next;
  let loading = 0;
  async function load(before, isAsked) {
    const mine = (loading += 1);
    more.disabled = true;
    try {
      const answer = await read(path('audit'), { ...query, limit: PAGE, before });
      if (mine !== loading) return;
      if (!isAsked && list.querySelector('details[open]')) {
        // Who reads one is not interrupted.
        newer.hidden = false;
      } else {
        show(answer, before === undefined);
      }
    } catch (why) {
      fill(says, why.message);
    }
    more.disabled = false;
  }
  function show(answer, isNewest) {
    const lines = answer.items.filter(fits).map((one) => entry(page, one));
    next = answer.next;
    if (isNewest) {
      fill(list, lines);
      newer.hidden = true;
    } else {
      list.append(...lines);
    }
    fill(says, list.children.length === 0 && !next && 'Nothing was changed, or the history has it no more.');
    more.hidden = !next;
  }
  const changed = () => load(undefined, false);
  changed();
  return { element: h('div', null, newer, list, says, more), changed };
}

function entry(page, one) {
  const { kind, environment, key, version, op, updated_at: at, updated_by: by, reason } = one;
  const what = { create: 'created', change: 'changed', delete: 'deleted' }[op];
  const place = environment === undefined ? '' : ` in ${environment}`;
  const details = h('details', {
    ontoggle: () => details.open && details.children.length === 1 && details.append(contents(page, one)),
  }, h(
    'summary', null, h('span', { class: 'version' }, version), ' ', h('b', null, key), ` ${kind} ${what}${place}`,
    onOff(one), ' · ', moment(at), ` by ${by}`, reason && h('q', null, reason),
  ));
  return h('li', null, details);
}

/** What a change did to the switch, which is what most changes are. */
function onOff({ kind, before, after }) {
  if (kind !== 'policy' || !after || before?.enabled === after.enabled) return null;
  return h('span', { class: after.enabled ? 'yes' : 'no' }, after.enabled ? ' on' : ' off');
}

function contents(page, one) {
  const { before, after, key, version, environment } = one;
  const text = (value) => (value === null || value === undefined ? '' : pretty(value));
  const where = whereIs(one);
  const back = async () => {
    const now = await read(where).catch((why) => (why.slug === 'not-found' ? { version: 0 } : null));
    if (!now) return;
    await change({
      title: `Take ${key} back to what it was at version ${version}?`,
      about: shownDifference(text(now.value), text(after)),
      did: `${key} is what it was at version ${version}`,
      label: 'Take it back',
      request: { method: 'PUT', where, text: JSON.stringify(after), at: now.version },
      environments: environment === undefined ? page.environments : [environment],
    });
    page.refresh();
  };
  return h(
    'div', null,
    before === undefined && h('p', null, 'What it replaced is not kept any more.'),
    shownDifference(text(before), text(after)),
    where && after !== null && h('button', { type: 'button', onclick: back }, 'Back to this'),
  );
}

/** The page of all changes. */
export function history(page) {
  const inner = changes(page, {}, ({ environment }) => environment === undefined || environment === page.environment.key);
  return { title: 'History', element: h('section', null, inner.element), changed: inner.changed };
}
