// Writes what tsc does not: the WebAssembly module, a loader for each entry of `imports` in package.json, and the providers as ESM.

import { spawnSync } from 'node:child_process';
import { copyFileSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import typescript from 'typescript';

const line =
  'build --locked -p pennon-client-wasm --profile wasm --target wasm32-unknown-unknown --message-format json-render-diagnostics';
const cargo = spawnSync('cargo', line.split(' '), {
  stdio: ['ignore', 'pipe', 'inherit'],
  encoding: 'utf8',
  maxBuffer: 1 << 26,
});
if (cargo.status !== 0) {
  console.error(
    'The build needs Rust and its WebAssembly target: rustup target add wasm32-unknown-unknown',
  );
  process.exit(1);
}
const artifacts = cargo.stdout
  .trim()
  .split('\n')
  .flatMap((message) => JSON.parse(message).filenames ?? []);
const wasm = readFileSync(artifacts.find((file) => file.endsWith('.wasm')));
writeFileSync('dist/pennon.wasm', wasm);

// An embedded copy works in every bundler without configuration.
writeFileSync(
  'dist/wasm.js',
  `const base64 = '${wasm.toString('base64')}';
const bytes = () => (typeof Buffer === 'function' ? Buffer.from(base64, 'base64') : Uint8Array.from(atob(base64), (c) => c.charCodeAt(0)));
exports.load = () => new WebAssembly.Module(bytes());
`,
);
// Edge runtimes do not compile bytes at run time.
writeFileSync(
  'dist/wasm-imported.mjs',
  "import compiled from './pennon.wasm';\nexport const load = () => compiled;\n",
);
writeFileSync(
  'dist/wasm-absent.js',
  `exports.load = () => {
  throw new TypeError('this runtime needs the option wasm: import pennon/pennon.wasm as a WebAssembly.Module, and pass it');
};
`,
);

// The CommonJS build of the OpenFeature SDK fails in an ESM bundle, so `import` gets a provider that imports the other build.
const compilerOptions = { module: 'esnext', target: 'es2022' };
const asModule = (source) =>
  typescript.transpileModule(readFileSync(source, 'utf8'), { compilerOptions }).outputText;
writeFileSync(
  'dist/openfeature.mjs',
  `${asModule('src/openfeature.ts')}export default { PennonProvider };\n`,
);
mkdirSync('dist/web-esm', { recursive: true });
writeFileSync('dist/web-esm/package.json', '{ "type": "module", "sideEffects": false }\n');
for (const name of readdirSync('src/web'))
  writeFileSync(`dist/web-esm/${name.replace(/ts$/, 'js')}`, asModule(`src/web/${name}`));

for (const name of ['LICENSE-MIT', 'LICENSE-APACHE']) copyFileSync(`../../${name}`, `dist/${name}`);
