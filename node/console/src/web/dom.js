// Elements from other elements and text.
//
// What must hold: nothing in the console makes HTML from text, so whatever people wrote is only ever shown.

/** Makes an element. `on…` are listeners; attributes that are null, undefined or false are left out. */
export function h(tag, attributes, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (value === null || value === undefined || value === false) continue;
    if (name.startsWith('on')) element.addEventListener(name.slice(2), value);
    else if (name === 'value') element.value = value;
    else element.setAttribute(name, value === true ? '' : value);
  }
  element.append(...shown(children));
  return element;
}

/** Puts something else into an element. */
export function fill(element, ...children) {
  element.replaceChildren(...shown(children));
  return element;
}

/** Remembers the focus within an element. What this returns moves it to the same control, which may have been replaced. */
export function keeper(element) {
  const active = document.activeElement;
  const name = (one) => one.getAttribute('aria-label') ?? one.textContent;
  const alike = () =>
    [...element.querySelectorAll(active.tagName)].filter((one) => name(one) === name(active));
  const at = active && element.contains(active) ? alike().indexOf(active) : -1;
  return () => {
    if (at < 0 || active === document.activeElement) return;
    element.tabIndex = -1;
    (alike()[at] ?? element).focus({ preventScroll: true });
  };
}

function shown(children) {
  return children
    .flat(Infinity)
    .filter((child) => child !== null && child !== undefined && child !== false);
}

/** With the month in words and the time zone. @param {number | string} when */
export const zonedTime = (when) =>
  new Date(when).toLocaleString(undefined, { dateStyle: 'medium', timeStyle: 'long' });

const HALF_YEAR_MS = 182 * 86_400_000;

/** With the date and the time of day, in the user's time zone. @param {number | string} when */
export const shortTime = (when) => {
  const date = new Date(when);
  const year = Math.abs(date - Date.now()) < HALF_YEAR_MS ? undefined : 'numeric';
  return date.toLocaleString(undefined, {
    year,
    month: 'short',
    day: 'numeric',
    hour: 'numeric',
    minute: '2-digit',
  });
};

/** The same as an element, whose tooltip has the seconds and the zone. @param {number | string} when */
export const clock = (when) =>
  h(
    'time',
    { class: 'clock', datetime: new Date(when).toISOString(), title: zonedTime(when) },
    shortTime(when),
  );

/** As a `datetime-local` input takes it. @param {number | string} when */
export function localTime(when) {
  const time = new Date(when);
  return new Date(time.getTime() - time.getTimezoneOffset() * 60_000).toJSON()?.slice(0, 16);
}

/** Only for text that never starts with an identifier. @param {string} text */
export const capitalized = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/** A moment, as how long ago it was; `main.js` keeps these up to date. */
export function moment(text) {
  const when = new Date(text);
  return h('time', { datetime: text, title: when.toLocaleString() }, ago(when));
}

/** How long ago something was, in the largest unit that fits. A clock that goes behind makes nothing of the future. */
export function ago(when) {
  const seconds = Math.max(0, (Date.now() - when) / 1000);
  const [unit, length] =
    [
      ['day', 86400],
      ['hour', 3600],
      ['minute', 60],
    ].find(([, length]) => seconds >= length) ?? [];
  if (!unit) return 'just now';
  return `${counted(Math.floor(seconds / length), unit)} ago`;
}

/** The address of a page: environment, section, key and tab. */
export const address = (...parts) => `#/${parts.map(encodeURIComponent).join('/')}`;

/** `1 rule`, `3 rules`. */
export const counted = (number, what) => `${number} ${what}${number === 1 ? '' : 's'}`;

/** Milliseconds as seconds, for people. */
export const seconds = (ms) => `${(ms / 1000).toFixed(ms < 10_000 ? 1 : 0)} s`;

/** Saves a text as a file. @param {string} name @param {string} text */
export function download(name, text) {
  const href = URL.createObjectURL(new Blob([text]));
  h('a', { href, download: name }).click();
  URL.revokeObjectURL(href);
}
