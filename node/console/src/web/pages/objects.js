// @ts-check
// The kinds that need only a list and a form.

import { moment } from '../dom.js';
import { checkbox, field, numberField, option, select, tagsField } from '../ui/controls.js';
import { deleteButton, editor } from '../ui/draft.js';
import { badge, card, createLink, heading, hint, linkTo, objectTable, row } from '../ui/layout.js';
import { lackNotice, lackedEditor } from '../ui/rights.js';
/** @import { ValueOf } from '../routes.js' */
/** @import { Json, Page } from '../store.js' */

/** @template V @typedef {{about: string, initial: V, cell: (value: V) => unknown, fields: (value: V) => unknown}} Kind */

/** @type {{[K in 'environment' | 'application' | 'metric']: Kind<ValueOf<K>>}} */
const KINDS = {
  environment: {
    about: 'Each environment has its own targeting and segments. A protected one asks for a reason with every change.',
    initial: {},
    cell: (value) => [
      value.name, ' ', value.protected && badge('protected', 'warn'), value.require_approval && badge('approval', 'warn'),
      value.hold_disables && badge('holds disables', 'warn'), value.protect_read_flags && badge('protects flags in use', 'warn'),
      value.live_review === false && badge('no live review'),
    ],
    fields: (value) => [
      field('Name', value, 'name'), numberField('Staleness bound (ms)', value, 'staleness_bound_ms', { placeholder: 10_000 }),
      option('Protected', value, 'protected'), option('Require approval', value, 'require_approval'), option('Hold every disable', value, 'hold_disables'),
      option('Protect flags in use', value, 'protect_read_flags'),
      checkbox('Live review', value.live_review !== false, (on) => { value.live_review = on ? undefined : false; }),
    ],
  },
  application: {
    about: 'An application receives only the flags with its tags.',
    initial: { tags: [] },
    cell: (value) => value.tags.map((tag) => badge(tag)),
    fields: tagsField,
  },
  metric: {
    about: 'Outcomes that applications report, and that experiments compare.',
    initial: { kind: 'conversion' },
    cell: (value) => `${value.kind}${value.event ? ` of ${value.event}` : ''}${value.denominator ? ` per ${value.denominator}` : ''}, should ${value.direction ?? 'increase'}`,
    fields: (value) => [
      select('Kind', value.kind, ['conversion', 'count', 'sum'], (kind) => { Object.assign(value, { kind }); }),
      select('Goal', value.direction ?? 'increase', ['increase', 'decrease'], (direction) => { Object.assign(value, { direction }); }),
      field('Event', value, 'event', { placeholder: 'The key' }), field('Denominator', value, 'denominator', { placeholder: 'Another metric' }),
      numberField('Delay (seconds)', value, 'delay_seconds'), numberField('Window (seconds)', value, 'window_seconds'),
      numberField('Floor per subject', value, 'floor'), numberField('Cap per subject', value, 'cap'),
      numberField('Only values above', value, 'above'), option('Events with the value 0 count too', value, 'any_event'),
      option('Guards may use browser events, which anyone can forge', value, 'browser_events'),
    ],
  },
};

/** @type {(kind: keyof typeof KINDS) => (page: Page, key?: string) => Promise<unknown>} */
export const objectPage = (kind) => async (page, key) => {
  const { about, initial, cell, fields } = /** @type {Kind<Json>} */ (KINDS[kind]);
  if (key && key !== '+' && !(await page.store.list(kind)).has(key)) return [heading(key), hint(`This ${kind} does not exist.`)];
  if (key) {
    return [
      heading(key === '+' ? `Create ${kind}` : key, await deleteButton(page, { kind, key })), hint(about),
      await editor(page, { kind, key }, initial, (value) => card('Settings', row(fields(value)), field('Description', value, 'description'))),
    ];
  }
  return [
    heading(`${kind[0].toUpperCase()}${kind.slice(1)}s`, createLink(page, kind)), hint(about), lackNotice(lackedEditor('*')),
    objectTable(page, await page.store.list(kind), ['Key', 'Settings', 'Updated'], (item) => [
      [linkTo(page, `${kind}s`, item.key), hint(item.value.description)], cell(item.value), moment(item.updated_at),
    ]),
  ];
};
