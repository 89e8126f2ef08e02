// @ts-check
// How to evaluate a flag from code, in each language that has a client.

import { path } from '../api.js';
import { h } from '../dom.js';
import { select } from './controls.js';
import { card, hint, refill, row } from './layout.js';
/** @import { Page } from '../store.js' */

/** The arguments are string literals. @type {Record<string, (url: string, env: string, flag: string) => string>} */
const CLIENTS = {
  Go: (url, env, flag) => `flags, err := pennon.Connect(ctx, pennon.Config{URLs: []string{${url}}, Environment: ${env}})
if err != nil {
\tlog.Fatal(err)
}
enabled := flags.IsEnabled(${flag}, pennon.Subject{Key: "user-42"})`,
  Java: (url, env, flag) => `Client flags = Client.builder(${url}).environment(${env}).connect();
boolean enabled = flags.isEnabled(${flag}, Subject.of("user-42"));`,
  'Node.js': (url, env, flag) => `const flags = await Client.connect([${url}], { environment: ${env} });
const enabled = flags.isEnabled(${flag}, "user-42");`,
  Python: (url, env, flag) => `flags = pennon.Client([${url}], environment=${env})
enabled = flags.is_enabled(${flag}, "user-42")`,
  Rust: (url, env, flag) => `let flags = Client::builder([${url}]).environment(${env}).connect().await?;
let enabled = flags.is_enabled(${flag}, &Subject::new("user-42"));`,
};

// The choice lasts across pages.
let language = 'Go';

/** @type {(page: Page, key?: string) => HTMLElement} */
export const snippet = (page, key = 'my-flag') => {
  const url = new URL('..', document.baseURI).href;
  const [base, env, flag] = [url.slice(0, -1), page.env, key].map((text) => JSON.stringify(text));
  const code = h('pre', { tabindex: 0 }, CLIENTS[language](base, env, flag));
  const choice = select('Language', language, Object.keys(CLIENTS), (chosen) => {
    language = chosen;
    refill(code, CLIENTS[language](base, env, flag));
  });
  return card(
    'Connect an application', row(choice), code,
    hint('This reads a boolean flag. Other types have their own getters, and a cluster with tokens needs a server token.'),
    hint('Other languages: give an OpenFeature OFREP provider this base URL.'), h('pre', null, `${url}${path('environments', page.env)}/`),
  );
};
