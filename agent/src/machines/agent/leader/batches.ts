/**
 * Sends requests to the leader together, since an HTTP request between agents costs several times as much as a command.
 * Their answers come back as each is ready, so a slow one holds up no other.
 */

import type { IncomingMessage } from 'node:http'
import { createInterface } from 'node:readline'
import { finished } from 'node:stream/promises'
import { SystemClock } from '../../../lib/os/clock.ts'
import { oneAtATime } from '../../../lib/os/one-at-a-time.ts'
import type { AgentAddress } from '../../../platform/agent-client.ts'
import type { Api } from '../../../platform/http/exchange.ts'
import { OUTCOME_PROBLEMS } from '../../../platform/http/reply.ts'
import { Batching } from '../../../store/node/batching.ts'
import { UNAVAILABLE } from '../../shared/client-problems.ts'
import type { Answer } from '../requests/requests.ts'
import {
  ANSWER_HEADER,
  BATCH_REQUESTS_MAX,
  type BatchAnswer,
  type EndedRoute,
  receivedVerdict,
} from './leader-protocol.ts'
import { type Forwarded, headOf, ParkedFetcher, postToLeader, type Uploader } from './to-leader.ts'

/** A batch takes no further request once it has about this size. */
const BATCH_BYTES = 256 * 1024
/** The notice that a route has ended travels with the next batch. If none leaves within this time, an empty batch carries it. */
const ENDED_WAIT_MS = 20

interface Item extends Forwarded {
  settle(answer: Answer | Promise<Answer>): void
}

/**
 * The requests for one POST, which is unrelated to a batch of commands. The leader checks the POST's token, so they share one
 * token.
 */
interface ForwardedBatch {
  readonly api: Api
  readonly to: AgentAddress
  readonly token: string | null
  readonly items: Item[]
  bytes: number
}

export class LeaderBatches {
  readonly #parked = new ParkedFetcher()
  /** The unsent batches to which requests can be added, by their token. */
  readonly #open = new Map<string | null, ForwardedBatch>()
  readonly #unsent: ForwardedBatch[] = []
  readonly #ended: EndedRoute[] = []
  readonly #batching = new Batching(new SystemClock(), () => this.#sendIfDue(), 'forwarded')
  readonly #oneUpload = oneAtATime()
  /** The requests in `#unsent`. */
  #waiting = 0
  /** The requests that the leader has yet to answer, except uploads. */
  #underWay = 0
  #isCheckDue = false

  /** Adds the request to a batch, and resolves with the head of its response. The answer is 421 if nothing has left this host. */
  send(api: Api, to: AgentAddress, forwarded: Forwarded): Promise<Answer> {
    if (forwarded.client.isUpload)
      return new Promise(settle => this.#sendUpload(api, to, { settle, ...forwarded }))
    const batch = this.#batchFor(api, to, forwarded.token)
    const { body, path, search, headers } = forwarded.request
    batch.bytes += headers.reduce((sum, { length }) => sum + length, 0)
    batch.bytes += body.length + path.length + search.length
    this.#waiting++
    return new Promise(settle => batch.items.push({ settle, ...forwarded }))
  }

  routeEnded(api: Api, to: AgentAddress, route: EndedRoute): void {
    if (this.#ended.push(route) > 1) return
    const sendAlone = (): unknown => this.#ended.length > 0 && this.#batchFor(api, to, null)
    setTimeout(sendAlone, ENDED_WAIT_MS).unref()
  }

  /**
   * An upload travels alone, because it may wait at the leader. The bodies leave one after the other: the leader cuts a request
   * after `requestTimeoutMs`, so on a slow link none would arrive if they shared it.
   */
  #sendUpload(api: Api, to: AgentAddress, item: Item): void {
    void this.#oneUpload(async () => {
      if (api.node.status().leader !== to.id) return item.settle(OUTCOME_PROBLEMS['not-leader'])
      const batch = { api, to, token: null, items: [item], bytes: 0 }
      await new Promise<void>(onSent =>
        this.#post(batch, { holder: item.client.holder, onSent }).finally(onSent),
      )
    })
  }

  #batchFor(api: Api, to: AgentAddress, token: string | null): ForwardedBatch {
    if (!this.#isCheckDue) setImmediate(() => this.#sendIfDue())
    this.#isCheckDue = true
    const open = this.#open.get(token)
    const hasRoom = open && open.items.length < BATCH_REQUESTS_MAX && open.bytes < BATCH_BYTES
    if (hasRoom && open.to.id === to.id) return open
    const batch = { api, to, token, items: [], bytes: 0 }
    this.#open.set(token, batch)
    this.#unsent.push(batch)
    return batch
  }

  #sendIfDue(): void {
    this.#isCheckDue = false
    if (this.#batching.holds(this.#waiting, this.#underWay)) return
    this.#waiting = 0
    this.#open.clear()
    for (const batch of this.#unsent.splice(0)) void this.#post(batch)
  }

  async #post({ api, to, token, items }: ForwardedBatch, uploader?: Uploader): Promise<void> {
    const weight = uploader ? 0 : 1
    this.#underWay += weight * items.length
    const requests = items.map(item =>
      Object.assign(headOf(item), { bytes: item.request.body.length }),
    )
    const unanswered = new Map(items.entries())
    const onAnswer = (answer: BatchAnswer): void => {
      const item = unanswered.get(answer.at)
      if (unanswered.delete(answer.at)) this.#underWay -= weight
      if ('parked' in answer) item?.settle(this.#parked.fetch(api, to, item, answer))
      else if ('problem' in answer) item?.settle(answer.problem)
      else {
        const verdict = receivedVerdict(answer.verdict, answer.status)
        item?.settle({ id: 0, kind: 'response', stream: null, ...answer, verdict })
      }
    }
    let isRefused = false
    const failure = await postToLeader(api, to, {
      line: { requests, ended: uploader ? [] : this.#ended.splice(0) },
      body: items.map(({ request }) => request.body).join(''),
      token,
      uploader,
      isWanted: () =>
        [...unanswered.values()].some(({ client }) => !client.waitLimit.connection.destroyed),
      read: (incoming, onHeard) => {
        isRefused = incoming.statusCode !== 200 || incoming.headers[ANSWER_HEADER] === undefined
        return isRefused ? finished(incoming.resume()) : readAnswers(incoming, onAnswer, onHeard)
      },
    })
    this.#underWay -= weight * unanswered.size
    for (const { settle } of unanswered.values())
      settle(isRefused ? UNAVAILABLE : (failure ?? OUTCOME_PROBLEMS.unknown))
  }
}

async function readAnswers(
  incoming: IncomingMessage,
  onAnswer: (answer: BatchAnswer) => void,
  onHeard: () => void,
): Promise<void> {
  for await (const line of createInterface({ input: incoming })) {
    onHeard()
    for (const answer of JSON.parse(line) as BatchAnswer[]) onAnswer(answer)
  }
}
