// @ts-check
// Jumps to a page, environment, flag, segment or experiment by its name.

import { problem } from '../change.js';
import { address, fill, h } from '../dom.js';
import { sorted } from '../store.js';
import { button } from './controls.js';
import { kindLabel } from './description.js';
import { badge } from './layout.js';
import { bestMatches } from './picker.js';
/** @import { Page } from '../store.js' */

/** @typedef {{name: string, kind: string, href: string}} Target */

const SHOWN_MAX = 20;

/** @type {(page: Page, kind: string) => Promise<Target[]>} */
const objectTargets = async (page, kind) => {
  const objects = await page.store.list(kind, kind === 'flag' ? undefined : page.env);
  return sorted(objects).map(({ key, value }) => ({
    name: key,
    kind: value.archived ? `archived ${kind}` : kindLabel({ kind, key }),
    href: page.link(`${kind}s`, key),
  }));
};

/** @param {Page} page @param {string[]} sections */
function open(page, sections) {
  /** @type {Target[]} */
  let targets = [
    ...sections.map((name) => ({ name, kind: 'page', href: page.link(name.toLowerCase()) })),
    ...sorted(page.environments).map(({ key }) => ({
      name: key,
      kind: 'environment',
      href: address(key, 'flags'),
    })),
  ];
  /** @type {Target[]} */
  let shown = [];
  let active = 0;
  let isLoading = true;
  const list = h('ul', { id: 'palette-list', role: 'listbox', 'aria-label': 'Matches' });
  const [status, error] = [h('p', { class: 'about', role: 'status' }), h('div')];

  /** @param {Target} target */
  function go({ href }) {
    dialog.close();
    location.hash = href;
  }
  function draw() {
    const found = bestMatches(targets, search.value, ({ name }) => name);
    shown = found.slice(0, SHOWN_MAX);
    fill(
      list,
      shown.map((target, at) =>
        h(
          'li',
          {
            id: `palette-${at}`,
            role: 'option',
            'aria-selected': String(at === active),
            onclick: () => go(target),
          },
          target.name,
          ' ',
          badge(target.kind),
        ),
      ),
    );
    list.hidden = shown.length === 0;
    search.ariaExpanded = String(!list.hidden);
    search.setAttribute('aria-activedescendant', list.hidden ? '' : `palette-${active}`);
    list.children[active]?.scrollIntoView({ block: 'nearest' });
    const more =
      found.length > shown.length &&
      `${shown.length} of ${found.length} matches. Type more to narrow them.`;
    fill(status, isLoading ? 'Loading …' : more || (list.hidden && 'No matches.'));
  }
  /** @param {KeyboardEvent} event */
  async function onkeydown(event) {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (event.isComposing || (!step && event.key !== 'Enter')) return;
    event.preventDefault();
    if (step) {
      active = (active + step + shown.length) % shown.length || 0;
      draw();
      return;
    }
    // The best match may not have arrived yet.
    await loaded;
    if (dialog.open && shown[active]) go(shown[active]);
  }

  const search = h('input', {
    role: 'combobox',
    'aria-label': 'Go to',
    'aria-controls': list.id,
    'aria-autocomplete': 'list',
    autocomplete: 'off',
    placeholder: 'Flag, segment, experiment, page or environment',
    onkeydown,
    oninput() {
      active = 0;
      draw();
    },
  });
  const dialog = h(
    'dialog',
    { class: 'palette', 'aria-label': 'Go to', closedby: 'any', onclose: () => dialog.remove() },
    search,
    error,
    list,
    status,
  );
  const kinds = page.env ? ['flag', 'segment', 'experiment'] : [];
  const loaded = Promise.all(kinds.map((kind) => objectTargets(page, kind)))
    .then(
      (lists) => {
        targets = targets.concat(...lists);
      },
      (why) => fill(error, problem(why)),
    )
    .then(() => {
      isLoading = false;
      draw();
    });
  document.body.append(dialog);
  dialog.showModal();
  draw();
}

/**
 * Opens the palette on Ctrl-K or Cmd-K. Returns a button that does the same.
 * @param {Page} page @param {string[]} sections
 */
export function paletteButton(page, sections) {
  addEventListener(
    'keydown',
    (event) => {
      const isShortcut =
        (event.ctrlKey || event.metaKey) && !event.shiftKey && event.key?.toLowerCase() === 'k';
      if (!isShortcut) return;
      event.preventDefault();
      // Leaving the page would abandon a review.
      if (!document.querySelector('dialog[open]')) open(page, sections);
    },
    { signal: page.signal },
  );
  const attributes = { class: 'go-to', 'aria-keyshortcuts': 'Control+K Meta+K' };
  const element = button('Go to …', () => open(page, sections), attributes);
  element.append(
    h('kbd', { 'aria-hidden': 'true' }, navigator.userAgent.includes('Mac') ? '⌘K' : 'Ctrl K'),
  );
  return element;
}
