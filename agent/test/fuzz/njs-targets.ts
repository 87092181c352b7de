import { metadataOf, rawValue, rowJson } from '../../../njs/src/memory-reads/consul-row.ts'
import { canonicalKey } from '../../../njs/src/memory-reads/shared-dict.ts'
import { parseBriefStatus, routeWrite, wasNotSent } from '../../../njs/src/write-route.ts'
import { encodeKey, encodeRow } from '../../src/keys/memory-reads/rows.ts'
import { percentDecode } from '../../src/lib/os/buffers.ts'
import type { Target } from './target.ts'

const BRIEF = {
  me: { id: 'node0' },
  leader: { id: 'node1', http: '10.0.0.1:8185', gateway: 'https://one.example/' },
}
/** Characters that nginx may use in a variable, header or address. */
const SAFE = /^[\x21-\x7e]*$/

/** Functions of nginx's scripts that parse data from outside. */
export function njsTargets(): readonly Target[] {
  const briefs = [
    BRIEF,
    { ...BRIEF, leader: null },
    { ...BRIEF, leader: { ...BRIEF.leader, gateway: null } },
  ]
  const keys = ['plain', 'a%2Fb', 'a%2fb~%7e', '%C3%A9', '%00x', 'a/b.c-d_e', '%25%2525', "a'b(c)"]
  const rows = [
    row('text'),
    row(''),
    row(Buffer.from([0xff, 0, 1])),
    row('x', 'me', 'text/plain, a'),
  ]
  return [
    {
      name: 'briefs',
      seeds: bytesOf(briefs.map(each => JSON.stringify(each))),
      take: takeBrief,
      width: 1,
    },
    { name: 'spellings', seeds: bytesOf(keys), take: takeSpelling, width: 1 },
    { name: 'rows', seeds: bytesOf(rows), take: takeRow, width: 1 },
    {
      name: 'bytes sent',
      seeds: bytesOf(['246 : 0', '0', '', '12, 0', '7']),
      take: takeSent,
      width: 1,
    },
  ]
}

function row(value: string | Buffer, session = '', contentType = ''): string {
  const about = { createIndex: 3, modifyIndex: 7, lockIndex: 1, flags: 5n, session, contentType }
  return encodeRow(Buffer.from(value), about as never)
}

function bytesOf(texts: readonly string[]): Uint8Array[] {
  return texts.map(text => Buffer.from(text))
}

/** Whatever the agent answers, nginx must never get text that could end a header or an address. */
function takeBrief(bytes: Uint8Array): void {
  const status = parseBriefStatus(200, Buffer.from(bytes).toString())
  if (status === null) return
  for (const mode of ['proxy', 'redirect']) {
    const question = { status, mode, members: 'node1=10.0.0.1:8185', target: '/key/a%2Fb' }
    const route = routeWrite(question)
    const told = route.kind === 'none' ? '' : route.kind === 'redirect' ? route.url : route.name
    if (!SAFE.test(told))
      throw new Error(`a route contains unsafe characters: ${JSON.stringify(told)}`)
  }
}

/**
 * nginx and the agent must encode a key in the same way, and encoding it again must not change it.
 */
function takeSpelling(bytes: Uint8Array): void {
  const raw = Buffer.from(bytes).toString('latin1')
  if (!SAFE.test(raw)) return
  const key = percentDecode(raw)
  if (key === null) return
  const spelling = canonicalKey(raw)
  if (spelling !== encodeKey(key))
    throw new Error(`${raw}: nginx encodes it as ${spelling}, the agent as ${encodeKey(key)}`)
  if (canonicalKey(spelling) !== spelling) throw new Error(`${raw}: encoding it twice changes it`)
}

/**
 * Only the agent writes rows. Invalid rows must not stop the script, and valid ones must be read as
 * written.
 */
function takeRow(bytes: Uint8Array): void {
  const text = Buffer.from(bytes).toString()
  const about = metadataOf(text)
  rawValue(text)
  if (about !== null) rowJson('key', text, about)
  const stored = encodeRow(bytes, null)
  if (!Buffer.from(rawValue(stored)).equals(bytes))
    throw new Error('the value that was read differs from the written one')
}

function takeSent(bytes: Uint8Array): void {
  const text = Buffer.from(bytes).toString()
  const last = text.split(/[,:]/).at(-1)?.trim()
  if (wasNotSent(text) !== (last === '' || last === '0')) throw new Error(JSON.stringify(text))
}
