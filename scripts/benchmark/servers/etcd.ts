/** Finds etcd, and starts a cluster of it. */

import { spawnSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { messageOf } from '../../../agent/src/lib/pure/error-message.ts'
import { tailOf } from '../../lib/log-tail.ts'
import { killServer, startServer } from '../../lib/processes.ts'
import { until } from '../../lib/until.ts'
import { type Call, jsonAt } from '../client.ts'
import { loopback } from '../load/job.ts'
import { KNOWN } from '../load/requests.ts'
import type { Session } from '../session.ts'
import { type Cluster, type Member, memberOf, WRITTEN } from './cluster.ts'
import { BEHIND_WIRE, delayPorts } from './long-links.ts'
import { buildGo, UNPACKED, unpackDebian } from './packages.ts'

/** A member's port for the other members, counted from that for clients. */
const PEER_PORT = 10

type Found = { readonly program: string; readonly version: string } | { readonly missing: string }

/**
 * Builds the latest etcd if Go is installed. Otherwise finds that of Debian's development release, else the installed one, else that of Debian 12. Installs nothing.
 * @param given program to use instead
 */
export function findEtcd(given: string | null): Found {
  if (given !== null) return checked(given)
  const reasons: string[] = []
  for (const find of [
    built,
    () => unpacked('etcd-newest', 'sid'),
    () => checked('etcd'),
    () => unpacked('etcd-stable', 'bookworm'),
  ]) {
    const found = find()
    if (!('missing' in found)) return found
    reasons.push(found.missing)
  }
  return { missing: reasons.join('; ') }
}

function checked(program: string): Found {
  const { status, error, stdout, stderr } = spawnSync(program, ['--version'], { encoding: 'utf8' })
  if (status === 0) return { program, version: /[\d.]+/.exec(stdout)?.[0] ?? 'unknown' }
  return { missing: `${program}: ${error ? 'not installed' : stderr.trim().split('\n')[0]}` }
}

function built(): Found {
  const program = join(UNPACKED, 'etcd-source/etcd')
  const failure = existsSync(program) ? null : buildGo('go.etcd.io/etcd/server/v3', program)
  return failure === null ? checked(program) : { missing: `etcd from its source: ${failure}` }
}

function unpacked(folder: string, suite: string): Found {
  const root = join(UNPACKED, folder)
  const program = join(root, 'usr/bin/etcd')
  if (existsSync(program)) return checked(program)
  const failure = unpackDebian('etcd-server', suite, root)
  if (failure === null) return checked(program)
  return { missing: `etcd-server of Debian ${suite}: ${failure}` }
}

export interface EtcdOptions {
  readonly program: string
  /** member N serves clients on `basePort + N` */
  readonly basePort: number
  readonly nodes: number
  /** between any two members; default: no delay */
  readonly roundTripMs?: number | undefined
}

/** Starts etcd with default settings, but with more room, and with TLS between its members if the session has it. */
export async function startEtcd(session: Session, options: EtcdOptions): Promise<Cluster> {
  const { basePort, nodes, roundTripMs } = options
  const peerPorts = Array.from({ length: nodes }, (_, at) => basePort + PEER_PORT + at)
  if (roundTripMs) await delayPorts(session, peerPorts, roundTripMs)
  const members = Array.from({ length: nodes }, (_, at) => etcdMember(session, options, at))
  for (const member of members) await member.startAgain()
  const leader = () =>
    until('the members of etcd agree on a leader', () => leaderOf(members)).catch(error => {
      throw new Error(`${messageOf(error)}\n${tailOf(join(session.directory, 'etcd0.log'))}`)
    })
  await leader()
  return {
    leader,
    ready: async () => void (await leader()),
    members: () => members,
    aimAt: async () => ({
      dialect: 'etcd-grpc',
      endpoint: loopback((await leader()).port),
      serverPids: members.map(({ pid }) => pid),
    }),
  }
}

function etcdMember(
  session: Session,
  { program, basePort, nodes, roundTripMs }: EtcdOptions,
  at: number,
): Member {
  const isTls = session.peers === 'tls'
  const peerUrl = (n: number, host = '127.0.0.1') =>
    `${isTls ? 'https' : 'http'}://${host}:${basePort + PEER_PORT + n}`
  const port = basePort + at
  const data = join(session.directory, `etcd${at}`)
  const settings = {
    name: `etcd${at}`,
    'data-dir': data,
    'listen-client-urls': `http://127.0.0.1:${port}`,
    'advertise-client-urls': `http://127.0.0.1:${port}`,
    'listen-peer-urls': roundTripMs ? peerUrl(at, BEHIND_WIRE) : peerUrl(at),
    'initial-advertise-peer-urls': peerUrl(at),
    'initial-cluster': Array.from({ length: nodes }, (_, n) => `etcd${n}=${peerUrl(n)}`).join(','),
    'initial-cluster-token': 'raft-nginx-bench',
    'peer-auto-tls': isTls,
    // etcd keeps every version, and large values would fill the default of 2 GiB.
    'quota-backend-bytes': 8 * 2 ** 30,
    logger: 'zap',
    'log-level': 'error',
  }
  const args = Object.entries(settings).map(([name, value]) => `--${name}=${value}`)
  const server = { pidFile: `${data}.pid`, mark: `--data-dir=${data} ` }
  session.teardown(() => killServer(server))
  return memberOf(server, () => startServer(server, { program, args, logFile: `${data}.log` }), {
    port,
    write: value => etcdCall('kv/put', { key: btoa(WRITTEN), value: btoa(value) }),
    read: () => etcdCall('kv/range', { key: btoa(KNOWN) }),
  })
}

/** A request to etcd's JSON gateway. A follower passes writes to the leader. */
export function etcdCall(path: string, body: object): Call {
  return { method: 'POST', path: `/v3/${path}`, body: JSON.stringify(body) }
}

/** Protobuf's JSON omits fields that are zero, so a member without a leader sends none. */
interface Status {
  readonly header?: { readonly member_id?: string }
  readonly leader?: string
}

/** @returns undefined unless all members name the same leader */
async function leaderOf(members: readonly Member[]): Promise<Member | undefined> {
  const all = await Promise.all(
    members.map(({ port }) => jsonAt<Status>(port, '/v3/maintenance/status', '{}')),
  )
  const leader = all[0]?.leader
  if (leader === undefined || all.some(status => status?.leader !== leader)) return undefined
  return members.find((_, at) => all[at]?.header?.member_id === leader)
}
