/**
 * `gather`: a question goes down the tree, and each tier merges the responses on their way up.
 *
 *     an edge ─ tunnel ─► a member ─► each voter ─► its children ─► their children
 *              `fleet`              `branch`       `branch`        `branch`
 */
import { randomUUID } from 'node:crypto'
import { Allowance } from '../../../lib/pure/allowance.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { NO_RESULT, type TreeResult, type TreeTopic } from '../../../platform/gather/tree.ts'
import type { Context } from './admissions.ts'
import { QUESTIONS_FROM_EDGES } from './limits.ts'
import { askVoters } from './members.ts'
import type { Child } from './neighbours.ts'
import type { Pool } from './pool.ts'
import { REQUEST_MS_MAX, type Request, within } from './requests.ts'

/** Kinds of request. On the wire. */
export const ASK_BRANCH = 'branch'
export const ASK_FLEET = 'fleet'

/** An edge is told this much less time than it has for its own response. */
const OWN_MARGIN_MS = 50
/** An edge that changes its parent may get a question twice, and must be counted once. */
const REMEMBERED_MAX = 128

interface Question {
  readonly id: string
  readonly topic: string
  readonly question: unknown
}

/** A question on this host. Its responses are either all parsed and merged, or all passed on, so `topic` is looked up once. */
interface Asking {
  readonly asked: Question
  readonly topic: TreeTopic<unknown, unknown> | undefined
  readonly withinMs: number
}

/** The merged response of some edges. A reply is a list of parts: one, unless the topic is unknown where it comes from. */
interface Part {
  readonly names: readonly string[]
  readonly value: unknown
}

export interface Ways {
  children(): Iterable<Child>
  readonly members: Pool
  /** For an edge. @returns null if no voter has replied */
  askVoter(request: Request): Promise<unknown>
}

export class Questions {
  readonly #context: Context
  readonly #ways: Ways
  readonly #topics = new Map<string, TreeTopic<unknown, unknown>>()
  readonly #seen = new Set<string>()
  /** what edges have asked of this voter, by JSON, until it is answered */
  readonly #forEdges = new Map<string, Promise<Part[]>>()
  readonly #allowance: Allowance

  constructor(context: Context, ways: Ways) {
    this.#context = context
    this.#ways = ways
    this.#allowance = new Allowance(QUESTIONS_FROM_EDGES, context.clock)
  }

  add(topic: TreeTopic<unknown, unknown>): void {
    this.#topics.set(topic.name, topic)
  }

  /** Never rejects. */
  async gather(topic: string, question: unknown, timeoutMs: number): Promise<TreeResult<unknown>> {
    const { isEdge, directory } = this.#context
    const roster = parsedOrNull(() => directory.edgeNames()) ?? []
    if (roster.length === 0) return NO_RESULT
    const withinMs = Math.min(timeoutMs, REQUEST_MS_MAX)
    const asked = { id: randomUUID(), topic, question }
    // Whoever asks is not away, and must get no unchecked response.
    const asking = { asked, topic: this.#topics.get(topic), withinMs }
    const parts = isEdge ? this.#askThroughVoter(asking) : this.#askFleet(asking)
    const [part] = await parts.catch(() => [])
    const answered = new Set(part?.names)
    return {
      value: part?.value ?? null,
      answered: [...answered].sort(),
      silent: roster.filter(name => !answered.has(name)).sort(),
    }
  }

  /** For the parent, or for another member. @throws if the request is malformed */
  async answerForBranch(body: unknown, withinMs: number): Promise<Part[]> {
    const asked = questionIn(body)
    if (this.#seen.has(asked.id)) return []
    this.#seen.add(asked.id)
    const [oldest = ''] = this.#seen
    if (this.#seen.size > REMEMBERED_MAX) this.#seen.delete(oldest)
    const asking = this.#forOthers(asked, withinMs)
    const parts = await Promise.all([this.#own(asking), this.#askChildren(asking)])
    return this.#merge(asking, parts.flat())
  }

  /** For an edge. Equal questions share one response. @returns null if edges ask too often @throws if the request is malformed */
  answerForFleet(body: unknown, withinMs: number): Promise<Part[]> | null {
    const { topic, question } = questionIn(body)
    const key = JSON.stringify([topic, question])
    const running = this.#forEdges.get(key)
    if (running !== undefined || !this.#allowance.take()) return running ?? null
    const parts = this.#askFleet(this.#forOthers({ id: randomUUID(), topic, question }, withinMs))
    const answer = parts.finally(() => this.#forEdges.delete(key))
    this.#forEdges.set(key, answer)
    return answer
  }

  async #askThroughVoter(asking: Asking): Promise<Part[]> {
    const { asked, withinMs } = asking
    const reply = await this.#ways.askVoter({ kind: ASK_FLEET, body: asked, withinMs })
    return this.#merge(asking, await this.#partsIn(reply, asking, { name: 'a voter', feeds: true }))
  }

  async #askFleet(asking: Asking): Promise<Part[]> {
    const { asked, withinMs } = asking
    const [own, replies] = await Promise.all([
      this.#askChildren(asking),
      askVoters(this.#context, this.#ways.members, { kind: ASK_BRANCH, body: asked, withinMs }),
    ])
    const others = await Promise.all(
      replies.map(({ name, reply }) => this.#partsIn(reply, asking, { name, feeds: true })),
    )
    return this.#merge(asking, [...own, ...others.flat()])
  }

  async #askChildren(asking: Asking): Promise<Part[]> {
    const { asked, withinMs } = asking
    const ask = async (child: Child): Promise<Part[]> => {
      const reply = await child.connection.request({ kind: ASK_BRANCH, body: asked, withinMs })
      return this.#partsIn(reply, asking, child)
    }
    return (await Promise.all([...this.#ways.children()].map(ask))).flat()
  }

  async #own({ asked: { question }, topic, withinMs }: Asking): Promise<Part[]> {
    const { isEdge, name: self, clock } = this.#context
    if (!isEdge || topic === undefined) return []
    const ms = Math.max(withinMs - OWN_MARGIN_MS, 0)
    const answer = async (): Promise<Part[]> => [
      { names: [self], value: await topic.own(topic.question(question), ms) },
    ]
    return (await within(clock, withinMs, answer())) ?? []
  }

  /** What a reply holds; nothing if any of it is wrong. */
  async #partsIn(
    reply: unknown,
    { asked, topic }: Asking,
    from: Pick<Child, 'name' | 'feeds'>,
  ): Promise<Part[]> {
    const { directory, isEdge, logger } = this.#context
    // The roster of an edge may lack the newest edges of another branch.
    const isKnown = (name: string): boolean =>
      from.feeds ? isEdge || directory.edge(name) !== null : name === from.name
    try {
      const parts = ((reply ?? []) as readonly Part[]).map(async ({ names, value }) => {
        if (names.length === 0 || !names.every(name => typeof name === 'string' && isKnown(name))) {
          throw new Error('it reports for an edge that is not below it in the tree')
        }
        return { names, value: topic === undefined ? value : await topic.parse(value, names) }
      })
      return await Promise.all(parts)
    } catch (error) {
      logger.warn(
        { err: error },
        `ignored an invalid response of ${from.name} to the query ${asked.topic}, so the result omits that edge and the edges connected through it`,
      )
      return []
    }
  }

  /** If two parts name the same edge, one is a lie. The one that speaks for fewer edges is kept. */
  async #merge({ asked: { question }, topic }: Asking, all: readonly Part[]): Promise<Part[]> {
    const names = new Set<string>()
    const parts = [...all]
      .sort((a, b) => a.names.length - b.names.length)
      .filter(part => {
        const isNew = part.names.every(each => !names.has(each))
        if (isNew) for (const each of part.names) names.add(each)
        return isNew
      })
    if (topic === undefined || parts.length < 2) return parts
    const values = parts.map(({ value }) => value)
    return [{ names: [...names], value: await topic.merge(values, topic.question(question)) }]
  }

  #forOthers(asked: Question, withinMs: number): Asking {
    const topic = this.#topics.get(asked.topic)
    return { asked, topic: topic?.isAway?.() ? undefined : topic, withinMs }
  }
}

/** @throws TypeError */
function questionIn(body: unknown): Question {
  const { id, topic, question = null } = body as Partial<Record<keyof Question, unknown>>
  if (typeof id !== 'string' || id.length > 64 || typeof topic !== 'string') {
    throw new TypeError('a query needs an id and a topic')
  }
  return { id, topic, question }
}
