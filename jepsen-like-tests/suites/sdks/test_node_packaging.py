"""The installed npm package in bundlers, test runners and the TypeScript compiler."""

import json
import shutil
from pathlib import Path

import pytest
from rig.cluster import Cluster
from rig.processes import WORK, run

TOOLS = WORK / "node_modules/.bin"


@pytest.fixture
def project(tmp_path: Path) -> Path:
    folder = tmp_path / "project"
    folder.mkdir()
    (folder / "node_modules").symlink_to(WORK / "node_modules")
    (folder / "package.json").write_text("{}")
    return folder


@pytest.mark.parametrize(("form", "name"), [("esm", "app.mjs"), ("cjs", "app.cjs")])
def test_an_esbuild_bundle_runs_by_itself(
    cluster: Cluster, project: Path, tmp_path: Path, form: str, name: str
) -> None:
    cluster.flag("a")
    (project / "main.js").write_text("""
        import { Client } from 'pennon';
        import { EdgeClient } from 'pennon/edge';
        import { PennonProvider } from 'pennon/openfeature';
        import { TestClient } from 'pennon/testing';

        Client.fromEnv({ cacheFile: 'flags.cache' }).then(async (client) => {
          const edge = new EdgeClient(process.env.PENNON_URL, { environment: 'production', pollTimeoutMs: 60000 });
          await edge.refresh();
          const { value } = await new PennonProvider(client).resolveBooleanEvaluation('a', false, {});
          console.log(value, ...[client, edge, new TestClient({ a: true })].map((flags) => flags.isEnabled('a', 'u')));
          await client.close();
        });""")
    options = f"--bundle --minify --platform=node --format={form}".split()
    bundle = tmp_path / name
    run(TOOLS / "esbuild", "main.js", *options, f"--outfile={bundle}", cwd=project)
    done = run("node", bundle, env=cluster.client_environ(), cwd=tmp_path, timeout=120)
    assert done.stdout.split() == ["true"] * 4
    assert (tmp_path / "flags.cache").exists()


def test_jest_with_jsdom(cluster: Cluster, project: Path) -> None:
    cluster.flag("a", track=True)
    (project / "flags.test.js").write_text("""
        const { Client } = require('pennon');
        const { TestClient } = require('pennon/testing');

        test('the test client', () => {
          const flags = new TestClient({ greeting: 'hello' }).set('greeting', 'hello', { subjects: { zoë: 'grüß dich' } });
          expect(flags.getString('greeting', Buffer.from('zoë'), { at: new Date() }, '')).toBe('grüß dich');
        });

        test('a real client under fake timers', async () => {
          jest.useFakeTimers();
          const flags = await Client.fromEnv();
          expect(flags.isEnabled('a', 'zoë')).toBe(true);
          await flags.close();
        }, 60000);""")
    options = (
        "--env=jsdom --runInBand --no-watchman --cacheDirectory=cache --transform={}"
    )
    environ = cluster.client_environ()
    run(TOOLS / "jest", *options.split(), env=environ, cwd=project, timeout=120)
    assert [event["subject_key"] for event in cluster.events()] == ["zoë"]


@pytest.mark.parametrize("module", ["commonjs", "node16"])
def test_typescript_finds_every_subpath(project: Path, module: str) -> None:
    (project / "app.ts").write_text("""
        import { Client } from 'pennon';
        import { EdgeClient } from 'pennon/edge';
        import { PennonProvider } from 'pennon/openfeature';
        import { TestClient } from 'pennon/testing';
        import { PennonWebProvider } from 'pennon/web';

        new PennonWebProvider({ url: 'http://127.0.0.1:1', environment: 'production' });
        const client: Client = new TestClient({ id: 7n });
        // @ts-expect-error The option is misspelt.
        const edge = new EdgeClient('http://127.0.0.1:1', { environment: 'production', tokn: '' });
        // @ts-expect-error A boolean is not a subject key.
        edge.isEnabled('id', true);
        const name: string = new PennonProvider(client).metadata.name;
        client.flush().then(({ lost }) => console.log(name, lost, `${client.getBigInt('id', 42, {}, 0n)}`));""")
    options = {"module": module, "target": "es2020", "lib": ["es2022"], "strict": True}
    # Checking the package's declarations is slow, and once is enough.
    options |= {"types": ["node"], "skipLibCheck": module != "commonjs"}
    config = {"compilerOptions": options, "files": ["app.ts"]}
    (project / "tsconfig.json").write_text(json.dumps(config))
    run(TOOLS / "tsc", cwd=project, timeout=300)
    assert run("node", "app.js", cwd=project, timeout=120).stdout == "pennon 0 7\n"


def test_the_providers_work_with_the_oldest_supported_sdks(tmp_path: Path) -> None:
    installed = WORK / "node_modules/pennon"
    peers = json.loads((installed / "package.json").read_text())["peerDependencies"]
    oldest = [f"{name}@{version.lstrip('^')}" for name, version in peers.items()]
    (tmp_path / "package.json").write_text("{}")
    run("npm", "install", "--ignore-scripts", "--no-audit", *oldest, cwd=tmp_path)
    shutil.copytree(installed, tmp_path / "node_modules/pennon")
    (tmp_path / "app.cjs").write_text("""
        const server = require('@openfeature/server-sdk').OpenFeature;
        const web = require('@openfeature/web-sdk').OpenFeature;
        const { PennonProvider } = require('pennon/openfeature');
        const { TestClient } = require('pennon/testing');
        const { PennonWebProvider } = require('pennon/web');

        const flags = new TestClient({ a: true });
        // A worker whose network is down, with the flags that its server rendered.
        globalThis.importScripts = () => {};
        globalThis.fetch = () => Promise.reject(new Error('offline'));
        const initial = JSON.parse(flags.browserFlags('u'));
        const options = { url: 'http://127.0.0.1:1', environment: 'production', initial, pollIntervalMs: 60000 };
        web.setContext({ targetingKey: 'u' }).then(async () => {
          await web.setProviderAndWait(new PennonWebProvider(options));
          await server.setProviderAndWait(new PennonProvider(flags));
          const sdk = server.getClient();
          sdk.track('purchase', { targetingKey: 'u' });
          console.log(await sdk.getBooleanValue('a', false), web.getClient().getBooleanValue('a', false), flags.outcomes.length);
          await server.close();
          await web.close();
          // The web provider keeps trying to send its read counts.
          process.exit();
        });""")
    assert run("node", "app.cjs", cwd=tmp_path, timeout=120).stdout == "true true 1\n"
