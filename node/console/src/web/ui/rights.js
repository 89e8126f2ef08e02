// @ts-check
// Which role a user lacks for an object, and the field that chooses an object's project.

import { path, read } from '../api.js';
import { h } from '../dom.js';
import { mayApprove, mayCreate, mayEdit, ownProjects, roleWords } from '../session.js';
import { field, select } from './controls.js';
import { suggesting } from './picker.js';
/** @import { Page } from '../store.js' */

/** @typedef {{kind: string, environment?: string | null, key: string}} Named */

/** Attributes of an input for a project. */
export const PROJECT = {
  maxlength: 64,
  pattern: '[A-Za-z0-9._\\-]+',
  title: 'Use only letters, digits and . _ -',
  placeholder: 'None',
};

/** Says which role the user lacks, if any. @param {string | false | undefined} role @param {string} [action] */
export const lackNotice = (role, action = 'Editing') =>
  role && h('p', { class: 'read-only-notice' }, `${action} needs ${role}.`);

/** The editor role in words, unless the user has it. @type {(env: string, project?: string) => string | undefined} */
export const lackedEditor = (env, project) =>
  mayEdit(env, project) ? undefined : roleWords('editor', env, project);

/** The same for creating something, in whichever project. @type {(env: string) => string | undefined} */
export const lackedCreator = (env) => (mayCreate(env) ? undefined : lackedEditor(env));

/** Policies and experiments are in the project of their flag. @type {(page: Page, name: Named) => Promise<string | undefined>} */
const projectOf = async (page, { kind, environment, key }) => {
  const env = environment ?? undefined;
  if (kind === 'segment') return (await page.store.list('segment', env)).get(key)?.value.project;
  if (!['flag', 'policy', 'experiment'].includes(kind)) return undefined;
  const flag =
    kind === 'experiment' ? (await page.store.list('experiment', env)).get(key)?.value.flag : key;
  return (await page.store.list('flag')).get(flag ?? '')?.value.project;
};

/** The role that the user lacks to write an object. The key `+` stands for a new one. @type {(page: Page, name: Named) => Promise<string | undefined>} */
export const lackedRole = async (page, name) => {
  const { kind, key } = name;
  const env = name.environment ?? '*';
  if (key === '+')
    return ['flag', 'segment', 'experiment'].includes(kind)
      ? lackedCreator(env)
      : lackedEditor(env);
  const project = await projectOf(page, name);
  const lacked =
    lackedEditor(env, project) ?? (kind === 'environment' ? lackedEditor(key) : undefined);
  if (lacked || kind !== 'flag') return lacked;
  // A definition also needs the role wherever the flag has a policy.
  for (const other of [...page.environments.keys()].filter((one) => !mayEdit(one, project))) {
    const { items } = await read(path('environments', other, 'describe'), {}, page.signal, {
      flags: [key],
    });
    if (items.some(({ enabled }) => enabled !== null)) return lackedEditor(other, project);
  }
  return undefined;
};

/**
 * The roles that the user lacks to change, to approve and to reject a pending change.
 * @param {Page} page @param {{writes: (Named & {value?: unknown})[], environments: string[]}} change
 * @param {{approver_environments?: string[], missing_approver_role?: string}} [entry] What the node says of its approval.
 */
export async function lackedForPending(page, { writes, environments }, entry = {}) {
  const { approver_environments: gated = environments, missing_approver_role: approver } = entry;
  /** @type {{editor?: string, approver?: string, rejecter?: string}} */
  const lacked = { approver, rejecter: approver };
  for (const write of writes) {
    // An object that the change creates has only the project of its new value.
    const project =
      (await projectOf(page, write)) ??
      /** @type {{project?: string} | undefined} */ (write.value)?.project;
    // Rejecting needs the role in its other environments too.
    const unapproved = environments.find(
      (env) => !gated.includes(env) && !mayApprove(env, project),
    );
    lacked.editor ??= lackedEditor(write.environment ?? '*', project);
    lacked.rejecter ??= unapproved && roleWords('approver', unapproved, project);
  }
  return lacked;
}

/** The project in which a user's new objects start. @type {(env: string) => string | undefined} */
export const firstProject = (env) => (mayEdit(env) ? undefined : ownProjects(env)[0]);

/**
 * A project's editor chooses among their projects. Others type any name, and those of the `known` objects are suggested.
 * @type {(env: string, object: {project?: string}, known: Map<string, {value: {project?: string}}>) => unknown}
 */
export const projectField = (env, object, known) => {
  if (firstProject(env))
    return select('Project', object.project ?? '', ownProjects(env), (name) => {
      object.project = name;
    });
  const names = () =>
    [...new Set([...known.values()].flatMap(({ value }) => value.project ?? []))].sort();
  return suggesting(field('Project', object, 'project', PROJECT), names);
};
