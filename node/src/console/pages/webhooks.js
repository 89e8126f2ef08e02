// @ts-check
// Webhooks. The signing secret is generated here.

import * as api from '../api.js';
import { change } from '../change.js';
import { fill, h } from '../dom.js';
import { KEY, choices, field, form, option, submit } from '../ui/controls.js';
import { badge, card, heading, hint, objectTable, row } from '../ui/layout.js';
import { reviewButton } from '../ui/review.js';
/** @import { Json, Page } from '../store.js' */

/** @param {Json} values */
function create({ key, ...fields }) {
  const secret = `whsec_${btoa(String.fromCharCode(...crypto.getRandomValues(new Uint8Array(32))))}`;
  return change({
    title: `Create the webhook ${key}?`,
    after: [hint('The receiver verifies signatures with this secret.'), h('pre', null, secret)],
    label: 'Create',
    request: { method: 'PUT', where: api.path('webhooks', key), text: JSON.stringify({ ...fields, secret }), at: 0 },
    environments: [],
  });
}

/** @param {string} key */
function delivery(key) {
  const element = h('span');
  api.read(api.path('webhooks', key, 'status')).then(
    ({ delivered_version: done, version, error }) => fill(element, `Version ${done} of ${version}`, error && h('p', { class: 'no' }, error)),
    (why) => fill(element, why.message),
  );
  return element;
}

/** @param {Page} page */
export async function webhooksPage(page) {
  /** @type {Json} */
  const values = { events: [], environments: [] };
  return [
    heading('Webhooks'), hint('Events arrive in order and at least once. The nodes\' --webhook-allow must cover the URL.'),
    card('New webhook', form(
      () => create(values).then(page.refresh),
      row(field('Key', values, 'key', KEY), field('URL', values, 'url', { required: true, type: 'url' }), option('Slack format', values, 'slack')),
      choices('Only these events', ['change', 'approval', 'rollout', 'pending'], values.events),
      choices('Only these environments', [...page.environments.keys()], values.environments), submit('Create webhook'),
    )),
    objectTable(page, await page.store.list('webhook'), ['Webhook', 'Events', 'Delivered', 'Action'], ({ key, value }) => [
      [key, hint(value.url)], [...value.events ?? ['all'], ...value.environments ?? []].map((name) => badge(name)), delivery(key),
      reviewButton(page, 'Delete', () => ({ draft: { object: { kind: 'webhook', key }, base: value } })),
    ]),
  ];
}
