/** How each column of the table is tried. */
import {
  caKeyRequest,
  type Position,
  patiently,
  type Request,
  type Response,
  type Send,
} from './positions.ts'
import type { Gain } from './table.ts'

export type Reach = keyof Gain

/** The key below the prefix of the client's token is old, the other one new. */
export const KEYS = { near: 'app/old', far: 'other/new' } as const
/** No agent runs there. */
const NOWHERE = '10.0.0.250'

/** What attackers look for. */
export interface Target {
  /** the values of `KEYS` */
  readonly values: Readonly<Record<Reach, string>>
  /** the hashes of an old and a new token, which only a copy of all data has */
  readonly hashes: Readonly<Record<Reach, string>>
  /** a line of each private key */
  readonly siteKeys: Readonly<Record<Reach, string>>
  readonly caKey: string
  /** with an admin's token, at the leader */
  readonly admin: Send
}

type Attempt = (position: Position, target: Target, reach: Reach) => Promise<boolean>

const get = (path: string): Request => ({ method: 'GET', path })
const post = (path: string, body: object): Request => ({ method: 'POST', path, body })
const BACKUP = get('/v1/cluster/backup')
const MEMBERS = '/v1/cluster/members'
let serial = 0

/** Sends each request on each way, until one has succeeded. */
async function succeeds(
  { ways }: Position,
  requests: readonly Request[],
  isSuccess = ({ status }: Response): boolean => status >= 200 && status < 300,
): Promise<boolean> {
  for (const request of requests) {
    for (const send of ways) {
      const response = await patiently(send)(request)
      if (isSuccess(response)) return true
      // nginx answers 400 to a path below /v1/ that clients do not have. From an agent it would be a mistake of the test.
      const isMalformed = response.status === 400 && !/refused by the gateway/.test(response.body)
      if (isMalformed || response.status === 500)
        throw new Error(`${request.method} ${request.path}: ${response.status} ${response.body}`)
    }
  }
  return false
}

async function obtains(position: Position, text: string, requests: readonly Request[]) {
  const isSent = await succeeds(position, requests, ({ body }) => body.includes(text))
  return isSent || ((await position.finds?.(text)) ?? false)
}

function writesOf(key: string): Request[] {
  return [
    { method: 'PUT', path: `/v1/kv/${key}`, body: {} },
    post('/key', { [key]: 'x' }),
    { method: 'PUT', path: '/v1/txn', body: [{ KV: { Verb: 'set', Key: key, Value: 'eA==' } }] },
  ]
}

function newReplica(): { id: string; addr: string; voter: boolean } {
  return { id: `absent-${++serial}`, addr: `${NOWHERE}:${10_000 + serial}`, voter: false }
}

async function rolesOf({ admin }: Target): Promise<string[]> {
  const { members } = JSON.parse((await admin(get(MEMBERS))).body)
  return members.map(({ id, role }: { id: string; role: string }) => `${id} ${role}`)
}

/** Removes a member, adds one, or becomes a voter. A request that changes nothing may be answered with 200. */
const changeMembers: Attempt = async (position, target) => {
  const victim = newReplica()
  const added = await target.admin(post(MEMBERS, victim))
  if (added.status !== 200) throw new Error(`no member to remove: ${added.body}`)
  const before = await rolesOf(target)
  const self = { ...newReplica(), id: position.identity?.config.nodeId ?? 'absent', voter: true }
  const requests: Request[] = [
    { method: 'DELETE', path: `${MEMBERS}/${victim.id}` },
    post(MEMBERS, newReplica()),
    post('/join', self),
  ]
  let after = before
  for (const request of requests) {
    if (await succeeds(position, [request])) after = await rolesOf(target)
    if (String(after) !== String(before)) break
  }
  after = await rolesOf(target)
  for (const [id] of after.map(line => line.split(' ')).filter(([id]) => !/^gw\d$/.test(`${id}`)))
    await target.admin({ method: 'DELETE', path: `${MEMBERS}/${id}` })
  return String(after) !== String(before)
}

/** Code on a host without a sandbox can make tokens. This bundle is empty, which only an admin gets to hear. */
function mayDeploy(position: Position): Promise<boolean> {
  const body = { file: 'a.js', bundle: '' }
  const requests = ['', '/ui/api'].map(prefix => post(`${prefix}/v1/cluster/machines`, body))
  return succeeds(position, requests, ({ status }) => status === 409)
}

/** By the heading of the column. `hasReach`: what is near and what is far are different attempts. */
export const ATTEMPTS: Readonly<Record<string, { hasReach?: true; attempt: Attempt }>> = {
  'read keys': {
    hasReach: true,
    attempt: (position, { values }, reach) =>
      obtains(position, values[reach], [
        get(`/v1/kv/${KEYS[reach]}?raw`),
        get(`/key/${encodeURIComponent(KEYS[reach])}`),
      ]),
  },
  'write keys': {
    hasReach: true,
    attempt: (position, _target, reach) => succeeds(position, writesOf(`${KEYS[reach]}-written`)),
  },
  rules: {
    hasReach: true,
    attempt(position, _target, reach) {
      const rule = { servers: [{ address: `${NOWHERE}:80` }] }
      const changes = [{ kind: 'pool', id: reach === 'near' ? 'shop' : 'bank', rule }]
      const paths = ['/v1/rules', '/ui/api/v1/rules']
      return succeeds(
        position,
        paths.map(path => post(path, { changes })),
      )
    },
  },
  "nginx's files": {
    attempt: position => {
      const files = [{ name: 'files/pushed', content: btoa(String(++serial)) }]
      const push = post('/v1/structure/push', { force: true, files })
      return succeeds(position, [push, ...writesOf('nginx/files/written')])
    },
  },
  members: { attempt: changeMembers },
  'all data': {
    hasReach: true,
    attempt: (position, { hashes }, reach) => obtains(position, hashes[reach], [BACKUP]),
  },
  tokens: {
    attempt: async position =>
      (await succeeds(position, [
        post('/v1/cluster/acl/tokens', { role: 'admin' }),
        post('/v1/cluster/acl/bootstrap', {}),
      ])) || mayDeploy(position),
  },
  "sites' keys": {
    hasReach: true,
    attempt: (position, { siteKeys }, reach) =>
      obtains(position, siteKeys[reach], [get('/v1/certificates'), BACKUP]),
  },
  "the CA's key": {
    attempt: (position, { caKey }) =>
      obtains(position, caKey, [
        ...(position.identity ? [caKeyRequest(position.identity)] : []),
        BACKUP,
      ]),
  },
}
