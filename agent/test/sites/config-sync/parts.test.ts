// tier: rest

/** What files in parts cost the store. revisions.test.ts has the commands and the companion. */
import { randomBytes } from 'node:crypto'
import t from 'tap'
import type { Context } from '../../../src/cli/context.ts'
import { sendEdits } from '../../../src/sites/config-sync/cli/push.ts'
import { hashOf } from '../../../src/sites/config-sync/revisions/files.ts'
import { wholeContent } from '../../../src/sites/config-sync/revisions/parts.ts'
import { partsRequest, pushRequest } from '../../../src/sites/config-sync/revisions/requests.ts'
import { Revisions } from '../../../src/sites/config-sync/revisions/revisions.ts'
import { SimulatedNode } from '../../server/http/simulated-node.ts'
import { longTest } from '../../tier.ts'

t.setTimeout(300_000)

const MIB = 2 ** 20

class MeasuredNode extends SimulatedNode {
  largestEntry = 0

  override propose(command: Uint8Array) {
    this.largestEntry = Math.max(this.largestEntry, command.length)
    return super.propose(command)
  }
}

function leader() {
  const node = new MeasuredNode()
  const gather = { topic: () => {} }
  const revisions = new Revisions('nginx/', { node, gather } as never)
  const origin = { author: { kind: 'unknown', name: '', host: 'a' } } as const
  const requester = { origin, tokenName: null, secret: null, mayWrite: () => true }
  const send = async ({ body }: { body: string }) => {
    await revisions.storeParts(partsRequest.parse(JSON.parse(body)))
    return { status: 200, headers: {}, body: Buffer.from('{}') }
  }
  const context = { client: { send } } as unknown as Context
  const push = (content: Buffer) => {
    const stored = { prefix: 'nginx/', index: 0, rows: [], files: new Map() }
    return sendEdits(context, { stored, edits: new Map([['files/a', content]]) }, edits => {
      const files = [...edits].map(([name, value]) => ({
        name,
        content: value?.toString('base64'),
      }))
      return revisions.push(pushRequest.parse({ files, force: true }), requester)
    })
  }
  return { node, revisions, push }
}

t.test('no log entry is large', async t => {
  const { node, revisions, push } = leader()
  const first = randomBytes(7 * MIB)
  await push(first)
  const stub = (await revisions.store.keys()).files.get('files/a') ?? Buffer.alloc(0)
  t.ok((await wholeContent(stub, revisions.store.parts.read))?.equals(first))
  t.ok(node.largestEntry < 300_000, `${node.largestEntry} bytes`)
})

t.test('small parts that no push uses are limited by their number', async t => {
  const { revisions } = leader()
  const upload = async () => {
    for (let request = 0; request < 52; request++) {
      const part = () => ({ sha256: randomBytes(32).toString('hex'), number: 0, content: 'SwQA' })
      await revisions.storeParts({ parts: Array.from({ length: 100 }, part) })
    }
  }
  await t.rejects(upload(), /5000 parts/)
})

longTest('old revisions with large files are dropped, and their parts', async t => {
  const { revisions, push } = leader()
  const first = Buffer.alloc(7 * MIB, 'first')
  await push(first)
  for (let version = 0; version < 9; version++) await push(Buffer.alloc(32 * MIB, version))
  await revisions.recordPlainWrites()
  t.strictSame(
    (await revisions.log()).map(({ number }) => number),
    [10, 9, 8, 7, 6, 5, 4, 3],
  )
  t.equal(await revisions.store.parts.read(hashOf(first), 0), null)
})
