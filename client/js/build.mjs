// Compiles the core to WebAssembly and embeds it in dist/wasm.js, where bundlers find it without configuration.

import { spawnSync } from 'node:child_process';
import { copyFileSync, readFileSync, writeFileSync } from 'node:fs';

const line = 'build --locked -p pennon-client-wasm --profile wasm --target wasm32-unknown-unknown --message-format json-render-diagnostics';
const cargo = spawnSync('cargo', line.split(' '), { stdio: ['ignore', 'pipe', 'inherit'], encoding: 'utf8', maxBuffer: 1 << 26 });
if (cargo.status !== 0) {
  console.error('The build needs Rust and its WebAssembly target: rustup target add wasm32-unknown-unknown');
  process.exit(1);
}
const artifacts = cargo.stdout.trim().split('\n').flatMap((message) => JSON.parse(message).filenames ?? []);
const wasm = readFileSync(artifacts.find((file) => file.endsWith('.wasm')));
writeFileSync('dist/wasm.js', `exports.base64 = '${wasm.toString('base64')}';\n`);
for (const name of ['LICENSE-MIT', 'LICENSE-APACHE']) copyFileSync(`../../${name}`, `dist/${name}`);
