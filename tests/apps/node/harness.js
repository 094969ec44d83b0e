// Runs one scenario: node harness.js FILE. APP_PORT and APP_OTHER_PORT are two nodes of one cluster.
const host = '127.0.0.1', db = Number(process.env.APP_DB);
const port = Number(process.env.APP_PORT), otherPort = Number(process.env.APP_OTHER_PORT);

function fail(error) {
  console.error(error);
  console.error(`failed: ${error?.message ?? error}`.replace(/\s+/g, ' '));
  process.exit(1);
}

// The runner's time limit ends a wait that never succeeds.
async function until(condition) {
  while (!(await condition())) await new Promise((resolve) => setTimeout(resolve, 20));
}

process.exitCode = 1; // if the event loop runs empty before the scenario ends
process.on('uncaughtException', fail).on('unhandledRejection', fail);
require(require('node:path').resolve(process.argv[2]))({
  host, port, otherPort, db, fail, until,
  url: `redis://${host}:${port}/${db}`,
  otherUrl: `redis://${host}:${otherPort}/${db}`,
  id: `app${require('node:crypto').randomBytes(4).toString('hex')}`,
}).then(() => process.exit(0), fail);
