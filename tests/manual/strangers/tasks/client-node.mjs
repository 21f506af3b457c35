// @kubernetes/client-node: informer, exec, port-forward, logs, watch, patches and server-side apply.
import assert from 'node:assert/strict';
import http from 'node:http';
import net from 'node:net';
import stream from 'node:stream';
import * as k8s from '@kubernetes/client-node';

const namespace = 'node-task';
const config = new k8s.KubeConfig();
config.loadFromDefault();
const core = config.makeApiClient(k8s.CoreV1Api);
const objects = k8s.KubernetesObjectApi.makeApiClient(config);

async function until(what, test) {
  for (let i = 0; i < 300; i++) {
    if (await test()) return;
    await new Promise((done) => setTimeout(done, 200));
  }
  throw new Error(`waited a minute for ${what}`);
}

/** A stream that keeps what is written to it. */
function recorder() {
  const all = new stream.PassThrough();
  const parts = [];
  all.on('data', (part) => parts.push(part));
  all.text = () => Buffer.concat(parts).toString();
  return all;
}

async function run(name, image, command) {
  const spec = { restartPolicy: 'Never', containers: [{ name: 'main', image, command }] };
  await core.createNamespacedPod({ namespace, body: { metadata: { name }, spec } });
  await until(name, async () => (await core.readNamespacedPod({ name, namespace })).status.phase !== 'Pending');
}

async function talkToPods(seen) {
  await run('web', 'nginx');
  await until('its events', () => seen.includes('add web') && seen.includes('update web'));
  const [out, err] = [recorder(), recorder()];
  const command = ['sh', '-c', 'cat; echo no >&2; exit 3'];
  const status = await new Promise((done, fail) => {
    const input = stream.Readable.from(['from here']);
    new k8s.Exec(config).exec(namespace, 'web', 'main', command, out, err, input, false, done).catch(fail);
  });
  assert.equal(status.details.causes[0].message, '3');
  assert.deepEqual([out.text(), err.text()], ['from here', 'no\n']);

  const forward = new k8s.PortForward(config);
  const server = net.createServer((socket) => forward.portForward(namespace, 'web', [80], socket, null, socket));
  await new Promise((done) => server.listen(0, '127.0.0.1', done));
  const page = recorder();
  await new Promise((done, fail) => {
    const { port } = server.address();
    const asked = http.get({ port, host: '127.0.0.1', agent: false }, (answer) => answer.pipe(page).on('finish', done));
    asked.on('error', fail);
  });
  assert.match(page.text(), /Welcome to nginx/);
  server.close();

  await run('talker', 'busybox', ['sh', '-c', 'for i in 1 2 3; do echo line $i; sleep 0.3; done']);
  const logs = recorder();
  await new k8s.Log(config).log(namespace, 'talker', 'main', logs, { follow: true });
  await until('its logs', () => logs.text() === 'line 1\nline 2\nline 3\n');
}

async function changeObjects() {
  const map = { apiVersion: 'v1', kind: 'ConfigMap', metadata: { name: 'c', namespace }, data: { a: '1' } };
  const patch = (data, how) => objects.patch({ ...map, data }, undefined, undefined, 'node', undefined, how);
  await objects.create(map);
  await patch({ b: '2' }, k8s.PatchStrategy.MergePatch);
  await patch({ c: '3' }, k8s.PatchStrategy.StrategicMergePatch);
  await patch({ d: '4' }, k8s.PatchStrategy.ServerSideApply);
  assert.deepEqual((await objects.read(map)).data, { a: '1', b: '2', c: '3', d: '4' });
  const seen = [];
  const path = `/api/v1/namespaces/${namespace}/configmaps`;
  const watch = await new k8s.Watch(config).watch(path, {}, (type, { metadata }) => seen.push(`${type} ${metadata.name}`), () => {});
  await until('ADDED', () => seen.includes('ADDED c'));
  await objects.delete(map);
  await until('DELETED', () => seen.includes('DELETED c'));
  watch.abort();
}

await core.createNamespace({ body: { metadata: { name: namespace } } });
const informer = k8s.makeInformer(config, `/api/v1/namespaces/${namespace}/pods`, () => core.listNamespacedPod({ namespace }));
const seen = [];
for (const event of ['add', 'update', 'delete']) {
  informer.on(event, (pod) => seen.push(`${event} ${pod.metadata.name}`));
}
informer.on('error', (error) => seen.push(error));
await informer.start();
await talkToPods(seen);
await changeObjects();
await core.deleteNamespacedPod({ name: 'web', namespace, gracePeriodSeconds: 0 });
await until('its deletion', () => seen.includes('delete web'));
assert.ok(seen.every((event) => typeof event === 'string'), `${seen}`);
assert.ok((await k8s.topNodes(core)).length > 0);
await core.deleteNamespace({ name: namespace });
process.exit(0);
