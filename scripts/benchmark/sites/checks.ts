/** Single requests, which show that a proxy really does the work of a row. */

import { get as getHttp } from 'node:http'
import { get as getHttps } from 'node:https'
import { text } from 'node:stream/consumers'
import type { Backends, CaseName } from './cases.ts'
import { DENIED, MOVED, STRICT_PATH, TARGET } from './rule-sets.ts'
import { clientAddress, HOST, PAGE_PATH, type PageRequest } from './visitors.ts'

export interface Answer {
  readonly status: number
  readonly location: string | undefined
  /** NAME=VALUE of the cookie that the response sets */
  readonly cookie: string | undefined
  readonly body: string
}

export interface Question extends PageRequest {
  /** an address on loopback */
  readonly from?: string
  readonly isTls?: boolean
}

/** Sends requests to one site. */
export type Asker = (question: Question) => Promise<Answer>

const TURNS = 32
/** A canary of 5 % is all but certain to get one of these. */
const CANARY_TURNS = 500

/** One request on a connection of its own. */
export function ask(
  port: number,
  { path = PAGE_PATH, from = '127.0.0.1', host = HOST, headers, isTls = false }: Question = {},
): Promise<Answer> {
  const options = {
    host: '127.0.0.1',
    port,
    path,
    localAddress: from,
    headers: { host, ...headers },
    agent: false,
    rejectUnauthorized: false,
    signal: AbortSignal.timeout(30_000),
  }
  const get = isTls ? getHttps : getHttp
  return new Promise((resolve, reject) => {
    get(options, response => {
      const status = response.statusCode ?? 0
      const { location, 'set-cookie': cookies } = response.headers
      const cookie = cookies?.[0]?.split(';')[0]
      text(response).then(body => resolve({ status, location, cookie, body }), reject)
    }).on('error', reject)
  })
}

/** The backends that respond, until there are `enough` different ones. */
async function backendsOf(
  asker: Asker,
  questionAt: (turn: number) => Question,
  { turns = TURNS, enough = 2 } = {},
): Promise<string[]> {
  const found = new Set<string>()
  for (let turn = 0; turn < turns && found.size < enough; turn++)
    found.add(`127.0.0.1:${(await asker({ ...questionAt(turn), path: '/port' })).body}`)
  return [...found].sort()
}

/** @returns what the site fails to do, or null */
type Check = (asker: Asker, backends: Backends) => Promise<string | null>

const usesBoth: Check = async (asker, { servers }) => {
  const found = await backendsOf(asker, turn => ({ from: clientAddress(turn) }))
  return found.join() === servers.join() ? null : `use both backends, but ${found.join(' ')}`
}

async function keeps(asker: Asker, question: Question): Promise<string | null> {
  const found = await backendsOf(asker, () => question, { turns: 8 })
  return found.length === 1 ? null : 'keep a visitor on one backend'
}

/** For files and PHP, the page in each response is proof enough. */
const CHECKS: Readonly<Partial<Record<CaseName, Check>>> = {
  pool: usesBoth,
  limit: usesBoth,
  hash: async (asker, backends) => (await usesBoth(asker, backends)) ?? keeps(asker, {}),
  sticky: async (asker, backends) => {
    const { cookie = '' } = await asker({})
    return (await usesBoth(asker, backends)) ?? keeps(asker, { headers: { cookie } })
  },
  cache: async asker => {
    const first = await asker({ path: '/cached/id' })
    const second = await asker({ path: '/cached/id' })
    return first.status === 200 && first.body === second.body ? null : 'cache'
  },
  canary: async (asker, { canaries }) => {
    const found = await backendsOf(asker, () => ({}), { turns: CANARY_TURNS, enough: 3 })
    const isSplit = found.length === 3 && found.some(each => canaries.includes(each))
    return isSplit ? null : `split its requests, but uses ${found.join(' ')}`
  },
}

/** @throws Error unless the site does the work of the case */
export async function checkCase(
  proxy: string,
  name: CaseName,
  asker: Asker,
  backends: Backends,
): Promise<void> {
  const failure = (await CHECKS[name]?.(asker, backends)) ?? null
  if (failure !== null) throw new Error(`${proxy} does not ${failure}`)
}

/** @throws Error unless the site applies `siteRules` */
export async function checkRules(proxy: string, asker: Asker): Promise<void> {
  await asker({ path: STRICT_PATH })
  const checks = {
    'deny list': (await asker({ from: DENIED })).status === 403,
    redirects: (await asker({ path: MOVED })).location?.endsWith(TARGET),
    limit: (await asker({ path: STRICT_PATH })).status === 429,
  }
  const missing = Object.entries(checks).flatMap(([name, holds]) => (holds ? [] : name))
  if (missing.length > 0) throw new Error(`${proxy} does not apply: ${missing.join(', ')}`)
}
