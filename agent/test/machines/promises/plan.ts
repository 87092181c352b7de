/** A state machine's route as JSON, and how one is drawn. run-plan.ts runs it. No I/O. */
import type { Prng } from '../../../src/lib/pure/prng.ts'

export interface Failure {
  readonly by: 'rejection' | 'throw'
  readonly when: 'once' | 'always'
}

export type Step =
  /** Stores one row. An `id` occurs twice in a plan only where a `catch` calls the same command again. */
  | { readonly kind: 'command'; readonly id: string; readonly fails?: Failure }
  /** Reads the rows of its request. The steps in `ifEmpty` run if there are none. */
  | { readonly kind: 'query'; readonly ifEmpty?: Steps }
  /** The test can keep the route here. */
  | { readonly kind: 'hold'; readonly point: string }
  /** `Promise.all` of its steps. */
  | { readonly kind: 'together'; readonly steps: Steps }
  /** The route goes on without waiting for these. */
  | { readonly kind: 'unawaited' | 'wait-until'; readonly steps: Steps }
  /** Awaits the promise of this name. Its steps run only if no other request has begun it. */
  | { readonly kind: 'shared'; readonly name: string; readonly steps: Steps }
  | {
      readonly kind: 'try'
      readonly steps: Steps
      readonly onError: Steps
      readonly rethrows: boolean
    }

export type Steps = readonly Step[]

/** With a `code`, the body looks like that problem of raft-nginx. */
export interface PlannedResponse {
  readonly status: number
  readonly code?: string
}

export interface Plan {
  readonly steps: Steps
  /** Default: 200. */
  readonly response?: PlannedResponse
  /** The response is streamed, and ends after these steps. */
  readonly stream?: Steps
  /** What becomes of an error that no step catches: it is thrown (the default), or gives `error.getResponse()`, or this response. */
  readonly onError?: 'throw' | 'get-response' | PlannedResponse
}

const UNUSUAL_RESPONSES: readonly PlannedResponse[] = [
  { status: 409 },
  { status: 421 },
  { status: 500 },
  { status: 502 },
  { status: 503 },
  { status: 504 },
  { status: 421, code: 'NOT_LEADER' },
  { status: 422, code: 'KEY_REUSED' },
  { status: 503, code: 'NO_LEADER' },
  { status: 503, code: 'OTHER_VERSION' },
  { status: 503, code: 'REQUEST_MOVED' },
  { status: 504, code: 'COMMIT_UNKNOWN' },
  { status: 507, code: 'MACHINE_FULL' },
]
const DEPTH_MAX = 2

export function pick<Item>(prng: Prng, items: readonly Item[]): Item {
  return items[prng.between(0, items.length)] as Item
}

export function chance(prng: Prng, percent: number): boolean {
  return prng.between(0, 100) < percent
}

/** All drawn plans give their shared promise the same name, so any two of them can meet in it. */
export function drawPlan(prng: Prng): Plan {
  const drawing = new Drawing(prng)
  const steps = drawing.steps(0, prng.between(1, 5))
  const response = chance(prng, 35) ? pick(prng, UNUSUAL_RESPONSES) : { status: 200 }
  const onError = pick<NonNullable<Plan['onError']>>(prng, [
    'throw',
    'throw',
    'get-response',
    pick(prng, UNUSUAL_RESPONSES),
  ])
  const plan = { steps, response, onError }
  return chance(prng, 25) ? { ...plan, stream: drawing.steps(1, prng.between(1, 4)) } : plan
}

/** Each step of a plan, also the nested ones, in the order of their text. */
export function stepsOf({ steps, stream = [] }: Plan): Step[] {
  const withInner = (step: Step): Step[] => [step, ...innerStepsOf(step).flatMap(withInner)]
  return [...steps, ...stream].flatMap(withInner)
}

export function holdsOf(plan: Plan): string[] {
  return stepsOf(plan).flatMap(step => (step.kind === 'hold' ? step.point : []))
}

function innerStepsOf(step: Step): Steps {
  if (step.kind === 'query') return step.ifEmpty ?? []
  if (step.kind === 'try') return [...step.steps, ...step.onError]
  return 'steps' in step ? step.steps : []
}

class Drawing {
  readonly #prng: Prng
  #commands = 0
  #holds = 0
  #hasShared = false

  constructor(prng: Prng) {
    this.#prng = prng
  }

  /** Not every gap gets a hold, because steps that follow each other at once behave differently. */
  steps(depth: number, count: number): Step[] {
    const steps = this.#gap()
    for (let drawn = 0; drawn < count; drawn++) steps.push(this.#step(depth), ...this.#gap())
    return steps
  }

  #gap(): Step[] {
    return chance(this.#prng, 50) ? [{ kind: 'hold', point: `h${this.#holds++}` }] : []
  }

  #step(depth: number): Step {
    const prng = this.#prng
    const inner = (): Step[] => this.steps(depth + 1, prng.between(1, 3))
    const roll = prng.between(0, depth < DEPTH_MAX ? 100 : 50)
    if (roll < 30) return this.#command(12)
    if (roll < 50) return { kind: 'query' }
    if (roll < 55) return { kind: 'query', ifEmpty: inner() }
    if (roll < 65) return this.#together(depth)
    if (roll < 71) return { kind: 'unawaited', steps: inner() }
    if (roll < 77) return { kind: 'wait-until', steps: inner() }
    return roll < 84 ? this.#shared(depth) : this.#try(depth)
  }

  #command(failsPercent: number): Step {
    const prng = this.#prng
    const id = `c${this.#commands++}`
    if (!chance(prng, failsPercent)) return { kind: 'command', id }
    const by = pick<Failure['by']>(prng, ['rejection', 'throw', 'throw'])
    return { kind: 'command', id, fails: { by, when: chance(prng, 70) ? 'once' : 'always' } }
  }

  #together(depth: number): Step {
    const second = chance(this.#prng, 50) ? this.#command(20) : this.#step(depth + 1)
    return { kind: 'together', steps: [second, this.#command(20)] }
  }

  /** A plan has at most one, since a promise that awaits itself never ends. */
  #shared(depth: number): Step {
    if (this.#hasShared) return this.#command(12)
    this.#hasShared = true
    return { kind: 'shared', name: 'refresh', steps: this.steps(depth + 1, 2) }
  }

  #try(depth: number): Step {
    const prng = this.#prng
    const tried = chance(prng, 80) ? this.#command(70) : this.#step(depth + 1)
    const next = tried.kind === 'command' && chance(prng, 30) ? tried : this.#command(10)
    const query: Step[] = chance(prng, 20) ? [{ kind: 'query' }] : []
    const onError = [...this.#gap(), ...query, next, ...this.#gap()]
    return { kind: 'try', steps: [tried], onError, rethrows: chance(prng, 40) }
  }
}
