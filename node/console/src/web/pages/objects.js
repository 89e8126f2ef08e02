// @ts-check
// The kinds that need only a list and a form.

import { moment } from '../dom.js';
import { orderedEnvironments } from '../ui/columns.js';
import {
  KEY,
  checkbox,
  explained,
  field,
  form,
  numberField,
  option,
  projectsField,
  select,
  submit,
  tagsField,
} from '../ui/controls.js';
import { deleteMenu, editor } from '../ui/draft.js';
import {
  badge,
  card,
  createLink,
  folded,
  heading,
  hint,
  linkTo,
  objectTable,
  row,
  setsAny,
} from '../ui/layout.js';
import { proceed, review } from '../ui/review.js';
import { lackNotice, lackedEditor } from '../ui/rights.js';
import { nextStep } from './overview.js';
import { filterFields, filterText } from './metric-filter.js';
/** @import { ValueOf } from '../routes.js' */
/** @import { Json, Page } from '../store.js' */

/**
 * @template V @typedef {object} Kind
 * @property {string} about
 * @property {V} initial
 * @property {(value: V) => unknown} cell
 * @property {(value: V) => unknown} fields
 * @property {(value: V) => unknown} [rareFields] They are folded while a new object sets none of `rareNames`.
 * @property {string[]} [rareNames]
 */

/** @type {{[K in 'environment' | 'application' | 'metric']: Kind<ValueOf<K>>}} */
const KINDS = {
  environment: {
    about:
      'Each environment has its own targeting and segments. A protected one asks for a reason with every change.',
    initial: {},
    cell: (value) => [
      value.name,
      ' ',
      value.protected && badge('protected', 'warn'),
      value.require_approval && badge('approval', 'warn'),
      !value.require_approval &&
        value.require_approval_for?.map((name) => badge(`approval: ${name}`, 'warn')),
      value.live_review === false && badge('no live review'),
      value.preview && badge('preview'),
    ],
    fields: (value) =>
      explained(
        field('Name', value, 'name', { placeholder: 'Optional' }),
        'Shown in the sidebar instead of the key.',
      ),
    rareNames: [
      'protected',
      'require_approval',
      'require_approval_for',
      'live_review',
      'staleness_bound_ms',
    ],
    rareFields: (value) => [
      explained(option('Protected', value, 'protected'), 'Changes ask for a reason.'),
      explained(
        option('Require approval', value, 'require_approval'),
        'Another person approves changes, except turning a flag off.',
      ),
      explained(
        projectsField(
          'Or only for these projects',
          value,
          'require_approval_for',
          'payments, billing',
        ),
        'Also covers the segments and prerequisites that their flags use.',
      ),
      explained(
        checkbox('Live review', value.live_review !== false, (on) => {
          value.live_review = on ? undefined : false;
        }),
        'Clients try a change while you review it.',
      ),
      explained(
        numberField('Staleness bound (ms)', value, 'staleness_bound_ms', { placeholder: 10_000 }),
        'A client that is out of contact for longer reports STALE.',
      ),
    ],
  },
  application: {
    about: "An application's clients receive only the flags with one of its tags or projects.",
    initial: { tags: [] },
    cell: (value) => [
      value.tags?.map((tag) => badge(tag)),
      value.projects?.map((name) => badge(`project: ${name}`)),
    ],
    fields: (value) => [tagsField(value), projectsField('Projects', value, 'projects', 'payments')],
  },
  metric: {
    about: 'Outcomes that clients report, and that experiments compare.',
    initial: { kind: 'conversion' },
    cell: (value) =>
      `${value.kind}${value.event ? ` of ${value.event}` : ''}${filterText(value)}${value.denominator ? ` per ${value.denominator}` : ''}, should ${value.direction ?? 'increase'}`,
    fields: (value) => [
      explained(
        select('Kind', value.kind, ['conversion', 'count', 'sum'], (kind) => {
          Object.assign(value, { kind });
        }),
        'Whether a subject had the event, how often, or its total value.',
      ),
      explained(
        select('Goal', value.direction ?? 'increase', ['increase', 'decrease'], (direction) => {
          Object.assign(value, { direction });
        }),
        'The direction that is better.',
      ),
      explained(
        field('Event', value, 'event', { placeholder: 'The key' }),
        'The name that your code reports.',
      ),
      filterFields(value),
    ],
    rareNames: [
      'denominator',
      'delay_seconds',
      'window_seconds',
      'floor',
      'cap',
      'above',
      'any_event',
      'browser_events',
    ],
    rareFields: (value) => [
      explained(
        field('Denominator', value, 'denominator', { placeholder: 'Another metric' }),
        'Makes a ratio, such as errors per request.',
      ),
      explained(
        numberField('Delay (seconds)', value, 'delay_seconds'),
        'Counting starts this long after a subject first gets a variant.',
      ),
      explained(
        numberField('Window (seconds)', value, 'window_seconds'),
        'How long the events of a subject count.',
      ),
      explained(
        numberField('Floor per subject', value, 'floor'),
        'A lower total counts as this value.',
      ),
      explained(
        numberField('Cap per subject', value, 'cap'),
        'A higher total counts as this value, which limits outliers.',
      ),
      explained(
        numberField('Only values above', value, 'above'),
        'Ignores other events, for example to count slow requests.',
      ),
      option('Events with the value 0 count too', value, 'any_event'),
      option('Guards may use browser events, which anyone can forge', value, 'browser_events'),
    ],
  },
};

/** @param {Page} page */
function copyCard(page) {
  const copy = { from: page.env, to: '' };
  const save = async () =>
    proceed(
      page,
      await review(
        page,
        `Copy ${copy.from} to ${copy.to}?`,
        { copy_environment: copy },
        { label: 'Copy' },
      ),
      page.link('environments'),
    );
  return (
    page.environments.size > 0 &&
    !lackedEditor('*') &&
    card(
      'Or copy an environment',
      hint(
        'The copy gets its targeting and segments, but no rollouts, experiments or settings. A preview is not exported.',
      ),
      form(
        save,
        row(
          select('Copy from', copy.from, orderedEnvironments(page), (from) => {
            copy.from = from;
          }),
          field('New environment', copy, 'to', KEY),
          option('Preview', copy, 'preview'),
          submit('Review the copy'),
        ),
      ),
    )
  );
}

/** @type {(kind: keyof typeof KINDS) => (page: Page, key?: string) => Promise<unknown>} */
export const objectPage = (kind) => async (page, key) => {
  const {
    about,
    initial,
    cell,
    fields,
    rareFields,
    rareNames = [],
  } = /** @type {Kind<Json>} */ (KINDS[kind]);
  if (key && key !== '+' && !(await page.store.list(kind)).has(key))
    return [heading(key), hint(`This ${kind} does not exist.`)];
  const guidance = kind === 'environment' && (await nextStep(page));
  if (key) {
    return [
      heading(key === '+' ? `Create ${kind}` : key, await deleteMenu(page, { kind, key })),
      hint(about),
      guidance,
      await editor(page, { kind, key }, initial, (value) =>
        card(
          'Settings',
          row(fields(value)),
          field('Description', value, 'description'),
          rareFields &&
            folded(
              'More options',
              key !== '+' || setsAny(value, rareNames),
              row(rareFields(value)),
            ),
        ),
      ),
      kind === 'environment' && key === '+' && copyCard(page),
    ];
  }
  return [
    heading(`${kind[0].toUpperCase()}${kind.slice(1)}s`, createLink(page, kind)),
    hint(about),
    guidance,
    lackNotice(lackedEditor('*')),
    objectTable(page, await page.store.list(kind), ['Key', 'Settings', 'Updated'], (item) => [
      [linkTo(page, `${kind}s`, item.key), hint(item.value.description)],
      cell(item.value),
      moment(item.updated_at),
    ]),
    kind === 'environment' &&
      hint('To order or hide environments, choose Columns on the Flags page.'),
  ];
};
