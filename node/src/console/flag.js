// One flag in one environment: what it does, who has it, what somebody would get, and how it came to this.

import { ask, evaluate, path } from './api.js';
import { change } from './change.js';
import { changes } from './changes.js';
import { fill, h, keeper, moment } from './dom.js';
import { editor } from './editor.js';
import { switchOf } from './flip.js';
import { parse, pretty, short } from './json.js';
import { receipts } from './receipts.js';
import { tree } from './trace.js';
import { condition, percent, served } from './words.js';

/** Shares that are set here are of so many parts: thousandths of a percent. Where there are finer ones they stay. */
const PARTS = 100_000;

export function flag(page, key) {
  const { data, environment } = page;
  const place = environment.key;
  const within = (kind) => path('environments', place, kind, key);
  const head = h('header', { class: 'flag' });
  const rules = h('div');
  const rest = h('div');
  const people = h('div', { class: 'people' });
  const policyEditor = editor({
    name: `the policy of ${key}`, where: within('policies'), environments: [place], refresh: page.refresh,
    start: pretty({ enabled: false, default: { variant: data.flags.get(key)?.value.off_variant ?? 'off' } }),
  });
  const flagEditor = editor({ name: key, where: path('flags', key), environments: page.environments, refresh: page.refresh });
  const fits = (one) => one.kind === 'flag' || (one.kind === 'policy' && one.environment === place);
  const past = changes(page, { key }, fits);

  async function askWho() {
    try {
      const said = await ask(within('status'));
      const seen = (said.exposures ?? []).map((one) => `${one.variant ?? 'none'} ${one.count} times`);
      fill(people, receipts(said), seen.length > 0 && h('p', null, `Seen: ${seen.join(', ')}.`));
    } catch (why) {
      fill(people, h('p', { class: 'warn' }, why.message));
    }
  }

  let [drawn, drawnRest] = [null, null];
  function draw() {
    const [found, policy] = [data.flags.get(key), data.policies.get(key)];
    const stamp = `${found?.version} ${policy?.version}`;
    // Nobody loses what they are typing. Saved, it is held against the version that it was made from. (I2)
    if (drawnRest !== stamp && !rest.querySelector('.changed')) {
      drawnRest = stamp;
      fill(rest, found && policy && shares(page, found, policy, draw));
    }
    if (drawn === stamp) return;
    drawn = stamp;
    const giveBack = keeper(head);
    if (!found) {
      fill(head, h('h1', null, key), h('p', null, 'There is no such flag.'));
      details.hidden = true;
      return;
    }
    details.hidden = false;
    const { description, tags = [], archived } = found.value;
    const newest = policy && policy.version > found.version ? policy : found;
    fill(
      head,
      h('h1', null, switchOf(page, found), ' ', key),
      description && h('p', { class: 'about' }, description),
      h(
        'p', { class: 'when' }, tags.map((tag) => h('span', { class: 'tag' }, tag)), archived && h('b', null, 'archived '),
        `version ${newest.version}, `, moment(newest.updated_at), ` by ${newest.updated_by}`,
      ),
    );
    giveBack();
    fill(rules, policy ? serves(page, found, policy) : h('p', null, 'Not used here yet: everybody gets the default of their program.'));
    policyEditor.show(policy ?? null);
    flagEditor.show(found);
  }

  const details = h(
    'div', { class: 'parts' },
    h('section', null, h('h2', null, `What it serves in ${environment.value.name ?? place}`), rules, rest),
    h('section', null, h('h2', null, 'Who has it ', h('button', { type: 'button', onclick: askWho }, 'Ask again')), people),
    h('section', null, h('h2', null, 'What would somebody get?'), trial(page, within('explain'))),
    h(
      'section', null, h('h2', null, 'As JSON'),
      h('details', null, h('summary', null, `What it does in ${place}`), policyEditor.element),
      h('details', null, h('summary', null, 'What it is, everywhere'), flagEditor.element),
    ),
    h('section', null, h('h2', null, 'What was changed'), past.element),
  );
  draw();
  askWho();
  const changed = (keys) => {
    draw();
    if (keys === null || keys.includes(key)) {
      past.changed();
      askWho();
    }
  };
  return { title: key, element: h('div', null, head, details), changed };
}

/** A policy as what is looked at, in order. */
function serves(page, found, policy) {
  const { enabled, prerequisites = [], targets = [], rules = [], default: rest } = policy.value;
  const line = (when, serve) => h('li', null, h('span', null, when), ' ', h('b', null, serve));
  const off = found.value.off_variant;
  return [
    !enabled && h('p', { class: 'no' }, `It is off: everybody gets ${off} (${short(found.value.variants[off])}). When it is on:`),
    h(
      'ol', { class: enabled ? 'serves' : 'serves idle' },
      prerequisites.map(({ flag: other, variants, negate }) => h(
        'li', null, negate ? 'who has ' : 'who does not have ', h('a', { href: page.link('flags', other) }, other), ` at ${variants.join(' or ')} `,
        h('b', null, off),
      )),
      targets.map(({ variant, subjects }) => line(
        `${subjects.slice(0, 10).join(', ')}${subjects.length > 10 ? ` and ${subjects.length - 10} more` : ''}`, variant,
      )),
      rules.map(({ id, when, serve }) => line([id && h('i', null, id, ': '), condition(when)].filter(Boolean), [
        served(serve), serve.rollout?.experiment && ` (experiment ${serve.rollout.experiment.key})`,
      ])),
      line('everybody else', served(rest)),
    ),
  ];
}

/** Sets what everybody else gets, in percent. `saved` is called when it was. */
function shares(page, found, policy, saved) {
  const { default: rest } = policy.value;
  const weights = rest.rollout?.weights ?? [{ variant: rest.variant, weight: 1 }];
  const total = weights.reduce((all, one) => all + one.weight, 0);
  // The order stays: buckets are given out in it, so a share that grows takes from its neighbour alone. (I7)
  const others = Object.keys(found.value.variants).filter((name) => !weights.some((one) => one.variant === name));
  const all = [...weights, ...others.map((variant) => ({ variant, weight: 0 }))];
  const parts = Math.max(total, PARTS);
  const inPercent = (part) => Number(((part * 100) / parts).toFixed(9));
  const inputs = all.map(({ variant, weight }) => h('input', {
    type: 'number', min: 0, max: 100, step: parts === PARTS ? 0.001 : 'any', required: true,
    'aria-label': `Percent that get ${variant}`,
    value: inPercent(Math.round((weight * parts) / total)), oninput: () => look(),
  }));
  const before = inputs.map((input) => input.value);
  const save = h('button', { class: 'primary', disabled: true }, 'Save shares');
  const says = h('span', { class: 'says', role: 'status' });
  const given = () => inputs.map((input) => Math.round((Number(input.value) * parts) / 100));

  function look() {
    // With two, the other one follows.
    const at = inputs.indexOf(document.activeElement);
    if (inputs.length === 2 && at >= 0) {
      const left = parts - given()[at];
      if (left >= 0) inputs[1 - at].value = inPercent(left);
    }
    const sum = given().reduce((one, other) => one + other, 0);
    const isChanged = inputs.some((input, n) => input.value !== before[n]);
    form.classList.toggle('changed', isChanged);
    fill(says, isChanged && sum !== parts && `These are ${inPercent(sum)}%, and have to be 100%.`);
    save.disabled = !isChanged || sum !== parts;
  }

  const submit = async (event) => {
    event.preventDefault();
    const wanted = given().map((weight, at) => ({ variant: all[at].variant, weight }));
    const one = wanted.find(({ weight }) => weight === parts);
    const kept = wanted.filter(({ variant, weight }) => weight > 0 || weights.some((other) => other.variant === variant));
    const next = one && !rest.rollout ? { variant: one.variant } : { rollout: { ...rest.rollout, weights: kept } };
    const written = await change({
      title: `Change who gets ${found.key}?`,
      about: h('p', null, `Everybody else gets ${served(next)}, instead of ${served(rest)}.`),
      did: `Everybody else gets ${served(next)}`,
      label: 'Save',
      request: {
        method: 'PUT', where: path('environments', page.environment.key, 'policies', found.key),
        text: JSON.stringify({ ...policy.value, default: next }), at: policy.version,
      },
      environments: [page.environment.key],
    });
    if (!written) return;
    form.classList.remove('changed');
    await page.refresh();
    saved();
  };
  const form = h(
    'form', { class: 'shares', onsubmit: submit },
    all.map(({ variant }, at) => h('label', null, variant, inputs[at], '%')), save, says,
  );
  return form;
}

const NUMBER = /^-?(0|[1-9]\d*)(\.\d+)?([eE][+-]?\d+)?$/;

/** `country=DE orders=3 name="Anna B"`: true, false and numbers are taken as such, all else as text. */
export function attributes(text) {
  const pairs = [...text.matchAll(/([^\s=]+)=("(?:[^"\\]|\\.)*"|\S*)/g)];
  const left = text.replace(/([^\s=]+)=("(?:[^"\\]|\\.)*"|\S*)/g, '').trim();
  if (left) throw new Error(`${left}: an attribute is written NAME=VALUE`);
  return Object.fromEntries(pairs.map(([, name, value]) => {
    const isJson = NUMBER.test(value) || value === 'true' || value === 'false' || /^".*"$/s.test(value);
    return [name, isJson ? parse(value) : value];
  }));
}

/** Asks what somebody would get, and why. */
function trial(page, where) {
  const subject = h('input', { required: true, placeholder: 'user-42', autocomplete: 'off', value: page.kept.subject ?? '' });
  const more = h('input', { placeholder: 'country=DE orders=3', autocomplete: 'off', value: page.kept.attributes ?? '' });
  const answer = h('div', { role: 'status' });
  const submit = async (event) => {
    event.preventDefault();
    Object.assign(page.kept, { subject: subject.value, attributes: more.value });
    try {
      const got = await evaluate(where, { subject_key: subject.value, attributes: attributes(more.value) });
      const notes = [...more.value.matchAll(/([^\s=]+)=(\d+\.\d*0)(?!\S)/g)]
        .map(([, name, text]) => h('p', { class: 'warn' }, `${name} was read as the number ${Number(text)}. For text, write ${name}="${text}".`));
      const variant = got.variant === null ? 'the default of the program' : `${got.variant} (${short(got.value)})`;
      fill(answer, h('p', null, 'gets ', h('b', null, variant), ` · ${got.reason}`, got.detail && ` · ${got.detail}`), notes, tree(got));
    } catch (why) {
      fill(answer, h('p', { class: 'no' }, why.message));
    }
  };
  return h(
    'form', { class: 'trial', onsubmit: submit },
    h('label', null, 'Subject', subject), h('label', null, 'Attributes', more), h('button', null, 'Ask'), answer,
  );
}
