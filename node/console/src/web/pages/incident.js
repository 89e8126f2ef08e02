// @ts-check
// What changed in an environment since a time, and one review that undoes it.

import { h, zonedTime } from '../dom.js';
import { mayCreate, mayEdit, ownProjects } from '../session.js';
import { button, explained, form, option, select, submit, timeField } from '../ui/controls.js';
import { Filters, labelsIn } from '../ui/filters.js';
import { concernList, followFindings } from '../ui/findings.js';
import { card, environmentBadge, heading, hint, row } from '../ui/layout.js';
import { reviewButton } from '../ui/review.js';
import { lackNotice, lackedCreator } from '../ui/rights.js';
import { affectsFlags, changeList } from './history.js';
/** @import { Json, Page } from '../store.js' */

/** In minutes. */
const PERIODS = { '15 minutes': 15, '1 hour': 60, '6 hours': 360, '1 day': 1440 };

/** At a full minute, which is all that the input shows. @param {number} minutes */
const before = (minutes) =>
  new Date((Math.floor(Date.now() / 60_000) - minutes) * 60_000).toISOString();

/** @param {Page} page */
export async function incidentPage(page) {
  const filters = new Filters(page, 'incident', { since: null, project: null });
  const fault = filters.fault();
  if (fault) return [heading('Incident'), fault];
  const [flags, segments] = await Promise.all([
    page.store.list('flag'),
    page.store.list('segment', page.env),
  ]);
  const since = filters.get('since') || before(PERIODS['1 hour']);
  const project =
    filters.get('project') || (mayEdit(page.env) ? '' : (ownProjects(page.env)[0] ?? ''));
  const typed = { since, project };
  const show = () => {
    if (!typed.since) throw new Error('Enter the time at which the problem began.');
    location.hash = `${page.link('incident')}?${new URLSearchParams(Object.entries(typed).filter(([, value]) => value))}`;
  };
  const showLast = (/** @type {number} */ minutes) => {
    typed.since = before(minutes);
    show();
  };
  const projects = labelsIn(
    [...flags.values(), ...segments.values()].map(({ value }) => value),
    'project',
  );
  const isInProject = (/** @type {Json} */ { kind, key }) =>
    !project || (kind === 'segment' ? segments : flags).get(key)?.value.project === project;
  const restarts = concernList(page, flags);
  followFindings(page, restarts.show, 'restarts');
  const options = {};
  const undo = reviewButton(page, 'Undo these changes', () => {
    if (typed.since !== since || typed.project !== project)
      throw new Error('You changed the time or the project. Choose Show changes first.');
    return {
      undo_since: {
        environment: page.env,
        time: since,
        project: project || undefined,
        ...options,
      },
    };
  });
  return [
    heading('Incident', environmentBadge(page, page.env)),
    hint(
      'Pick the time before the problem began. The fastest way to stop one flag is its switch, under ',
      h('a', { href: page.link('flags') }, 'Flags'),
      '.',
    ),
    restarts.element,
    form(
      show,
      h(
        'div',
        { class: 'filters' },
        row(
          timeField('Since', typed, 'since'),
          projects.length > 0 &&
            select('Project', project, [['', 'All projects'], ...projects], (name) => {
              typed.project = name;
            }),
          submit('Show changes'),
          Object.entries(PERIODS).map(([label, minutes]) => button(label, () => showLast(minutes))),
        ),
      ),
    ),
    card(
      `Go back to ${zonedTime(since)}`,
      hint(
        'One review restores the targeting, the segments and the values of flags that no other environment serves, and cancels the rollouts that began ' +
          'since. It keeps flags off that were turned off, and names what it leaves alone. To undo one change, open it below.',
      ),
      mayCreate(page.env)
        ? row(
            undo,
            explained(
              option('Partial', options, 'partial'),
              'Where the history is no longer retained, undo the rest.',
            ),
          )
        : lackNotice(lackedCreator(page.env), 'Undoing'),
    ),
    h('h2', null, 'Changes since then'),
    await changeList(
      page,
      { environment: page.env, from: since },
      (line) => affectsFlags(line) && isInProject(line),
    ),
  ];
}
