// @ts-check
// Flags in the node's words.

import { path, read } from '../api.js';
import { address, h, inLocalTime } from '../dom.js';
import { hint, refill } from './layout.js';
/** @import { DescribeRequest, FlagDescription, FlagDescriptions } from '../openapi.js' */
/** @import { Page } from '../store.js' */

/** @type {(page: Page, env: string, flags: string[], options?: Omit<DescribeRequest, 'flags'>) => Promise<FlagDescription[]>} */
export const describe = async (...request) => (await descriptions(...request)).items;

/** @type {(page: Page, env: string, flags: string[], options?: Omit<DescribeRequest, 'flags'>) => Promise<FlagDescriptions>} */
export const descriptions = (page, env, flags, options) => read(path('environments', env, 'describe'), {}, page.signal, { flags, ...options });

/** The address of the pending change or experiment that a description names. @type {(env: string, named: {pending?: string, rollout?: string, experiment?: string}) => string} */
export const addressOf = (env, { pending, rollout, experiment }) => address(env, experiment ? 'experiments' : 'releases', experiment ?? pending ?? rollout);

/** Who turned a flag off, when and why. @type {(described: {kill_switch?: string}, more?: string) => unknown} */
export const killSwitch = ({ kill_switch: record }, more = 'notice') => record && h('p', { class: `kill-switch ${more}`, title: record }, `Kill switch: ${inLocalTime(record)}`);

/** What is happening to a flag. @type {(env: string, description: Partial<FlagDescription>) => unknown} */
export const activityList = (env, { activity = [] }) => activity.length > 0 && h(
  'ul', { class: 'activity' }, activity.map((one) => h('li', null, h(
    'a', { href: addressOf(env, one) }, inLocalTime(one.text), one.reason && h('small', null, one.reason),
  ))),
);

/**
 * Makes cells that fill themselves with a flag's description. The cells of the `shown` flags share one request.
 * @type {(page: Page, load: (shown: string[]) => Promise<FlagDescription[]>, draw: (description: FlagDescription) => unknown) => (key: string, shown: string[]) => HTMLElement}
 */
export const describedCells = (page, load, draw) => {
  const known = new Map();
  /** @type {{id: string, request: Promise<FlagDescription[]>} | undefined} */
  let last;
  return (key, shown) => {
    const id = `${page.store.version} ${shown}`;
    if (last?.id !== id) last = { id, request: load(shown) };
    const content = () => (known.get(key) ? draw(known.get(key)) : hint('…'));
    const element = h('div', null, content());
    last.request.then((items) => {
      known.set(key, items.find((one) => one.key === key));
      refill(element, content());
    }, (why) => refill(element, hint(why.message)));
    return element;
  };
};
