/** A tree without sockets, for tests of features. Questions and answers pass through JSON and `parse`, as on the wire. */
import type {
  NoticeListener,
  Tree,
  TreePosition,
  TreeTopic,
} from '../../../src/platform/gather/tree.ts'

interface Host {
  readonly parent: string | null
  readonly topics: Map<string, TreeTopic<unknown, unknown>>
  readonly listeners: Map<string, NoticeListener>
}

const overWire = (value: unknown): unknown => JSON.parse(JSON.stringify(value ?? null))

export class MemoryTree {
  /** Edges that are in the roster but not connected. Those below them are cut off too. */
  readonly off = new Set<string>()
  readonly #hosts = new Map<string, Host>()

  /** @param parent null: a member */
  add(name: string, parent: string | null = null): Tree {
    const host: Host = { parent, topics: new Map(), listeners: new Map() }
    this.#hosts.set(name, host)
    return {
      isEdge: parent !== null,
      hasEdges: () => this.#edges().length > 0,
      edgeNames: () => this.#edges(),
      inRoster: other => (this.#hosts.get(other)?.parent ?? null) !== null,
      parent: () => (this.off.has(name) ? null : parent),
      children: () => this.#childrenOf(name),
      topic: topic => {
        host.topics.set(topic.name, topic)
        return (question, timeoutMs) => this.#gather(topic, question, timeoutMs)
      },
      positions: async () => {
        const positions = this.#positions()
        return parent === null || positions.has(name) ? positions : null
      },
      onApplicant: () => {},
      send: () => Promise.reject(new Error('a tree in memory has no tunnels')),
      notices: (channel, listener) => {
        host.listeners.set(channel, listener)
        const at = (other: string | null) => this.#hosts.get(other ?? '')?.listeners.get(channel)
        const toChild = (child: string, notice: Uint8Array): void => {
          if (this.#childrenOf(name).includes(child)) at(child)?.fromParent?.(notice)
        }
        return {
          toChild,
          toChildren: notice => {
            for (const child of this.#childrenOf(name)) toChild(child, notice)
          },
          toParent: notice => {
            const feeds = this.#childrenOf(name).length > 0
            if (!this.off.has(name)) at(parent)?.fromChild?.(notice, { name, feeds })
          },
        }
      },
    }
  }

  async #gather<Question, Answer>(
    topic: TreeTopic<Question, Answer>,
    question: Question,
    ms: number,
  ) {
    const answers = new Map<string, Answer>()
    const ask = async (name: string): Promise<void> => {
      const there = this.#hosts.get(name)?.topics.get(topic.name)
      if (there === undefined) return
      const answer = await there.own(there.question(overWire(question)), ms)
      answers.set(name, topic.parse(overWire(answer), [name]))
    }
    await Promise.allSettled([...this.#positions().keys()].map(ask))
    const all = [...answers.values()]
    return {
      value: all.length > 1 ? topic.merge(all, question) : (all[0] ?? null),
      answered: [...answers.keys()].sort(),
      silent: this.#edges().filter(name => !answers.has(name)),
    }
  }

  #positions(): Map<string, TreePosition> {
    const positions = new Map<string, TreePosition>()
    const descend = (parent: string, root: string, depth: number): void => {
      for (const child of this.#childrenOf(parent)) {
        positions.set(child, { parent, root, depth, roundTripMs: 0 })
        descend(child, root, depth + 1)
      }
    }
    for (const [name, { parent }] of this.#hosts) if (parent === null) descend(name, name, 1)
    return positions
  }

  #edges(): string[] {
    return [...this.#hosts.keys()].filter(name => this.#hosts.get(name)?.parent !== null).sort()
  }

  #childrenOf(parent: string): string[] {
    return this.#edges().filter(
      name => this.#hosts.get(name)?.parent === parent && !this.off.has(name),
    )
  }
}
