/** The visitors of one gateway in the soak. */

import { once } from 'node:events'
import { Agent, get, type IncomingMessage } from 'node:http'
import type { Socket } from 'node:net'
import { text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { messageOf } from '../../../../agent/src/shared/lib/error-message.ts'
import { codeOf } from '../../../../agent/src/shared/os/files.ts'
import type { NodePlace } from '../../../lib/layout.ts'
import { pagePort } from '../fleet.ts'
import { HEADER } from '../rule-sets.ts'
import { DOWNLOAD, HOST, PAGE, PAGE_PATH } from '../visitors.ts'
import { CLIENT_HEADER, SLOW_BYTES, type SoakOrigin, TURN_HEADER } from './origin.ts'
import type { Run } from './run.ts'

const REQUEST_PAUSE_MS = 25
const MESSAGE_PAUSE_MS = 500
const SHORT_WEBSOCKET_MS = 90_000
const SILENCE_MS = 30_000
/** An unmasked text frame. */
const MESSAGE = Buffer.from([0x81, 1, 0x2a])

export interface ClientCounts {
  requests: number
  streams: number
  /** requests on a connection that nginx closed at that moment, before it had passed them on */
  readonly races: {
    readonly node: NodePlace
    readonly atMs: number
    readonly isRepeated: boolean
  }[]
}

interface Scene {
  readonly run: Run
  readonly node: NodePlace
  readonly origin: SoakOrigin
  readonly counts: ClientCounts
}

/** Two keepalive clients, one WebSocket for the whole time, shorter ones in a row, and slow downloads in a row. */
export async function visit(scene: Scene): Promise<void> {
  const { run, node, counts } = scene
  const streams = (name: string, stream: () => Promise<void>): Promise<void> =>
    run.repeat(MESSAGE_PAUSE_MS, async () => {
      counts.streams++
      await stream().catch(error => run.note('cut', `${node.id}, ${name}: ${messageOf(error)}`))
    })
  await Promise.all([
    keepAlive(scene, true),
    keepAlive(scene, false),
    streams('long WebSocket', () => talk(scene, run.lengthMs)),
    streams('WebSocket', () => talk(scene, SHORT_WEBSOCKET_MS)),
    streams('download', () => download(node)),
  ])
}

function targetOf(node: NodePlace, path: string, headers: Readonly<Record<string, string>> = {}) {
  return { host: '127.0.0.1', port: pagePort(node), path, headers: { host: HOST, ...headers } }
}

/** @param repeats whether it sends a request again after the race, as browsers do */
async function keepAlive({ run, node, origin, counts }: Scene, repeats: boolean): Promise<void> {
  const agent = new Agent({ keepAlive: true, maxSockets: 1 })
  const client = `${node.id}-${repeats}`
  const send = async (turn: string): Promise<'answered' | 'race'> => {
    const target = targetOf(node, PAGE_PATH, { [CLIENT_HEADER]: client, [TURN_HEADER]: turn })
    const request = get({ ...target, agent, signal: AbortSignal.timeout(SILENCE_MS) })
    try {
      const [response] = (await once(request, 'response')) as [IncomingMessage]
      request.on('error', () => undefined)
      const hasHeader = response.headers[HEADER.name.toLowerCase()] === HEADER.value
      if ((await text(response)) === PAGE && response.statusCode === 200 && hasHeader)
        return 'answered'
      throw new Error(`status ${response.statusCode}${hasHeader ? '' : ' without the header'}`)
    } catch (error) {
      const isClosed = request.reusedSocket && ['ECONNRESET', 'EPIPE'].includes(codeOf(error) ?? '')
      if (isClosed && origin.arrived.get(client) !== turn) return 'race'
      throw error
    }
  }
  await run.repeat(REQUEST_PAUSE_MS, async turn => {
    counts.requests++
    try {
      if ((await send(`${turn}`)) === 'answered') return
      counts.races.push({ node, atMs: run.ms, isRepeated: repeats })
      if (repeats) await send(`${turn}`)
    } catch (error) {
      run.note('lost', `${node.id}, keepalive connection: ${messageOf(error)}`)
    }
  })
  agent.destroy()
}

async function talk({ run, node }: Scene, lengthMs: number): Promise<void> {
  const target = targetOf(node, '/socket', { connection: 'Upgrade', upgrade: 'websocket' })
  const socket = await new Promise<Socket>((resolve, reject) => {
    get({ ...target, agent: false, timeout: SILENCE_MS })
      .on('upgrade', (_, upgraded) => resolve(upgraded))
      .on('response', response => reject(new Error(`status ${response.resume().statusCode}`)))
      .on('timeout', () => reject(new Error('no response')))
      .on('error', reject)
  })
  const beganMs = run.ms
  const echoes = socket[Symbol.asyncIterator]()
  socket
    .on('error', () => undefined)
    .setTimeout(SILENCE_MS, () => socket.destroy(new Error('silent')))
  try {
    for (; !run.isOver && run.ms < beganMs + lengthMs; await sleep(MESSAGE_PAUSE_MS)) {
      socket.write(MESSAGE)
      const { done, value } = await echoes.next()
      if (done || !MESSAGE.equals(value))
        throw new Error(`closed after ${Math.round((run.ms - beganMs) / 1000)} s`)
    }
  } finally {
    socket.destroy()
  }
}

async function download(node: NodePlace): Promise<void> {
  const request = get({ ...targetOf(node, DOWNLOAD.path), agent: false, timeout: SILENCE_MS })
  request.on('timeout', () => request.destroy(new Error('silent'))).on('error', () => undefined)
  const [response] = (await once(request, 'response')) as [IncomingMessage]
  const { length } = await text(response)
  if (length !== SLOW_BYTES) throw new Error(`status ${response.statusCode}, ${length} bytes`)
}
