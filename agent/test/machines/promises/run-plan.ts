/** Runs a plan as a state machine's route, and notes what the route sees. No I/O. */
import { AUTHORS_MARK, type RouteEvent, type SeenError } from './history.ts'
import type { Failure, Plan, PlannedResponse, Step, Steps } from './plan.ts'

/** They are the same in all attempts, as an `Idempotency-Key` demands. */
export interface WriteArgs {
  readonly request: string
  readonly id: string
  readonly fails?: Failure | undefined
}

/** What one run of a route can do. Calls throw errors with `status`, `code` and `message`. */
export interface RouteHost {
  /** Fails as `failureOf` says, or else stores a `Row`. @returns its `row` */
  command(name: 'write', args: WriteArgs): Promise<string>
  /** @returns the `row` of each `Row` of this request */
  query(name: 'rows', args: { readonly request: string }): Promise<readonly string[]>
  hold(point: string): Promise<void>
  waitUntil(work: Promise<void>): void
  /** The response that follows is streamed: `work` is called when its body was written, and the stream ends with it. */
  stream(work: () => Promise<void>): void
  /** As `sharedPromises` does it, with one such function for each process. */
  shared(name: string, begin: () => Promise<void>): Promise<void>
  note(event: RouteEvent): void
}

export type RouteResponse =
  | { readonly status: number; readonly contentType: string; readonly body: string }
  /** The route returns `getResponse()` of this error. */
  | { readonly error: unknown }

/** @throws what the route does not catch */
export function runPlan(plan: Plan, request: string, host: RouteHost): Promise<RouteResponse> {
  return new PlanRun(request, host).respond(plan)
}

/** How this execution of `write` must fail, if at all. @param failed lives outside the database, which a failure rolls back */
export function failureOf(
  { request, id, fails }: WriteArgs,
  failed: Set<string>,
): Failure['by'] | null {
  const name = `${request} ${id}`
  if (fails === undefined || (fails.when === 'once' && failed.has(name))) return null
  failed.add(name)
  return fails.by
}

/** Requests share a promise until it has settled. */
export function sharedPromises(): RouteHost['shared'] {
  const pending = new Map<string, Promise<void>>()
  return (name, begin) => {
    const promise = pending.get(name) ?? begin().finally(() => pending.delete(name))
    pending.set(name, promise)
    return promise
  }
}

class PlanRun {
  readonly #request: string
  readonly #host: RouteHost
  #calls = 0
  /** The route itself, its stream, and each branch that may outlive it. */
  #unfinished = 1

  constructor(request: string, host: RouteHost) {
    this.#request = request
    this.#host = host
  }

  async respond(plan: Plan): Promise<RouteResponse> {
    const { steps, stream, response = { status: 200 }, onError = 'throw' } = plan
    try {
      await this.#steps(steps)
      if (stream !== undefined) {
        this.#unfinished++
        this.#host.stream(() => this.#steps(stream).finally(() => this.#endBranch()))
      }
      return this.#own(response)
    } catch (error) {
      if (typeof onError === 'object') return this.#own(onError)
      this.#host.note({ kind: 'responded', status: seen(error).status })
      if (onError === 'throw') throw error
      return { error }
    } finally {
      this.#endBranch()
    }
  }

  #own({ status, code }: PlannedResponse): RouteResponse {
    this.#host.note({ kind: 'responded', status })
    if (code === undefined) return { status, contentType: 'text/plain', body: AUTHORS_MARK }
    const detail = 'nothing was changed'
    // The mark is not in `detail`, which a visitor may get in other words.
    const problem = { title: AUTHORS_MARK, status, code, detail, retryable: true, leader: null }
    return { status, contentType: 'application/problem+json', body: JSON.stringify(problem) }
  }

  async #steps(steps: Steps): Promise<void> {
    for (const step of steps) {
      const awaited = this.#step(step)
      if (awaited !== null) await awaited
    }
  }

  /** Null if the route goes on at once. */
  #step(step: Step): Promise<unknown> | null {
    switch (step.kind) {
      case 'command':
        return this.#command(step.id, step.fails)
      case 'query':
        return this.#query(step.ifEmpty ?? [])
      case 'hold':
        return this.#host.hold(step.point)
      case 'together':
        return Promise.all(step.steps.map(each => this.#branch([each])))
      case 'unawaited':
        this.#branch(step.steps).catch(() => {})
        return null
      case 'wait-until':
        this.#host.waitUntil(this.#branch(step.steps))
        return null
      case 'shared':
        return this.#host.shared(step.name, () => this.#steps(step.steps))
      case 'try':
        return this.#steps(step.steps).catch(async error => {
          await this.#steps(step.onError)
          if (step.rethrows) throw error
        })
    }
  }

  #branch(steps: Steps): Promise<void> {
    this.#unfinished++
    return this.#steps(steps).finally(() => this.#endBranch())
  }

  #endBranch(): void {
    if (--this.#unfinished === 0) this.#host.note({ kind: 'finished' })
  }

  async #command(id: string, fails: Failure | undefined): Promise<void> {
    const call = this.#calls++
    this.#host.note({ kind: 'command', call, id, mayThrow: fails?.by === 'throw' })
    const args = { request: this.#request, id, fails }
    const row = await this.#noteFailure(call, this.#host.command('write', args))
    this.#host.note({ kind: 'returned', call, row })
  }

  async #query(ifEmpty: Steps): Promise<void> {
    const call = this.#calls++
    this.#host.note({ kind: 'query', call })
    const rows = await this.#noteFailure(call, this.#host.query('rows', { request: this.#request }))
    this.#host.note({ kind: 'read', call, rows })
    if (rows.length === 0) await this.#steps(ifEmpty)
  }

  #noteFailure<Result>(call: number, result: Promise<Result>): Promise<Result> {
    return result.catch(error => {
      this.#host.note({ kind: 'failed', call, error: seen(error) })
      throw error
    })
  }
}

function seen(error: unknown): SeenError {
  const { status = 500, code = '', message = '' } = error as Partial<SeenError>
  return { status, code, message }
}
