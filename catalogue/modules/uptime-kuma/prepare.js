// Runs before every start. Uptime Kuma keeps all settings in its database, and without a user it serves a set-up page.
const dayjs = require('dayjs');
dayjs.extend(require('dayjs/plugin/utc'));
const { R } = require('redbean-node');
const Database = require('./server/database');
const { generate: hash } = require('./server/password-hash');
const { Settings } = require('./server/settings');
const mesh = require('/run/secrets/mesh.json');

async function ensureAdministrator() {
  if (!(await R.knex('user').first())) {
    await R.knex('user').insert({ username: 'admin', password: await hash(mesh.password) });
  }
  return (await R.knex('user').first()).id;
}

async function configureMail(user_id) {
  const name = 'Mesh mail';
  const saved = await R.knex('notification').where({ name }).first();
  if (!saved && !mesh.mail) return;
  // Without a provider, keep the recipients and monitors for the next one.
  const server = mesh.mail ?? { smtpHost: '', smtpUsername: '', smtpPassword: '' };
  const config = JSON.stringify({ ...JSON.parse(saved?.config ?? '{}'), name, type: 'smtp', ...server });
  if (saved) await R.knex('notification').where({ id: saved.id }).update({ config });
  else await R.knex('notification').insert({ name, user_id, config });
}

async function configureMetrics(user_id) {
  await R.knex('api_key').where({ id: 0 }).delete();
  if (!mesh.metricsKey) return;
  await R.knex('api_key').insert({ id: 0, name: 'Mesh metrics', user_id, key: await hash(mesh.metricsKey) });
  await Settings.set('apiKeysEnabled', true);
}

// Monitoring must start even without an integration. An error's message can quote SQL with secrets.
const logFailure = (integration) => (error) =>
  console.error(`${integration} could not be configured (${error.code ?? error.name}); restart Uptime Kuma to try again`);

async function main() {
  Database.initDataDir({});
  Database.writeDBConfig({ type: 'sqlite' });
  await Database.connect();
  await Database.patch();
  const administrator = await ensureAdministrator();
  await configureMail(administrator).catch(logFailure('mail'));
  await configureMetrics(administrator).catch(logFailure('metrics'));
  await Settings.set('primaryBaseURL', mesh.url, 'general');
  await Settings.set('trustProxy', true, 'general');
  await Database.close();
}

// Uptime Kuma's timers would keep the process alive.
main().then(() => process.exit());
