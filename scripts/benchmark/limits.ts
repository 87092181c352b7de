/** Measures how long others wait beside a request at its limit: see `USAGE`. */

import { setTimeout as sleep } from 'node:timers/promises'
import { DELETE_TREE_KEYS_MAX } from '../../agent/src/store/api/kv/row.ts'
import { besideClients, type Call, fill, send, writeOf } from './client.ts'
import { medianOf, quantile, table } from './figures.ts'
import { describeSetup, setupText } from './host.ts'
import { COMMON_HELP, commonOptions, option, readOptions, whole } from './options.ts'
import { inSession, startCluster } from './session.ts'

export const USAGE = `Measures how long other clients wait while an agent serves a request at its limit, such as ?recurse over 117,000 keys.
There is one agent without nginx. Beside the requests, one client writes and another one reads a key, without pauses. The
table shows the longest time that each of them waited for a response, as the median of all times that the request was sent.

usage: scripts/bench limits [options]

  --times N             how often each request is sent, one after another (default 5)
  --base-port N         first of 100 loopback ports (default 18400)
${COMMON_HELP}
`

const OPTIONS = { ...commonOptions(18_400), times: option(whole(), 5) }

const SMALL_KEYS = 117_000
const LARGE_VALUES = 31
const VALUE_BYTES_MAX = 512 * 1024
/** Makes backups large. */
const FILLING_KEYS = 100_000
const PAIRS = 1_000
const IDLE_MS = 2_000

interface Case {
  readonly name: string
  /** null: no request, for the waits of an idle agent */
  readonly call: Call | null
  /** called before each request; its time is not measured */
  readonly prepare?: (port: number) => Promise<void>
}

/** Keys such as `small/000017/x`, each in a folder of its own. */
const keysBelow = (prefix: string) => (at: number) => `${prefix}/${String(at).padStart(6, '0')}/x`
const transaction = (status: number, ...operations: readonly object[]): Call => ({
  method: 'PUT',
  path: '/v1/txn',
  status,
  body: JSON.stringify(operations.map(KV => ({ KV }))),
})
const TREE = { Verb: 'get-tree', Key: 'small/' }
const ALL = { Verb: 'get-tree', Key: '' }
const SET = { Verb: 'set', Key: 'other', Value: 'MQ==' }
const OPERATIONS_MAX = 128

const MEGABYTE = Array.from({ length: PAIRS }, (_, at) => [keysBelow('post')(at), 'v'.repeat(1000)])

const CASES: readonly Case[] = [
  { name: 'none', call: null },
  { name: '`?recurse`, 117,000 small keys', call: { path: '/v1/kv/small/?recurse' } },
  { name: '`?recurse`, 31 values of 512 KiB', call: { path: '/v1/kv/large/?recurse' } },
  { name: '`?recurse`, too many keys', call: { path: '/v1/kv/?recurse', status: 413 } },
  { name: '`?keys`, 117,000 keys', call: { path: '/v1/kv/small/?keys' } },
  {
    name: '`?keys&separator=/`, 117,000 folders',
    call: { path: '/v1/kv/small/?keys&separator=/' },
  },
  { name: 'transaction that reads 117,000 keys', call: transaction(200, TREE) },
  {
    name: 'transaction that reads too many keys 128 times',
    call: transaction(409, ...Array(OPERATIONS_MAX).fill(ALL)),
  },
  { name: 'transaction that reads 117,000 keys and writes one', call: transaction(200, TREE, SET) },
  {
    name: 'transaction that reads too many keys 127 times and writes one',
    call: transaction(409, SET, ...Array(OPERATIONS_MAX - 1).fill(ALL)),
  },
  { name: '`POST /key`, 1,000 keys, 1 MB', call: writeOf(Object.fromEntries(MEGABYTE)) },
  {
    name: '`DELETE ?recurse`, 50,000 keys',
    call: { method: 'DELETE', path: '/v1/kv/gone/?recurse' },
    prepare: port => fill(port, DELETE_TREE_KEYS_MAX, keysBelow('gone'), 'v'),
  },
  { name: 'backup of 150 MB', call: { path: '/v1/cluster/backup', isOperators: true } },
]

export function main(args: readonly string[]): Promise<number> {
  return inSession(readOptions(OPTIONS, args), async (session, { times }) => {
    console.log(`${setupText(describeSetup(session))}\n`)
    const [{ httpPort: port }] = (await startCluster(session, { nodes: 1, nginx: false })).nodes
    await fill(port, SMALL_KEYS, keysBelow('small'), 'v')
    for (let at = 0; at < LARGE_VALUES; at++) {
      await send(port, {
        method: 'PUT',
        path: `/v1/kv/large/${at}`,
        body: 'v'.repeat(VALUE_BYTES_MAX),
      })
    }
    await fill(port, FILLING_KEYS, keysBelow('filling'), 'v'.repeat(1000))
    await sleep(IDLE_MS)
    const rows = [['request', 'takes', 'a write waits', 'a read waits']]
    for (const each of CASES) rows.push(await rowOf(port, each, times))
    console.log(table(rows))
  })
}

async function rowOf(
  port: number,
  { name, call, prepare }: Case,
  times: number,
): Promise<string[]> {
  const clients = [writeOf({ probe: '1' }), { path: '/key/probe' }].map(
    own => () => send(port, own),
  )
  const samples: number[][] = []
  while (samples.length < times) {
    await prepare?.(port)
    const { ms, waitsMs } = await besideClients(
      () => (call ? send(port, call) : sleep(IDLE_MS)),
      clients,
    )
    samples.push([ms, ...waitsMs.map(waits => quantile(waits, 1))])
  }
  return [name, ...[0, 1, 2].map(at => `${medianOf(samples, ms => ms[at] ?? 0).toFixed(0)} ms`)]
}
