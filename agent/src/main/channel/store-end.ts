/** Carries out the calls of one process of the site manager (remote-store.ts), and ends what that process leaves behind. */
import type { Channel } from '../../lib/children/channel.ts'
import type { Cancel } from '../../lib/os/clock.ts'
import { clusterClock } from '../../lib/os/cluster-clock.ts'
import { assert } from '../../lib/pure/assert.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import type { AskTree, Notices } from '../../platform/gather/tree.ts'
import { cachedUntilChange } from '../../platform/records.ts'
import type { Agent } from '../../server/feature.ts'
import type { Store } from '../../server/site-manager/interface.ts'
import type { KvAnswer, KvQuery } from '../../store/api/kv/query.ts'
import type { SiteManagerEnd, StoreCopy, StoreEnd } from './protocol.ts'

export interface Connection {
  channel(): Channel<SiteManagerEnd, StoreEnd>
  /** Whether the process responds. */
  isRunning(): boolean
  /** Whether the process had seen the present term and tokens when it sent the message that is being handled. */
  isCurrent(): boolean
  /** Aborted when the process has ended. */
  readonly ended: AbortSignal
}

type LentAgent = Pick<Agent, 'node' | 'clientNode' | 'engine' | 'peers' | 'tree'>

export function storeCalls(agent: LentAgent, connection: Connection) {
  const { node, clientNode, engine, peers, tree } = agent
  const running = new Map<number, Cancel>()
  connection.ended.addEventListener('abort', () => {
    for (const cancel of running.values()) cancel()
  })
  return {
    // A write was planned, and its author's rights were checked, with the copy that the site manager had then.
    propose: async (command, isForClient) =>
      connection.isCurrent()
        ? (isForClient ? clientNode : node).propose(command)
        : { kind: 'overloaded' },
    query: query => node.query(query),
    readBarrier: timeoutMs => node.readBarrier(timeoutMs),
    waitApplied: (index, timeoutMs) => node.waitApplied(index, timeoutMs),
    listen(id, target) {
      if (engine.kind !== 'keys') return
      const tell = (first: number) => connection.channel().tell('keysChanged', id, first)
      // The caller is the applier, which must not run a listener's work.
      running.set(
        id,
        engine.changes.listen(target, first => queueMicrotask(() => tell(first))),
      )
    },
    send(id, way, { to, body, ...request }) {
      const send = way === 'tree' ? tree.send : peers.send
      assert(send !== null, 'without credentials, the site manager sends its requests itself')
      const cancelled = new AbortController()
      running.set(id, () => cancelled.abort())
      return send(to, { ...request, signal: cancelled.signal }, body).finally(() =>
        running.delete(id),
      )
    },
    cancel(id) {
      running.get(id)?.()
      running.delete(id)
    },
    notify: (to, notice) => peers.notify(to, notice),
    ...treeCalls(agent, connection),
  } satisfies Partial<StoreEnd>
}

function treeCalls({ tree }: LentAgent, { channel, isRunning }: Connection) {
  const topics = new Map<string, AskTree<unknown, unknown>>()
  const notices = new Map<string, Notices>()
  return {
    positions: timeoutMs => tree.positions(timeoutMs),
    addTopic(name) {
      const ask = tree.topic<unknown, unknown>({
        name,
        question: json => json,
        own: () => assert(false, 'a member gives no response of its own'),
        parse: (json, names) => channel().call('parseAnswer', name, json, names),
        merge: (answers, question) => channel().call('mergeAnswers', name, answers, question),
        isAway: () => !isRunning(),
      })
      topics.set(name, ask)
    },
    askTree(name, question, timeoutMs) {
      const ask = topics.get(name)
      assert(ask !== undefined, 'a topic is added before it is asked')
      return ask(question, timeoutMs)
    },
    openNotices(name) {
      const opened = tree.notices(name, {
        fromChild(notice, { name: child, feeds }) {
          if (channel().isCongested) return
          channel().tell('noticeOfChild', name, notice, { name: child, feeds })
        },
      })
      notices.set(name, opened)
    },
    notifyChildren(name, child, notice) {
      if (child === null) notices.get(name)?.toChildren(notice)
      else notices.get(name)?.toChild(child, notice)
    },
  } satisfies Partial<StoreEnd>
}

/** All records of access/tokens/acl.ts. */
const TOKEN_RECORDS: KvQuery = {
  kind: 'rows',
  scope: { kind: 'prefix', bytes: Buffer.from('\0acl/') },
}

type CopiedAgent = Pick<Agent, 'node' | 'engine' | 'roster' | 'tree'> &
  Pick<Store, 'memoryReadsState'>

/** Makes the prefaces that keep the `CopyOfStore` of one process of the site manager up to date. */
export class CopySender {
  readonly stop: Cancel
  readonly #agent: CopiedAgent
  /** The records of the tokens, and a text that differs after each change of them. @throws like `query` */
  readonly #tokens: () => { readonly records: KvAnswer | null; readonly version: string }
  #sent: { ledger: unknown; term: number; tokens: string } | null = null
  #epoch = 0
  /** Null: the next copy has the whole roster. */
  #changedEdges: Set<string> | null = null

  constructor(agent: CopiedAgent) {
    const { engine, roster } = agent
    this.#agent = agent
    this.#tokens =
      engine.kind === 'keys'
        ? cachedUntilChange(engine.changes, () => {
            const records = engine.stateMachine.query(TOKEN_RECORDS) as KvAnswer
            return { records, version: versionOf(records) }
          })
        : () => ({ records: null, version: '' })
    this.stop = roster.onChange(names => {
      if (names === null) this.#changedEdges = null
      for (const name of names ?? []) this.#changedEdges?.add(name)
    })
  }

  /** Whether the term and the tokens are still those of the copy with this epoch. */
  isCurrent(epoch: number): boolean {
    const { term } = this.#agent.node.status()
    const { version } = this.#readTokens()
    return epoch === this.#epoch && term === this.#sent?.term && version === this.#sent.tokens
  }

  next(): StoreCopy {
    const { node, engine, tree } = this.#agent
    const current = node.status()
    // These are getters, which a clone leaves out.
    const { ledger, links, snapshots } = current
    const chain = parsedOrNull(() => current.chain) ?? { index: current.appliedIndex, hash: '' }
    const status = { ...current, ledger: undefined, links, snapshots, chain }
    const { records, version } = this.#readTokens()
    const before = this.#sent
    this.#sent = { ledger, term: status.term, tokens: version }
    if (status.term !== before?.term || version !== before.tokens) this.#epoch++
    const feed = engine.kind === 'keys' ? engine.changes : null
    const roster = parsedOrNull(() => this.#rosterChanges())
    return {
      epoch: this.#epoch,
      status,
      reservedKeysVersion: feed?.reservedKeysVersion ?? 0,
      logTimeMs: feed?.logTimeMs ?? 0,
      clock: clusterClock.share(),
      children: tree.children(),
      memoryReadsState: this.#agent.memoryReadsState(),
      ...(ledger !== before?.ledger && { ledger }),
      ...(version !== before?.tokens && { tokens: records }),
      ...(roster && { roster }),
    }
  }

  /** They cannot be read while a snapshot replaces the data. */
  #readTokens(): { readonly records: KvAnswer | null; readonly version: string } {
    return parsedOrNull(this.#tokens) ?? { records: null, version: 'unreadable' }
  }

  /** @throws while the roster cannot be read; the changes are then sent later */
  #rosterChanges(): StoreCopy['roster'] {
    const { roster } = this.#agent
    const names = this.#changedEdges
    if (names?.size === 0) return undefined
    const edges = new Map(
      names === null ? roster.all() : [...names].map(name => [name, roster.get(name)]),
    )
    this.#changedEdges = new Set()
    return { isWhole: names === null, edges }
  }
}

/** A deletion lowers the number of records, and any other change raises the highest index. */
function versionOf(records: KvAnswer): string {
  const rows = (records.kind === 'rows' && records.rows) || []
  return `${rows.length} ${rows.reduce((highest, row) => Math.max(highest, row.modifyIndex), 0)}`
}
