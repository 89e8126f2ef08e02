// @ts-check
// The targeting form of a flag. It sends percentages; the node lays out the bucket ranges.

import { fill, h } from '../dom.js';
import { sorted } from '../store.js';
import { choices, field, input, option, select } from '../ui/controls.js';
import { editor } from '../ui/draft.js';
import { card, hint, notice, row } from '../ui/layout.js';
import { splitBar } from '../ui/plots.js';
import { percentages, served, servedFirst } from '../words.js';
import { addButton, removeButton, rulesCard } from './rules.js';
/** @import { Item, Json, Page } from '../store.js' */

/** @param {number} percent */
const rounded = (percent) => Number(percent.toFixed(3));

/** @param {Json} serve @param {string[]} variants */
function splitFields(serve, variants) {
  const known = serve.percentages ? new Map(Object.entries(serve.percentages)) : percentages(serve);
  const shares = variants.map((name) => rounded(known.get(name) ?? 0));
  const total = () => rounded(shares.reduce((sum, share) => sum + share, 0));
  if (!serve.percentages) shares[shares.indexOf(Math.max(...shares))] = rounded(Math.max(...shares) + 100 - total());
  const picture = h('div');
  const draw = () => fill(picture, splitBar(shares), total() !== 100 && notice(`The total is ${total()}%. It must be 100%.`));
  const controls = variants.map((name, at) => input(`${name} %`, shares[at], (text) => {
    shares[at] = Number(text);
    const other = variants.length === 2 && controls[1 - at].querySelector('input');
    if (other) {
      shares[1 - at] = rounded(100 - shares[at]);
      other.value = String(shares[1 - at]);
    }
    serve.percentages = Object.fromEntries(variants.map((variant, n) => [variant, shares[n]]));
    draw();
  }, { type: 'number', min: 0, max: 100, step: 0.001, required: true, class: `share series-${at % 6}` }));
  const by = input('Split by', [serve.rollout?.bucket_by ?? []].flat().join(', '), (text) => {
    const names = text.split(',').map((name) => name.trim()).filter(Boolean);
    (serve.rollout ??= {}).bucket_by = names.length > 1 ? names : names[0];
  }, { placeholder: 'subject_key' });
  return [row(controls, by), draw(), serve.rollout?.experiment && notice(`Serves ${served(serve)}. Other subjects continue with the next rule.`)];
}

/** @type {(parent: Json, name: string, variants: string[], redraw: () => void) => unknown} */
const serveFields = (parent, name, variants, redraw) => {
  const serve = parent[name];
  const isSplit = serve.rollout || serve.percentages;
  return [row(
    select('Serve', isSplit ? '' : serve.variant, [...variants, ['', 'A percentage rollout']], (variant) => {
      parent[name] = variant ? { variant } : { ...serve, percentages: { [serve.variant]: 100 } };
      redraw();
    }),
    name === 'serve' && field('Rule name', parent, 'id', { placeholder: 'Optional' }),
  ), isSplit && splitFields(serve, variants)];
};

/** @type {(needed: Json, flags: Map<string, Item>, remove: HTMLElement) => HTMLElement} */
const prerequisiteFields = (needed, flags, remove) => {
  const draw = () => choices('Must serve', Object.keys(flags.get(needed.flag)?.value.variants ?? {}), needed.variants);
  const variants = h('div', null, draw());
  return row(select('Required flag', needed.flag, sorted(flags).map(({ key }) => key), (flag) => {
    Object.assign(needed, { flag, variants: [servedFirst(/** @type {any} */ (flags.get(flag)?.value))] });
    fill(variants, draw());
  }), variants, option('Require the opposite', needed, 'negate'), remove);
};

/** @type {(target: Json, variants: string[], remove: HTMLElement) => HTMLElement} */
const targetFields = (target, variants, remove) => {
  const known = new Set(target.subjects);
  return row(input('Subject keys', target.subjects.join('\n'), (text) => {
    const keys = text.split('\n').flatMap((line) => (known.has(line) ? line : line.split(',').map((key) => key.trim())));
    target.subjects = [...new Set(keys.filter(Boolean))];
  }, { rows: 1, placeholder: 'One per line' }), select('Variant', target.variant, variants, (name) => { target.variant = name; }), remove);
};

/** @param {Page} page @param {Item} flag */
export async function targeting(page, flag) {
  const [flags, segments] = await Promise.all([page.store.list('flag'), page.store.list('segment', page.env)]);
  const [variants, off] = [Object.keys(flag.value.variants), flag.value.off_variant];
  const variant = variants.find((name) => name !== off) ?? off;
  return editor(page, { kind: 'policy', environment: page.env, key: flag.key }, { enabled: false, default: { variant: off } }, (policy, redraw) => {
    /** @type {Json[][]} */
    const [prerequisites, targets] = [policy.prerequisites ?? [], policy.targets ?? []];
    return [
      prerequisites.length > 0 && card('Prerequisites', hint(`Subjects that fail one get ${off}.`), prerequisites.map(
        (one, at) => prerequisiteFields(one, flags, removeButton('Remove prerequisite', prerequisites, at, redraw)),
      )),
      targets.length > 0 && card('Individual targets', targets.map(
        (one, at) => targetFields(one, variants, removeButton('Remove target', targets, at, redraw)),
      )),
      row(
        addButton('Add prerequisite', policy, 'prerequisites', { flag: '', variants: [] }, redraw),
        addButton('Add individual targets', policy, 'targets', { variant, subjects: [] }, redraw),
      ),
      rulesCard(policy, [...segments.keys()], redraw, (rule) => serveFields(rule, 'serve', variants, redraw), { serve: { variant } }),
      card('Default rule', serveFields(policy, 'default', variants, redraw)),
    ];
  });
}
