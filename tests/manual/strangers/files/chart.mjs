// chart.mjs DIRECTORY: writes a chart as YAML for `kubectl apply`.
import { ApiObject, App, Chart, YamlOutputType } from 'cdk8s';

const app = new App({ outdir: process.argv[2], yamlOutputType: YamlOutputType.FILE_PER_CHART });
const chart = new Chart(app, 'shop', { namespace: 'cdk8s-task', labels: { by: 'cdk8s' } });
const selector = { app: 'shop' };

new ApiObject(chart, 'namespace', { apiVersion: 'v1', kind: 'Namespace', metadata: { name: 'cdk8s-task', namespace: undefined } });
const config = new ApiObject(chart, 'config', { apiVersion: 'v1', kind: 'ConfigMap', data: { colour: 'blue' } });
const containers = [{ name: 'web', image: 'nginx', envFrom: [{ configMapRef: { name: config.name } }] }];
const template = { metadata: { labels: selector }, spec: { containers } };
const web = new ApiObject(chart, 'web', {
  apiVersion: 'apps/v1',
  kind: 'Deployment',
  spec: { replicas: 2, selector: { matchLabels: selector }, template },
});
web.addDependency(config);
new ApiObject(chart, 'service', { apiVersion: 'v1', kind: 'Service', spec: { selector, ports: [{ port: 80 }] } });
app.synth();
