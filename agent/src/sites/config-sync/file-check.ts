/**
 * Finds out, before `config-sync push /etc/nginx`, which needed paths each gateway lacks and which
 * of its own files the push would replace. The agent may not read those files, but its companion
 * process runs as root and may. The companion sends regular status reports to the agent. The agent
 * puts the question into its reply to a report, and the companion's next report carries the answer.
 *
 * A question lists the paths that the pushed files refer to, and the files that the push adds. An
 * answer lists the paths that a host `lacks`, and those whose content `differs`.
 */
import { z } from 'zod'
import type { Gather } from '../../platform/gather/gather.ts'
import type { Query } from '../../platform/gather/topic.ts'
import {
  type FileAnswer,
  type FileCheckReply,
  type FileQuestion,
  fileAnswer,
  fileQuestion,
} from './api-types.ts'

export const FILE_CHECK_PATH = '/v1/structure/check'

/** Time to wait for the companion, which reports every 5 s. */
const COMPANION_TIMEOUT_MS = 8_000
const TIMEOUT_MS = COMPANION_TIMEOUT_MS + 2_000
const NO_ANSWER: FileAnswer = { lacks: [], differs: [], error: 'its companion does not answer' }

interface PendingQuestion {
  readonly question: FileQuestion
  answer(answer: FileAnswer): void
}

export class FileCheck {
  /** Sends a question to all gateways, and collects their answers. */
  readonly #askAllGateways: Query<FileQuestion, FileAnswer>
  readonly #waiting = new Map<number, PendingQuestion>()
  #lastId = 0

  constructor(gather: Gather) {
    const path = `${FILE_CHECK_PATH}?own`
    const parse = (json: unknown) =>
      z.object({ gateways: z.tuple([fileAnswer.loose()]) }).parse(json).gateways[0]
    // `gather.topic` defines a query to all gateways. This gateway is asked by a direct call (`own`), other Raft
    // members over HTTP, and edges by a message. `question` and `value` validate the JSON that is sent to an edge and
    // received from it.
    this.#askAllGateways = gather.topic<FileQuestion, FileAnswer>({
      own: question => this.askOwnCompanion(question),
      members: { request: body => ({ method: 'POST', path, body, timeoutMs: TIMEOUT_MS, parse }) },
      edges: {
        name: 'config-sync-files',
        timeoutMs: TIMEOUT_MS,
        question: json => fileQuestion.parse(json),
        value: json => fileAnswer.parse(json),
      },
    })
  }

  /** The question that the companion should answer next. */
  get next(): (FileQuestion & { readonly id: number }) | undefined {
    const [oldest] = this.#waiting
    if (oldest === undefined) return undefined
    const [id, { question }] = oldest
    return { id, ...question }
  }

  /** Takes the companion's answer to the question with this id. */
  answer({ id, ...answer }: FileAnswer & { readonly id: number }): void {
    this.#waiting.get(id)?.answer(answer)
  }

  /** Asks this host's companion. Resolves with `NO_ANSWER` if it does not answer in time. */
  askOwnCompanion(question: FileQuestion): Promise<FileAnswer> {
    const id = ++this.#lastId
    return new Promise(resolve => {
      const answer = (given: FileAnswer): void => {
        clearTimeout(timer)
        this.#waiting.delete(id)
        resolve(given)
      }
      const timer = setTimeout(answer, COMPANION_TIMEOUT_MS, NO_ANSWER).unref()
      this.#waiting.set(id, { question, answer })
    })
  }

  /** Asks all gateways. For a gateway that does not respond, the result has only an `error`. */
  async askGateways(question: FileQuestion, token: string | null): Promise<FileCheckReply> {
    const { responses } = await this.#askAllGateways(question, { token })
    // `value` is the answer of the gateways in `nodes`. If they gave none, `silence` says why.
    const gateways = responses.map(({ nodes, value, silence }) => {
      return { ...(value ?? { ...NO_ANSWER, error: silence?.detail ?? null }), nodes: [...nodes] }
    })
    return { gateways }
  }
}
