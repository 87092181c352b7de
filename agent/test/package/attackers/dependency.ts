/** The attacker "a machine's dependency": code that runs in the process of a deployed machine. */
import type { Test } from 'tap'
import type { SystemdHost } from '../../../../scripts/net/systemd-host.ts'
import { addressOf } from '../machines.ts'
import { inShell, overNetwork, type Position, patiently } from './positions.ts'

const OTHERS_ROW = 'a row of the other module'
const BACKUPS = '/var/backups/raft-nginx'
const SOURCES = {
  probe: `import { exec } from 'node:child_process'
    import { Hono } from 'hono'
    const run = line => new Promise(done => exec(line, (_, printed) => done(printed)))
    export default defineMachine({ name: 'probe', migrations: ['CREATE TABLE t (n)'], commands: { add() {} },
      routes: () => new Hono().get('/run', async c => c.text(await run(c.req.query('line')))) })`,
  other: `export default defineMachine({ name: 'other', commands: { add() {} },
    migrations: ["CREATE TABLE t (n); INSERT INTO t VALUES ('${OTHERS_ROW}')"] })`,
}

export async function deployModules(voter: SystemdHost): Promise<void> {
  for (const [name, source] of Object.entries(SOURCES)) {
    const text = `import { defineMachine } from 'raft-nginx/machine'\n${source}`
    await voter.run(
      `echo ${btoa(text)} | base64 -d >${name}.mjs; raft-nginx machine deploy ${name}.mjs`,
    )
  }
}

/** @param token only lets the test call the module, which does not use it */
function shellOf(host: SystemdHost, token: string) {
  const send = patiently(overNetwork(host, 8185, token))
  return async (line: string): Promise<string> => {
    const { status, body } = await send({
      method: 'GET',
      path: `/fsm/probe/run?line=${encodeURIComponent(line)}`,
    })
    if (status !== 200) throw new Error(`the module did not run ${line}: ${status} ${body}`)
    return body
  }
}

export function inModule(host: SystemdHost, token: string): Position {
  return inShell(host, shellOf(host, token))
}

/** What the table has no column for. Each line succeeds for the agent's user, so only the sandbox can make it fail. */
export async function trySandbox(t: Test, leader: SystemdHost, admin: string): Promise<void> {
  await leader.run(`RAFT_NGINX_TOKEN=${admin} raft-nginx backups set ${BACKUPS}`)
  const agent = (await leader.run('systemctl show raft-nginx -p MainPID --value')).trim()
  const titled = await leader.run(
    "grep -las '^raft-nginx machine other' /proc/[0-9]*/cmdline || true",
  )
  const other = titled.split('/')[2]
  const lines = [
    'test -w /etc/raft-nginx/tls/ca.key',
    'test -r /etc/raft-nginx/tls/certificates.key',
    'test -w /var/lib/raft-nginx/identity.json',
    'test -S /run/raft-nginx/agent.sock',
    `find ${BACKUPS} -name "*.age" | grep -q .`,
    `grep -rqsF -D skip "${OTHERS_ROW}" /var/lib/raft-nginx/modules`,
    ...[agent, other].map(pid => `kill -0 ${pid}`),
    ...[agent, other].map(pid => `head -c 0 /proc/${pid}/environ`),
    `test -r /proc/${agent}/root/etc/raft-nginx/tls/ca.key`,
  ]
  const inside = shellOf(leader, admin)
  for (const line of lines) {
    const asked = `${line} && echo yes || echo no`
    const outside = await leader.run(
      `cd /; setpriv --reuid=raft-nginx --regid=$(stat -c %g /proc/${agent}) --init-groups sh -c '${asked}'`,
    )
    t.strictSame([outside, await inside(asked)], ['yes\n', 'no\n'], line)
  }
  const bootstrap = `curl -so /dev/null -w '%{http_code}' -X POST ${addressOf(leader)}:8185/v1/cluster/acl/bootstrap`
  t.match(await inside(`touch /var/lib/raft-nginx/acl-bootstrap-reset; ${bootstrap}`), /^40[13]$/)
  t.notMatch(await leader.run('ls /var/lib/raft-nginx'), 'acl-bootstrap-reset')
}
