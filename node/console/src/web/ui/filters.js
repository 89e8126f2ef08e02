// @ts-check
// The filters of a list, kept in the address: `#/staging/flags?project=checkout&page=2`.

import { h } from '../dom.js';
import { select } from './controls.js';
/** @import { Json, Page } from '../store.js' */

export const LABELS = ['project', 'owner', 'tag'];

/** The option of a select for flags without that label. The address has `no=owner`, since any text can be an owner. */
const NONE = '\0';

/** The projects, owners or tags of a flag. @type {(flag: Json, name: string) => string[]} */
const labelsOf = (flag, name) => [(name === 'tag' ? flag.tags : flag[name]) ?? []].flat();

/** The projects, owners or tags in use. @type {(flags: Json[], name: string) => string[]} */
export const labelsIn = (flags, name) =>
  [...new Set(flags.flatMap((flag) => labelsOf(flag, name)))].sort();

export class Filters {
  #page;

  #section;

  #allowed;

  #query = new URLSearchParams(location.hash.match(/\?(.*)/)?.[1]);

  /** The filter whose text the newest history entry follows. */
  #typing = '';

  /**
   * @param {Page} page
   * @param {string} section
   * @param {Record<string, string[][] | null>} allowed By filter: each value with its label, or null for any text.
   */
  constructor(page, section, allowed) {
    this.#page = page;
    this.#section = section;
    this.#allowed = new Map(Object.entries(allowed));
  }

  /** @param {string} name */
  get(name) {
    return this.#query.get(name) ?? '';
  }

  /** Each change is a step for the back button. @param {Record<string, string>} values */
  set(values) {
    this.#write({ ...values, page: '' }, 'pushState');
    this.#typing = '';
  }

  /** Like `set`, but successive keystrokes are one step. @param {string} name @param {string} text */
  type(name, text) {
    this.#write({ [name]: text, page: '' }, this.#typing === name ? 'replaceState' : 'pushState');
    this.#typing = name;
  }

  /** The position of a paged table. */
  get at() {
    return Number(this.get('page') || 1) - 1;
  }

  set at(at) {
    if (at !== this.at) this.#write({ page: at > 0 ? String(at + 1) : '' }, 'replaceState');
  }

  /** @param {Record<string, string>} values @param {'pushState' | 'replaceState'} method */
  #write(values, method) {
    for (const [name, value] of Object.entries(values)) {
      if (value) this.#query.set(name, value);
      else this.#query.delete(name);
    }
    const hash = this.#page.link(this.#section) + (this.#query.size > 0 ? `?${this.#query}` : '');
    if (!this.#page.signal.aborted && hash !== location.hash) history[method](null, '', hash);
  }

  /** A select for a filter with fixed values. @param {string} label @param {string} name @param {() => void} redraw */
  select(label, name, redraw, options = this.#allowed.get(name) ?? []) {
    return select(label, this.get(name), options, (value) => {
      this.set({ [name]: value });
      redraw();
    });
  }

  /**
   * A select for the project, owner or tag.
   * @param {string} name @param {string[]} labels @param {() => void} redraw
   */
  labelSelect(name, labels, redraw) {
    const options = [
      ['', `All ${name}s`],
      [NONE, `No ${name}`],
      ...labels.map((label) => [label, label]),
    ];
    return select(
      name[0].toUpperCase() + name.slice(1),
      this.#absent.includes(name) ? NONE : this.get(name),
      options,
      (value) => {
        const absent = LABELS.filter((other) =>
          other === name ? value === NONE : this.#absent.includes(other),
        );
        this.set({ [name]: value === NONE ? '' : value, no: absent.join(',') });
        redraw();
      },
    );
  }

  /** The labels that a flag must not have. */
  get #absent() {
    return this.get('no').split(',').filter(Boolean);
  }

  /** Whether a flag has the wanted project, owner and tag. @param {Json} flag */
  matchesLabels(flag) {
    return (
      LABELS.every((name) => !this.get(name) || labelsOf(flag, name).includes(this.get(name))) &&
      this.#absent.every((name) => labelsOf(flag, name).length === 0)
    );
  }

  /** @param {string} name @param {string} value @param {Json[]} flags */
  #faultOf(name, value, flags) {
    const options = this.#allowed.get(name);
    if (options === undefined)
      return `Unknown filter "${name}". Use ${[...this.#allowed.keys()].join(', ')}.`;
    if (this.#query.getAll(name).length > 1) return `The filter "${name}" takes only one value.`;
    if (value === '') return undefined;
    if (name === 'page' && !/^[1-9]\d*$/.test(value)) return `Invalid page number "${value}".`;
    if (options && !options.some(([known]) => known === value)) {
      return `Unknown ${name} "${value}". Use ${options
        .map(([known]) => known)
        .filter(Boolean)
        .join(', ')}.`;
    }
    const labels = LABELS.filter((label) => this.#allowed.has(label));
    if (name === 'no' && !this.#absent.every((label) => labels.includes(label)))
      return `Unknown value "no=${value}". Use ${labels.join(', ')}.`;
    if (LABELS.includes(name) && !flags.some((flag) => labelsOf(flag, name).includes(value))) {
      return `No flag has the ${name} "${value}".`;
    }
    return undefined;
  }

  /** What is wrong with the address, to be shown in place of the list. @param {Json[]} [flags] Their definitions. */
  fault(flags = []) {
    const faults = new Set(
      [...this.#query].flatMap(([name, value]) => this.#faultOf(name, value, flags) ?? []),
    );
    return (
      faults.size > 0 &&
      h('p', { class: 'notice', role: 'alert' }, [...faults].join(' '), ' ', this.clearLink())
    );
  }

  clearLink() {
    return (
      this.#query.size > 0 && h('a', { href: this.#page.link(this.#section) }, 'Clear filters')
    );
  }
}
