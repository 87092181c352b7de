// tier: long
// runs: network

/** two-hosts.md on hosts with systemd: its commands and its configuration of keepalived, as they stand there. Needs root. */

import t, { type Test } from 'tap'
import { until } from '../../../scripts/lib/until.ts'
import type { SystemdHost } from '../../../scripts/net/systemd-host.ts'
import { ip } from '../../../scripts/net/tools.ts'
import { sendRequest } from '../../src/lib/os/http-request.ts'
import { fromPage, readPage } from '../docs/page-commands.ts'
import { temporaryDirectory } from '../whole-cluster/harness.ts'
import { buildPackage } from './build.ts'
import { addressOf, onThreeHosts, type Steps, type Three } from './machines.ts'

const PAGE = 'agent/docs/topics/two-hosts.md'
const SHARED = '10.0.0.100'
const WAIT_MS = 120_000

await onThreeHosts(t, ['trixie', 'trixie', 'trixie'], stepsOf, ['keepalived'])

async function stepsOf(t: Test, hosts: Three): Promise<Steps> {
  const [gw1, gw2, small] = hosts
  const [file] = await Promise.all([
    buildPackage(temporaryDirectory(t), '--uncompressed'),
    small.run("apt-get purge -qy 'nginx*' 'libnginx*'; rm -rf /etc/nginx"),
  ])
  for (const host of hosts) host.upload(file)
  const install = fromPage(PAGE, 'sudo apt install --no').replace(
    'amd64',
    '$(dpkg --print-architecture)',
  )
  await Promise.all(hosts.map(host => host.run(install)))
  return {
    'two gateways share an address': t => deploy(t, gw1, gw2),
    'the address leaves a dead nginx, but not a gateway without a majority': t =>
      loseNginx(t, gw1, gw2),
    'the survivor of a dead host takes over, and that host joins again': t => loseHost(t, gw2, gw1),
    'with a third voter, the address leaves a dead agent': t => addVoter(t, hosts),
  }
}

/** The status of the site. */
function visit(host: string, timeoutMs = 2_000): Promise<number | null> {
  const request = { host, port: 80, path: '/index.nginx-debian.html', bytesMax: 10_000 }
  return sendRequest({ ...request, headers: { Host: 'shop.example' }, timeoutMs }).then(
    ({ status }) => status,
    () => null,
  )
}

async function hasAddress(host: SystemdHost): Promise<boolean> {
  return (await host.run('ip address')).includes(`${SHARED}/`)
}

async function servedBy(t: Test, host: SystemdHost, other: SystemdHost): Promise<void> {
  const what = `${host.name} alone has the address, and serves`
  const began = performance.now()
  const holds = async () =>
    (await hasAddress(host)) && !(await hasAddress(other)) && (await visit(SHARED)) === 200
  await until(what, holds, WAIT_MS)
  t.pass(`${what} after ${Math.round(performance.now() - began)} ms`)
}

function shows(host: SystemdHost, command: string, expected: RegExp): Promise<unknown> {
  const holds = async () => expected.test(await host.run(`${command} || true`))
  return until(`"${command}" on ${host.name} shows ${expected}`, holds, WAIT_MS)
}

async function deploy(t: Test, gw1: SystemdHost, gw2: SystemdHost): Promise<void> {
  const printed = await gw1.run(fromPage(PAGE, 'sudo raft-nginx init'))
  t.match(await gw2.run(fromPage(PAGE, 'sudo raft-nginx join 1', printed)), 'survives no failure')
  const [configuration] = /^global_defs .*?(?=^```)/ms.exec(readPage(PAGE)) ?? []
  const start = `cat >/etc/keepalived/keepalived.conf <<'END'\n${configuration}END
    keepalived --config-test; systemctl restart keepalived`
  await gw1.run(start)
  await gw1.run('raft-nginx site set shop.example --directory /var/www/html --no-tls --wait 120')
  await servedBy(t, gw1, gw2)
  await gw2.run(start)
}

async function loseNginx(t: Test, gw1: SystemdHost, gw2: SystemdHost): Promise<void> {
  await gw1.run('systemctl stop raft-nginx')
  for (const host of [gw1, gw2]) await shows(host, 'journalctl -u keepalived', / to 80$/m)
  await until('the address is served', async () => (await visit(SHARED)) === 200, WAIT_MS)
  await gw1.run('systemctl kill --signal KILL nginx')
  await servedBy(t, gw2, gw1)
  await gw1.run('systemctl restart nginx raft-nginx')
  await shows(gw1, 'raft-nginx status', /2 ready/)
}

async function loseHost(t: Test, lost: SystemdHost, survivor: SystemdHost): Promise<void> {
  await ip(`link set to-${lost.name} down`)
  await servedBy(t, survivor, lost)
  const statuses = new Set<number | null>()
  const visitDuring = async (host: string, work: Promise<string>): Promise<string> => {
    let isOver = false
    const ended = work.finally(() => {
      isOver = true
    })
    const isDone = async () => statuses.add(await visit(host, WAIT_MS)) && isOver
    return (await Promise.all([ended, until('the command has ended', isDone, WAIT_MS)]))[0]
  }
  const takeover = survivor.run(fromPage(PAGE, 'sudo raft-nginx takeover'))
  const printed = await visitDuring(addressOf(survivor), takeover)
  t.match(readPage(PAGE), printed, 'it prints what the page shows')
  await ip(`link set to-${lost.name} up`)
  await shows(lost, 'raft-nginx status', /gw1 took over/)
  const token = await survivor.run(fromPage(PAGE, 'sudo raft-nginx join-token'))
  await visitDuring(addressOf(lost), lost.run(fromPage(PAGE, 'sudo raft-nginx rejoin', token)))
  t.strictSame([...statuses], [200], 'the site was served all the time')
  await survivor.run('raft-nginx deny add 10.0.0.250')
  await until('the ban is active there', async () => (await visit(addressOf(lost))) === 403)
  await survivor.run('raft-nginx deny remove 10.0.0.250')
}

async function addVoter(t: Test, [gw1, gw2, small]: Three): Promise<void> {
  const token = await gw1.run(fromPage(PAGE, 'sudo raft-nginx join-token'))
  await small.run(fromPage(PAGE, 'sudo raft-nginx join 10.0.0.1 --token … --without-nginx', token))
  t.match(await small.run('raft-nginx status'), '3 ready; survives 1 failure')
  t.match(await small.run('raft-nginx host refresh'), 'done: unchanged')
  const [first, second] = (await hasAddress(gw1)) ? [gw1, gw2] : [gw2, gw1]
  await first.run('systemctl stop raft-nginx')
  await servedBy(t, second, first)
  await shows(small, 'raft-nginx leader show', new RegExp(second.name))
  await small.run('apt-get purge -qy raft-nginx; test ! -e /var/lib/raft-nginx -a ! -e /etc/nginx')
}
