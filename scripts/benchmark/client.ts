/** Requests that a benchmark sends itself, without the load generator. */

import { Agent } from 'node:http'
import { finished } from 'node:stream/promises'
import { openRequest } from '../../agent/src/lib/os/http-request.ts'
import { probe } from '../lib/probe.ts'
import { authorizationAt } from './tokens.ts'

const PAIRS_MAX = 1_000
const BODY_BYTES_MAX = 900_000
/** Upper bound for the JSON of a pair without its value. */
const PAIR_BYTES = 30
const FILLERS = 3

const agent = new Agent({ keepAlive: true })

export interface Call {
  /** default: POST with a body, else GET */
  readonly method?: string
  readonly path: string
  readonly headers?: Readonly<Record<string, string>>
  readonly body?: string
  /** expected status; default 200 */
  readonly status?: number
  /** sends no client's token, which would take the rights of an operator away */
  readonly isOperators?: boolean
}

/**
 * Sends a request to a loopback port, and discards the response's body.
 * @throws Error unless the response is complete and has the expected status
 */
export async function send(port: number, call: Call, signal?: AbortSignal): Promise<void> {
  const { status = 200, method = call.body === undefined ? 'GET' : 'POST', ...request } = call
  const target = { host: '127.0.0.1', port, agent, signal, timeoutMs: null }
  const headers = { ...(!call.isOperators && authorizationAt(port)), ...call.headers }
  const response = await openRequest({ ...request, ...target, method, headers })
  await finished(response.resume())
  if (response.statusCode !== status) {
    throw new Error(`${method} ${call.path}: status ${response.statusCode}`)
  }
}

/** Like `send`, with false in place of an error. */
export function succeeds(port: number, call: Call, signal?: AbortSignal): Promise<boolean> {
  return send(port, call, signal).then(
    () => true,
    () => false,
  )
}

export function writeOf(pairs: Readonly<Record<string, string>>): Call {
  return { path: '/key', body: JSON.stringify(pairs) }
}

/** Writes the keys with the numbers 0 to `keys - 1`, as many in a request as it may have. */
export async function fill(
  port: number,
  keys: number,
  keyOf: (at: number) => string,
  value: string,
): Promise<void> {
  const perRequest = Math.min(PAIRS_MAX, Math.floor(BODY_BYTES_MAX / (value.length + PAIR_BYTES)))
  let next = 0
  const filler = async (): Promise<void> => {
    while (next < keys) {
      const length = Math.min(perRequest, keys - next)
      const pairs = Array.from({ length }, () => `"${keyOf(next++)}":"${value}"`)
      await send(port, { path: '/key', body: `{${pairs.join(',')}}` })
    }
  }
  await Promise.all(Array.from({ length: FILLERS }, filler))
}

/** @returns ms */
export async function timeOf(work: () => Promise<unknown>): Promise<number> {
  const beganMs = performance.now()
  await work()
  return performance.now() - beganMs
}

/**
 * Runs `work` while each client repeats its request without pauses.
 * @returns the time of `work` and the times of each client's requests, ms
 */
export async function besideClients(
  work: () => Promise<unknown>,
  clients: readonly ((turn: number) => Promise<unknown>)[],
): Promise<{ readonly ms: number; readonly waitsMs: readonly number[][] }> {
  let isDone = false
  const repeating = clients.map(async client => {
    const waitsMs: number[] = []
    while (!isDone) waitsMs.push(await timeOf(() => client(waitsMs.length)))
    return waitsMs
  })
  const worked = timeOf(work).finally(() => {
    isDone = true
  })
  const [ms, waitsMs] = await Promise.all([worked, Promise.all(repeating)])
  return { ms, waitsMs }
}

/** @returns null unless a 200 response arrives within a second */
export async function jsonAt<Body>(
  port: number,
  path: string,
  post?: string,
): Promise<Body | null> {
  const request = post === undefined ? {} : { method: 'POST', body: post }
  const response = await probe(`http://127.0.0.1:${port}${path}`, request)
  return response?.status === 200 ? (JSON.parse(response.body) as Body) : null
}
