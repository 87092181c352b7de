/** Carries out the calls of one process of the site manager (remote-store.ts), and ends what that process leaves behind. */

import type { Channel } from '../../lib/children/channel.ts'
import type { Cancel } from '../../lib/os/clock.ts'
import { assert } from '../../lib/pure/assert.ts'
import type { AskTree, Notices } from '../../platform/gather/tree.ts'
import type { Agent } from '../../server/feature.ts'
import type { SiteManagerEnd, StoreEnd } from './protocol.ts'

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
