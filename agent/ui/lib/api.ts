/** Requests to the page's own origin: see `agent/src/server/http/page-requests.ts`. */
import { BasicClient, requestsTo } from '../../src/sdk/client/basic-client.ts'
import { ClientError, expectSuccess } from '../../src/sdk/client/errors.ts'
import { bodyOf, indexOf, type RequestOptions } from '../../src/sdk/client/requests.ts'
import type { Answer, Method } from '../../src/sdk/client/transport.ts'
import { BadFields, type FieldError, OUTDATED_INDEX } from '../../src/types/field-errors.ts'
import { messagesOf } from '../../src/types/rules/guards.ts'
import { capitalize } from './format.ts'
import { headersOf, type Intent } from './intent.ts'
import { type Receipt, receiptOf } from './receipt.ts'
import { Store } from './store.ts'

const ENDPOINT = new URL('api', location.href).href.replace(/\/\/[^/]*@/, '//')
const READ_MS = 6_000

/** Empty: none. It lasts as long as the tab. */
export const token: Store<string> = Store.kept('sessionStorage', 'raft-nginx token')

/** A follower may not have applied the page's last write yet, so reads wait for it for a while. */
let lastWrite = { index: 0, until: 0 }

/** Of the dialog whose change is under way. */
let sending: { readonly intent: Intent; receipt: Receipt } | null = null

/** The write of `work` carries the intent. One dialog is open at a time, so it need not pass it on itself. */
export async function withIntent<Result>(
  intent: Intent,
  work: () => Promise<Result>,
): Promise<readonly [Result, Receipt]> {
  const own = { intent, receipt: receiptOf({}) }
  sending = own
  try {
    return [await work(), own.receipt]
  } finally {
    if (sending === own) sending = null
  }
}

export function client(): BasicClient {
  const index = performance.now() < lastWrite.until ? lastWrite.index : 0
  const send: typeof fetch = (url, init) => {
    const headers = new Headers(init?.headers)
    headers.set('X-Raft-Min-Index', String(index))
    return fetch(url, { ...init, headers })
  }
  const options = { token: token.value, followLeader: false, fetch: send }
  return new BasicClient(requestsTo([ENDPOINT], options))
}

export function getJson<Data>(path: string, signal?: AbortSignal): Promise<Data> {
  return client().request('GET', path, { signal, timeoutMs: READ_MS })
}

export async function writeJson<Data>(
  method: Method,
  path: string,
  json: unknown,
  timeoutMs?: number,
): Promise<Data> {
  return bodyOf(await send(method, path, { json, timeoutMs }))
}

export function postJson<Data>(path: string, json: unknown): Promise<Data> {
  return writeJson('POST', path, json)
}

/** For a POST that changes nothing, such as a preview. */
export function askJson<Data>(path: string, json: unknown, signal?: AbortSignal): Promise<Data> {
  return client().request('POST', path, { json, signal, repeatable: true })
}

/** Sends a change. Every change of the page passes here. @throws ClientError unless it succeeds */
export async function send(method: Method, path: string, options: RequestOptions): Promise<Answer> {
  const own = sending
  const headers = { ...headersOf(own?.intent ?? {}), ...options.headers }
  const query = own?.intent.isForced ? { force: 'true' } : {}
  const answer = await client().send(method, path, { ...options, headers, query })
  // A repetition may be refused just because the lost attempt has succeeded.
  if (answer.inDoubt && answer.status > 299) {
    const message = `a response was lost, so it is unknown whether the change has taken effect. The next attempt got status ${answer.status}.`
    throw new ClientError(message, { code: 'UNAVAILABLE', inDoubt: true })
  }
  expectSuccess(answer)
  if (indexOf(answer) > 0)
    lastWrite = { index: indexOf(answer), until: performance.now() + READ_MS }
  if (own) own.receipt = receiptOf(bodyOf(answer))
  return answer
}

/** Whether a change that has failed may have taken effect. */
export function isInDoubt(error: unknown): boolean {
  return error instanceof ClientError && error.inDoubt
}

export function statusOf(error: unknown): number | null {
  return error instanceof ClientError ? error.status : null
}

export function codeOf(error: unknown): string {
  return error instanceof ClientError ? error.code : ''
}

/** Whether a write has named the index of a rule or site that has another one by now. */
export function isOutdated(error: unknown): boolean {
  return (
    codeOf(error) === 'CONFLICT' &&
    errorsOf(error).some(({ field }) => field === OUTDATED_INDEX.field)
  )
}

/** Empty if the error names no fields. */
export function errorsOf(error: unknown): readonly FieldError[] {
  return error instanceof ClientError || error instanceof BadFields ? (error.errors ?? []) : []
}

/** The causes of a refusal that the same request with `?force=true` gets past. Empty for any other error. */
export function lossesOf(error: unknown): string[] {
  const findings = error instanceof ClientError ? (error.findings ?? []) : []
  const refusing = findings.filter(({ refuses }) => refuses)
  // The routes of sites have a code of their own for new backends that do not answer.
  const mayForce =
    codeOf(error) === 'SERVERS_SILENT' || refusing.every(({ severity }) => severity === 'confirm')
  return mayForce ? messagesOf(refusing) : []
}

export function describeError(error: unknown): string {
  return capitalize(messageOf(error))
}

export function messageOf(error: unknown): string {
  if (statusOf(error) === 412)
    return 'Somebody has changed this key meanwhile; nothing was written.'
  if (codeOf(error) === 'PROVE_PEER') {
    return 'This change needs a token, since you are on another host. Run the command on a host of the cluster, or create a token there with “raft-nginx acl add”.'
  }
  const message = error instanceof Error ? error.message : String(error)
  return message.replaceAll(`${ENDPOINT}: `, '').replace(/\.?\n/g, '. ')
}
