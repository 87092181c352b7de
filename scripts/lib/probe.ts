/** Connections and HTTP requests to servers that may not answer. */

import { once } from 'node:events'
import { connect, type NetConnectOpts } from 'node:net'

export interface Answer {
  readonly status: number
  readonly body: string
}

const TIMEOUT_MS = 1_000

export interface Probe {
  readonly method?: string
  readonly body?: string
  readonly timeoutMs: number
}

/** @returns null if there is no response in time */
export async function probe(
  url: string,
  { timeoutMs = TIMEOUT_MS, ...init }: Partial<Probe> = {},
): Promise<Answer | null> {
  return ask(url, { timeoutMs, ...init }).catch(() => null)
}

/** @throws Error if there is no response in time */
export async function ask(url: string, { timeoutMs, ...init }: Probe): Promise<Answer> {
  const headers = { Connection: 'close' }
  const answer = await fetch(url, { ...init, signal: AbortSignal.timeout(timeoutMs), headers })
  return { status: answer.status, body: await answer.text() }
}

export async function acceptsConnections(address: NetConnectOpts): Promise<boolean> {
  const socket = connect(address)
  try {
    await once(socket, 'connect')
    return true
  } catch {
    return false
  } finally {
    socket.destroy()
  }
}
