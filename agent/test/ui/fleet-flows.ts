/** Buttons of the view Fleet are pressed by keyboard: a problem that appears above them would make a click miss. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Test } from 'tap'
import { agentUrl, gatewayUrl, nodeOf } from '../../../scripts/lib/layout.ts'
import { kill, killGateway, start } from '../../../scripts/lib/operations.ts'
import { connect } from '../../src/sdk/client/client.ts'
import { startCluster, temporaryDirectory } from '../whole-cluster/harness.ts'
import type { Tab } from './browser.ts'
import { type Scene, sceneOf } from './scene.ts'

export async function traffic(t: Test, { tab, open }: Scene): Promise<void> {
  await open('fleet')
  await tab.sees(/node\d has led since .* 3 of 3 members ready/)
  for (const cell of [/^(leader|follower)$/, /iB$/, /^up$/]) await tab.sees(cell, tab.row('node0'))
  await tab.button('node1').press('Enter')
  await tab.sees('Requests of the last hour: node1')
  await tab.button('Show all').press('Enter')
  await tab.inspect(t, 'fleet')
  await tab.button('By host name').press('Enter')
  await tab.row('127.0.0.1').waitFor()
}

/** Gives the curves something to show. */
export async function useGateways({ cluster }: Scene): Promise<void> {
  for (const node of cluster.nodes) await connect(gatewayUrl(node)).put(`seen/${node.id}`, 'yes')
}

export async function members(t: Test, { tab, open }: Scene): Promise<void> {
  const node = await open('fleet')
  await tab.button('Add member').press('Enter')
  await tab.field('Name (node_id)').fill('node3')
  await tab.field('Address (raft_bind)').fill('nowhere')
  await tab.confirm('must be a host and a port')
  await tab.inspect(t, 'add')
  const address = `127.0.0.1:${node.raftPort + 1}`
  await tab.field('Address (raft_bind)').fill(address)
  t.equal(await tab.confirm('Added node3'), `raft-nginx members add node3 ${address}`)
  await tab.button('Remove node3').press('Enter')
  await tab.button('Cancel').press('Escape')
  await tab.dialog.waitFor({ state: 'detached' })
  await tab.sees('3 of 4 members ready')
  await tab.button('Remove node3').press('Enter')
  t.equal(await tab.confirm('Removed node3'), 'raft-nginx members remove node3')
  await tab.sees('3 of 3 members ready')
  await tab.page.getByRole('button', { name: 'Make leader' }).first().press('Enter')
  const [, id] = (await tab.confirm('is the leader now')).split('raft-nginx leader set ')
  await tab.sees(`${id} elected`)
}

export async function failures(t: Test, { tab, cluster, store, open }: Scene): Promise<void> {
  const watching = tab.page.waitForResponse(/v1\/watch/)
  const serving = await open('keys?prefix=live/&watch=on')
  await watching
  const leaderId = (await cluster.leader()).id
  const [leader = serving, third = serving] = cluster
    .others(serving)
    .sort(({ id }) => (id === leaderId ? -1 : 1))
  await store.put('live/a', 'before')
  await tab.sees('before', tab.row('live/a'))
  await kill(leader)
  await store.put('elsewhere', 'unseen')
  await store.put('live/b', 'after')
  await tab.sees(/^2 changes$/)
  await tab.inspect(t, 'watch')
  await tab.link('live/b').click()
  await tab.button('Edit').click()
  await tab.field('Value').fill('edited')

  await kill(third)
  await tab.link('No leader').press('Enter')
  await tab.sees('Start the missing agents')
  await tab.sees(/No response from node\d, node\d/)
  await tab.inspect(t, 'no-majority')
  await start(cluster.place, third)
  await tab.sees('2 of 3 members ready')
  await tab.page.goBack()
  await tab.button('Save').click()
  await tab.sees('Saved live/b')
  t.equal((await store.get('live/b'))?.value, 'edited', 'an edit outlasts all that')
  await tab.button('Close message').click()

  await tab.link('Fleet').click()
  await kill(serving)
  await tab.sees(`No connection to ${serving.id}`)
  t.equal(await tab.link(third.id).getAttribute('href'), `${agentUrl(third)}/ui/#/fleet`)
  await Promise.all([start(cluster.place, serving), start(cluster.place, leader)])
  await tab.sees('3 of 3 members ready')
  await tab.sees(`${serving.id} started`)
  await killGateway(nodeOf(cluster.place, 'node2'))
  await tab.sees('nginx is down on node2')
}

/** Its results differ on the node whose configuration file is in the folder `node2`. */
const UNEVEN_MACHINE = `import { createMachine as counter } from '${new URL('../../dist/examples/2-counter/counter.js', import.meta.url)}'
export function createMachine() {
  return { ...counter(), apply: () => Buffer.from(process.argv.join().includes('/node2/') ? '2' : '1') }
}`

export async function quarantine(t: Test, tab: Tab): Promise<void> {
  const machine = join(temporaryDirectory(t), 'uneven.mjs')
  writeFileSync(machine, UNEVEN_MACHINE)
  const cluster = await startCluster(t, { machine, nginx: false }, { check_interval_sec: 1 })
  const { store } = sceneOf(tab, cluster)
  await tab.page.goto(`${agentUrl(nodeOf(cluster.place, 'node2'))}/ui/#/keys`)
  await tab.sees('This cluster runs the state machine counter')
  await store.request('POST', '/fsm/counter/increment')
  await tab.page.evaluate("location.hash = ''")
  await tab.sees('quarantined', tab.row('node2'))
  await tab.sees('In quarantine: node2')
  await tab.sees('Restart this agent')
  await tab.inspect(t, 'quarantine')
}
