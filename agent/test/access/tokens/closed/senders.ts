/** Sends a list of requests as another host, as a user of a host, or from within a module. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type InstalledHost, NODE, type User } from './installed-host.ts'

export interface Request {
  readonly method: string
  readonly path: string
  readonly body?: string
}

/** Options of `http.request`. */
export interface Destination {
  readonly host?: string
  readonly port?: number
  readonly socketPath?: string
  readonly protocol?: 'https:'
  readonly headers?: Readonly<Record<string, string>>
}

export interface Response {
  /** 0: the connection ended without a response, and `body` has the error */
  readonly status: number
  /** its beginning; empty for a stream of events */
  readonly body: string
  /** `agent`, or `nginx` for a memory read or a refusal of its own */
  readonly by: string
}

export type Job = readonly [Destination, readonly Request[]]

/** @returns the responses of each job */
export type Sender = (jobs: readonly Job[]) => Promise<Response[][]>

/** As text, because other users and a module run it. */
const SEND_ALL = `
import http from 'node:http'
import https from 'node:https'
import { json } from 'node:stream/consumers'
const send = (to, { method, path, body = '' }) => new Promise(resolve => {
  const headers = { ...to.headers, ...(body && { 'Content-Type': 'application/json' }) }
  if (method !== 'GET') headers['Content-Length'] = Buffer.byteLength(body)
  const options = { ...to, method, path, headers, rejectUnauthorized: false, timeout: 60000 }
  const request = (to.protocol ? https : http).request(options, response => {
    let text = ''
    const by = response.headers['x-raft-served-by'] ?? (response.headers['x-raft-term'] ? 'agent' : 'nginx')
    const end = () => resolve({ status: response.statusCode, by, body: text.slice(0, 300) })
    response.on('data', chunk => { text += chunk }).on('error', end).on('close', end)
    if (/event-stream/.test(response.headers['content-type'])) response.destroy()
  })
  request.on('timeout', () => request.destroy())
  request.on('error', error => resolve({ status: 0, by: '', body: String(error.code) })).end(body)
})
const sendAll = jobs => Promise.all(jobs.map(async ([to, requests]) => {
  const responses = []
  for (const request of requests) responses.push(await send(to, request))
  return responses
}))`

const PROGRAM = `${SEND_ALL}
console.log(JSON.stringify(await sendAll(await json(process.stdin))))`

export function userOf(host: InstalledHost, user: User): Sender {
  const command = [NODE, '--input-type=module', '--eval', PROGRAM]
  return async jobs => JSON.parse(await host.run(user, command, JSON.stringify(jobs)))
}

const MODULE = `${SEND_ALL}
import { Hono } from 'hono'
import { defineMachine } from 'raft-nginx/machine'
export default defineMachine({
  name: 'sender',
  migrations: ['CREATE TABLE t (n)'],
  commands: { add() {} },
  routes: () => new Hono()
    .post('/jobs/query', async c => c.json(await sendAll(await c.req.json())))
    .all('/private', c => c.text('private')),
})`

/** As a pipeline does, so the sweep also shows what the code of a token with `deploy:NAME` gets. */
export async function deploySender(voter: InstalledHost): Promise<void> {
  const file = join(voter.places.config, '../../sender.mjs')
  writeFileSync(file, MODULE)
  const { secret } = JSON.parse(await voter.ask('acl', 'add', '--allow', 'deploy:sender'))
  await voter.ask('machine', 'deploy', file, `--token=${secret}`)
}

/** A path that ends in `/query` is served by the node that gets it. @param token lets the test call the module, which does not use it */
export function moduleOf(host: InstalledHost, token: string): Sender {
  const sendOne = async (job: Job): Promise<Response[]> => {
    const response = await fetch(`http://${host.address}:8100/fsm/sender/jobs/query`, {
      method: 'POST',
      headers: { 'X-Consul-Token': token },
      body: JSON.stringify([job]),
    })
    if (!response.ok) throw new Error(`the module sent nothing: ${await response.text()}`)
    return ((await response.json()) as Response[][]).flat()
  }
  return jobs => Promise.all(jobs.map(sendOne))
}
