/** The files that build.mjs writes. package.json chooses one for the runtime. */
declare module '#wasm' {
  export function load(): WebAssembly.Module;
}
