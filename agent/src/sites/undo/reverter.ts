/**
 * Performs `undo` and `rollback` on the leader. targets.ts finds the objects to restore, and this
 * file writes them. The write is an ordinary change of rules by the caller, with all checks of
 * rights and size, so it can do nothing that the caller could not do by hand. If one of the objects
 * changes between the plan and the write, the write fails and is planned again.
 *
 * An "object" is one thing that a change has touched, such as a site. The objects to restore are
 * the "targets". They are either rules, or `others`, such as nginx files, which their own feature
 * restores. `left` has a note for each object that is not restored.
 */

import type { Clock } from '../../lib/os/clock.ts'
import { oneAtATime } from '../../lib/os/one-at-a-time.ts'
import { type Refusal, type Reply, refuse } from '../../platform/http/reply.ts'
import type { Request } from '../../platform/http/route.ts'
import { catchUp } from '../../platform/records.ts'
import type { Change, Reverted, RollbackRequest, UndoRequest } from '../../types/changes.ts'
import type { GuardRequest } from '../../types/rules/guards.ts'
import {
  mayAccess,
  RuleRestorer,
  type UndoHandler,
  type UndoPlan,
} from '../changes/recording/restoring.ts'
import { authorOf, authorWithChecks, writeFailureResponse } from '../changes/requests.ts'
import type { RuleBook } from '../changes/rule-book.ts'
import type { RuleWriteResult } from '../changes/rule-writer.ts'
import { differencePage, foldChanges } from './fold.ts'
import { History, NotInHistory } from './reader.ts'
import {
  CannotRevert,
  type RevertContext,
  rollbackTargets,
  type Targets,
  undoTargets,
} from './targets.ts'
import { historyClientOf } from './visibility.ts'

type Outcome = Reverted | Reply | Refusal
type HttpRequest = Request<unknown>

interface RevertTargets extends Targets {
  /**
   * Fields for the new history entry: the number of the change that is undone, or of the change to
   * which the rollback returns.
   */
  readonly marks: Pick<Change, 'undoes' | 'rollsBackTo'>
  /** Whether the caller may restore secrets that a change has replaced. */
  readonly mayRestoreSecrets: boolean
  /** See `UndoHandler.planUndo`. */
  readonly backToMs?: number | undefined
}

const ATTEMPTS = 3
/** The response lists only this page of the restored objects. */
const FIRST_PAGE = { offset: 0, limit: 1_000 }
const NOTES_MAX = 20

export class Reverter {
  readonly #book: RuleBook
  readonly #others: readonly UndoHandler[]
  readonly #clock: Pick<Clock, 'clusterMs'>
  readonly #oneAtATime = oneAtATime()
  /**
   * The undos and rollbacks that are running, by their request. A follower that has forwarded a
   * request may time out, and its client then sends the request again. The repeated request waits
   * for the running operation instead of starting a second one.
   */
  readonly #running = new Map<string, Promise<Outcome>>()

  constructor(book: RuleBook, others: readonly UndoHandler[], clock: Pick<Clock, 'clusterMs'>) {
    this.#book = book
    this.#others = others
    this.#clock = clock
  }

  /** @throws NotInHistory, WriteFailed */
  undo(
    httpRequest: HttpRequest,
    { change: number }: UndoRequest,
    isPreview: boolean,
  ): Promise<Outcome> {
    return this.#revert(
      httpRequest,
      isPreview,
      `change ${number} cannot be undone`,
      async context => {
        const entry = await context.history.find(number)
        const objects = [...(await foldChanges(context.history, [entry])).values()]
        const author = authorOf(httpRequest)
        // `rights` is null for a caller without restrictions.
        const rights = author.rights()
        if (
          rights &&
          !objects.every(object => mayAccess(this.#book.kinds, rights, 'write', object))
        )
          return refuse(
            403,
            'FORBIDDEN',
            `change ${number} affects objects outside the scopes of this token`,
          )
        return {
          ...(await undoTargets(context, entry, objects)),
          marks: { undoes: number },
          // An undo can bring back secrets that the change has replaced. A token with scopes may do
          // that only for its own changes. Otherwise the token could obtain secrets that are older
          // than the token. An `accessor` is the public id of a token.
          mayRestoreSecrets: rights === null || entry.change.author.accessor === author.accessor,
        }
      },
    )
  }

  /**
   * Rolls back to a point. Only admins may call it.
   * @throws NotInHistory, WriteFailed
   */
  rollBack(
    httpRequest: HttpRequest,
    request: RollbackRequest,
    isPreview: boolean,
  ): Promise<Outcome> {
    return this.#revert(httpRequest, isPreview, 'the rollback is not possible', async context => {
      const number = await context.history.lastChangeNumberAt(request.to)
      // A time before the first recorded change is refused, because the state at that time is
      // unknown. In a young cluster, a mistyped date would otherwise remove everything. `head.last`
      // is the number of the newest change.
      if (number === 0 && typeof request.to !== 'number' && context.history.head.last > 0)
        throw new CannotRevert('the history begins after that time; --to 0 takes back all changes')
      const targets = await rollbackTargets(context, number, request)
      const newest = await lastChangeByPerson(context.history)
      // `request.newest` is the last change that the caller has seen in the preview.
      if (newest > (request.newest ?? newest))
        throw new CannotRevert(
          `change ${newest} was made after the preview; preview the rollback again`,
        )
      const backToMs = await timeOfChange(context.history, number)
      return { ...targets, marks: { rollsBackTo: number }, mayRestoreSecrets: true, backToMs }
    })
  }

  /**
   * Plans and writes an undo or a rollback. Operations run one at a time.
   * @param title begins the message of a refusal
   * @param findTargets returns the objects to restore, and is called again after a conflict
   */
  #revert(
    httpRequest: HttpRequest,
    isPreview: boolean,
    title: string,
    findTargets: (context: RevertContext) => Promise<RevertTargets | Refusal>,
  ): Promise<Outcome> {
    // An empty object asks for the guards with their default settings. Undefined checks only for losses.
    const guards = httpRequest.target.query.get('guards') === 'true' ? {} : undefined
    const revertWithRetries = async (): Promise<Outcome> => {
      for (let attempt = 1; ; attempt++) {
        const context = await this.#revertContext(httpRequest)
        const revertTargets = await findTargets(context)
        // A result without `marks` is a refusal.
        if (!('marks' in revertTargets)) return revertTargets
        const { written, report } = await this.#write(httpRequest, context, revertTargets, {
          isPreview,
          guards,
        })
        if (written.kind === 'changed') return report
        if (written.kind === 'refused') throw new CannotRevert(written.why)
        if (written.kind !== 'conflict' || attempt === ATTEMPTS)
          return writeFailureResponse(written, httpRequest.api)
      }
    }

    const { target, body, head } = httpRequest
    const key = JSON.stringify([isPreview, target.path, target.search, body, head.token])
    const outcome =
      this.#running.get(key) ??
      this.#oneAtATime(revertWithRetries).finally(() => this.#running.delete(key))
    this.#running.set(key, outcome)
    return outcome.catch((error: unknown) => {
      if (!(error instanceof CannotRevert)) throw error
      return refuse(409, 'CANNOT_UNDO', `${title}: ${error.message}`)
    })
  }

  /**
   * Waits until this node has applied all committed changes, and reads the history and the rules.
   */
  async #revertContext({ api }: HttpRequest): Promise<RevertContext> {
    await catchUp(api.node)
    const history = await History.of(api.node)
    const restorer = new RuleRestorer(await this.#book.current(), this.#clock.clusterMs())
    return { history, restorer, otherKinds: this.#others.map(({ kind }) => kind) }
  }

  /**
   * Writes or previews the restored objects as one change, and builds the response. The response's
   * field `left` has a note for each object that is not restored.
   */
  async #write(
    httpRequest: HttpRequest,
    { history, restorer }: RevertContext,
    revertTargets: RevertTargets,
    {
      isPreview,
      guards,
    }: { readonly isPreview: boolean; readonly guards: GuardRequest | undefined },
  ): Promise<{ readonly written: RuleWriteResult; readonly report: Reverted }> {
    const { node } = httpRequest.api
    // The restorer reads replaced secrets from `node`, and gets null if the caller may not restore
    // them. If the rules cannot be restored, `plan` is a string with the reason.
    const plan = await restorer.plan(
      revertTargets.rules,
      revertTargets.mayRestoreSecrets ? node : null,
    )
    if (typeof plan === 'string') throw new CannotRevert(plan)
    const { left, ...others } = await this.#planOtherKinds(httpRequest, revertTargets)

    const author = {
      ...authorWithChecks(httpRequest, guards, isPreview),
      reverts: { marks: revertTargets.marks, ...others },
    }
    const written = isPreview
      ? await this.#book.preview(plan.changes, node, author)
      : await this.#book.writeAll(plan.changes, node, author)

    const notes = [...this.#rolloutNote(revertTargets, isPreview), ...left, ...revertTargets.left]
    const omitted = notes.length - NOTES_MAX
    const report = {
      ...(written.kind === 'changed' && written.change && { change: written.change }),
      ...differencePage([...plan.objects, ...others.objects], FIRST_PAGE),
      left: [...notes.slice(0, NOTES_MAX), ...(omitted > 0 ? [`and ${omitted} more stay`] : [])],
      newest: await lastChangeByPerson(history),
      ...(written.kind === 'changed' && { findings: written.counts.findings }),
    }
    return { written, report }
  }

  /**
   * Some objects, such as nginx files, are not rules and are restored by their own feature. This
   * method asks each such feature for the operations that restore its objects.
   */
  async #planOtherKinds(
    httpRequest: HttpRequest,
    { others: objects, backToMs }: RevertTargets,
  ): Promise<UndoPlan> {
    const plans: UndoPlan[] = []
    for (const other of this.#others) {
      const objectsOfKind = objects.filter(({ kind }) => kind === other.kind)
      const withoutDigests = objectsOfKind.map(({ kind, id, before, after }) => ({
        kind,
        id,
        before,
        after,
      }))
      if (withoutDigests.length === 0) continue
      const undoPlan = await other.planUndo(withoutDigests, historyClientOf(httpRequest), backToMs)
      if (typeof undoPlan === 'string') throw new CannotRevert(undoPlan)
      plans.push(undoPlan)
    }
    return {
      operations: plans.flatMap(undoPlan => undoPlan.operations),
      objects: plans.flatMap(undoPlan => undoPlan.objects),
      left: plans.flatMap(undoPlan => undoPlan.left),
    }
  }

  /** Warns that a rollback does not stop a running rollout. */
  #rolloutNote({ marks }: RevertTargets, isPreview: boolean): string[] {
    const id = this.#book.staged.current?.id
    if (id === undefined || marks.rollsBackTo === undefined) return []
    const unless = isPreview ? ', unless it has the same rules' : ''
    return [`rollout ${id} continues${unless}; "raft-nginx rollout abort ${id}" withdraws it`]
  }
}

/** Returns Unix time in ms; undefined if the history does not have the change. */
async function timeOfChange(history: History, number: number): Promise<number | undefined> {
  try {
    return Date.parse((await history.find(number)).change.time)
  } catch (error) {
    if (error instanceof NotInHistory) return undefined
    throw error
  }
}

/** Returns the number of the last change that is not automatic, or 0. */
async function lastChangeByPerson(history: History): Promise<number> {
  // The history's list `people` has the changes that are not automatic. `next` is the position
  // after the last of them.
  return (await history.at('people', history.head.people.next - 1))?.change.number ?? 0
}
