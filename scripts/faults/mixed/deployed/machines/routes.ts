/**
 * The counters with Hono routes. Odd and even versions encode commands and snapshots differently. A version restores both kinds
 * of snapshot, but runs only commands that it has made itself.
 */

import { Hono } from 'hono'
import type { MemoryMachine } from 'raft-nginx/machine'
import { type Counters, countOf, type Ending, type Increment, increment } from './counters.ts'

interface Encoding {
  encodeCommand(command: Increment): string
  decodeCommand(text: string): Increment
  encodeState(counters: Counters): string
}

const AS_JSON: Encoding = {
  encodeCommand: command => JSON.stringify(command),
  decodeCommand: text => JSON.parse(text) as Increment,
  encodeState: counters => JSON.stringify([...counters]),
}

const AS_WORDS: Encoding = {
  encodeCommand: ({ counter, id, ending, padding }) => [ending, id, counter, padding].join(' '),
  decodeCommand(text) {
    const [ending, id = '', counter = '', padding = ''] = text.split(' ')
    return { counter, id, ending: ending as Ending, padding }
  },
  encodeState: counters => [...counters].map(entry => entry.flat().join(' ')).join('\n'),
}

function decodeState(text: string): Counters {
  if (text.startsWith('[')) return new Map(JSON.parse(text) as [string, string[]][])
  const lines = text === '' ? [] : text.split('\n')
  return new Map(lines.map(line => line.split(' ')).map(([name = '', ...ids]) => [name, ids]))
}

export function machineOf(version: number): MemoryMachine {
  const encoding = version % 2 === 0 ? AS_JSON : AS_WORDS
  const prefix = `${version}:`
  let counters: Counters = new Map()
  return {
    name: 'counters',
    apply(command) {
      const text = textOf(command)
      if (!text.startsWith(prefix)) throw new Error('a command of another version')
      return bytesOf(`${increment(counters, encoding.decodeCommand(text.slice(prefix.length)))}`)
    },
    query(query) {
      const counter = textOf(query)
      return bytesOf(JSON.stringify(counter === '' ? [...counters] : countOf(counters, counter)))
    },
    snapshot: () => bytesOf(encoding.encodeState(counters)),
    restore(state) {
      counters = decodeState(textOf(state))
    },
    routes: host =>
      new Hono()
        .post('/increment', async c => {
          const requested = await c.req.text()
          const command = prefix + encoding.encodeCommand(JSON.parse(requested) as Increment)
          return c.body(await host.propose(c.req.raw, bytesOf(command), bytesOf(requested)))
        })
        .get('/count', async c =>
          c.body(await host.query(c.req.raw, bytesOf(c.req.query('counter') ?? ''))),
        )
        .get('/all', async c => c.body(await host.query(c.req.raw, bytesOf('')))),
  }
}

function bytesOf(text: string): Uint8Array {
  return new TextEncoder().encode(text)
}

function textOf(bytes: Uint8Array): string {
  return new TextDecoder().decode(bytes)
}
