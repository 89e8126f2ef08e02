// @ts-check
// Times in conditions. The node reads one without a zone as UTC, so the console adds the user's offset to what they type.

const TIME = /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d?:\d\d)(:[\d.]+)?)? ?(Z|[+-][\d:]+)?$/i;

/** @param {{op?: string}} clause */
export const isTemporal = ({ op }) => op === 'before' || op === 'after';

/** The user's offset at that local time, which daylight saving can make differ from today's. @param {string} local */
export function localOffset(local) {
  const minutes = -new Date(local).getTimezoneOffset() || 0;
  const parts = [Math.abs(minutes) / 60, Math.abs(minutes) % 60].map((part) =>
    String(Math.floor(part)).padStart(2, '0'),
  );
  return (minutes < 0 ? '-' : '+') + parts.join(':');
}

/**
 * Completes a time that has no zone. A date alone stays, except for `$now`, because an attribute's dates are UTC too.
 * @param {string} word @param {string | undefined} attribute @param {(local: string) => string} zoneAt
 */
export function withZone(word, attribute, zoneAt) {
  const [, date, time, seconds = ':00', zone] = word.replaceAll('"', '').match(TIME) ?? [];
  if (!date || zone || (!time && attribute !== '$now')) return word;
  const local = `${date}T${(time ?? '0:00').padStart(5, '0')}${seconds}`;
  return local + zoneAt(local);
}

/** Such as `2030-01-31 09:00 UTC+01:00`. @param {unknown} value Text, or Unix milliseconds. */
export function timeWords(value) {
  const text = new Date(Number(value)).toJSON() ?? String(value);
  const [, date, time, seconds = '', zone = ''] = text.match(TIME) ?? [];
  if (!date) return text;
  const unlessZero = (/** @type {string} */ part) => (/[1-9]/.test(part) ? part : '');
  return `${date}${time ? ` ${time}${unlessZero(seconds)}` : ''} UTC${unlessZero(zone)}`;
}
