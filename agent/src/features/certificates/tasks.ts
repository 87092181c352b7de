/**
 * Finds and runs the tasks of the member that holds the lock. Tasks run side by side, and none
 * waits for the end of another: a name, a DNS hook or a CA that hangs delays nothing else. Only
 * their starts are paced.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { messageOf } from '../../lib/error-message.ts'
import type { Operation } from '../../machine/kv/transaction.ts'
import type { Orderer } from './order-context.ts'
import { backOffMs, isSameAttempt, nextOrderAt } from './schedule.ts'
import { type Certificate, OWN_CA, put, type State, secretsOf, type Wanted } from './store.ts'

/** At most this many tasks are younger than `YOUNG_MS`. Let's Encrypt allows an address bursts of 10 nonces. */
const YOUNG_MAX = 8
const YOUNG_MS = 1_000
const TICK_MS = 100
/** How long the result of a trial or a revocation can be read. */
const RESULT_MS = 86_400_000
const DELETIONS_MAX = 20

export interface Task {
  /** Tasks with the same id run one after the other. */
  readonly id: string
  /** Whether the task is still wanted. A running task is stopped once this returns false. */
  isWanted(state: State): boolean
  run(orderer: Orderer): Promise<void>
}

const load = () => import('./orderer.ts')
const always = () => true

/** Returns the tasks that are due, the most urgent first. */
export function dueTasks(state: State, now: number): Task[] {
  const certificates = [...state.certificates.values()]
  // The responses to challenges depend on the account key.
  const hasSameKey = (later: State) => secretsOf(later)?.thumbprint === secretsOf(state)?.thumbprint
  const rollOvers = [...state.accounts.values()]
    .filter(({ formerKeys, retry }) => formerKeys.length > 0 && (retry?.at ?? 0) <= now)
    .map<Task>(({ directory }) => ({
      id: `account ${directory}`,
      isWanted: hasSameKey,
      run: async orderer => (await load()).rollOver(orderer, directory),
    }))
  const orders = certificates
    .filter(each => nextOrderAt(each, state) <= now && each.wanted?.settings.directory !== OWN_CA)
    .sort(byUrgency)
    .map<Task>(each => ({
      id: orderId(each.wanted),
      isWanted: later =>
        hasSameKey(later) && isSameAttempt(later.certificates.get(each.name), each),
      run: async orderer => (await load()).orderCertificate(orderer, each),
    }))
  const trials = [...state.trials.values()]
    .filter(({ result }) => result === null)
    .map<Task>(each => ({
      id: orderId(each.wanted),
      isWanted: later => hasSameKey(later) && later.trials.get(each.name)?.round === each.round,
      run: async orderer => (await load()).runTrial(orderer, each),
    }))
  const questions = certificates
    .filter(({ advice, failure, wanted }) => wanted && advice && !failure && advice.askAt <= now)
    .filter(each => nextOrderAt(each, state) > now)
    .map<Task>(each => ({
      id: `advice ${each.name}`,
      isWanted: later => isSameAttempt(later.certificates.get(each.name), each),
      run: async orderer => (await load()).askForAdvice(orderer, each),
    }))
  const tidying = changeTask('tidy', state, later => oldResults(later, now))
  return [...rollOvers, ...revocations(state, now), ...trials, ...orders, ...questions, ...tidying]
}

/** Returns a task that writes what `plan` returns, or no task if there is nothing to write. */
export function changeTask(id: string, state: State, plan: (state: State) => Operation[]): Task[] {
  if (plan(state).length === 0) return []
  return [{ id, isWanted: always, run: orderer => orderer.change(plan) }]
}

/**
 * Orders for the same names share a task id, because Boulder answers a request for the same names
 * with the same order, which can be finalized only once.
 */
function orderId(wanted: Wanted | null): string {
  return `order ${wanted?.settings.directory} ${[...(wanted?.names ?? [])].sort()}`
}

/** Names that keep failing come last. Renewals come before new names: their sites are in use. */
function byUrgency(a: Certificate, b: Certificate): number {
  const failures = ({ failure }: Certificate) => failure?.count ?? 0
  const end = ({ issued }: Certificate) => issued?.notAfter ?? Number.MAX_SAFE_INTEGER
  return failures(a) - failures(b) || end(a) - end(b)
}

function revocations({ revocations, certificates }: State, now: number): Task[] {
  return [...revocations.values()]
    .filter(({ state, retry }) => state === 'waiting' && (retry?.at ?? 0) <= now)
    .filter(({ name, fingerprint, isAfterRenewal }) => {
      const { issued, wanted } = certificates.get(name) ?? {}
      return !(isAfterRenewal && wanted && issued?.fingerprint === fingerprint)
    })
    .map(each => ({
      id: `revocation ${each.fingerprint}`,
      isWanted: always,
      run: async orderer => (await load()).revoke(orderer, each),
    }))
}

function oldResults({ trials, revocations, certificates }: State, now: number): Operation[] {
  const isOld = (at = 0) => at > 0 && now - at > RESULT_MS
  const ofTrials = [...trials.values()]
    .filter(({ result }) => isOld(result?.at))
    .map(({ name }) => put('trials', name, null))
  const ofRevocations = [...revocations.values()]
    .filter(({ name, fingerprint, notAfter, endedAt }) => {
      const isStored = certificates.get(name)?.issued?.fingerprint === fingerprint
      return notAfter <= now || (isOld(endedAt) && !isStored)
    })
    .map(({ fingerprint }) => put('revocations', fingerprint, null))
  return [...ofTrials, ...ofRevocations].slice(0, DELETIONS_MAX)
}

interface Running {
  readonly task: Task
  readonly stop: AbortController
  readonly startedAt: number
}

/**
 * Runs the due tasks. It returns when nothing is due or running, or when the lock is lost.
 * @param refresh brings `store.state` and whatever else `find` reads up to date
 */
export async function runTasks(
  orderer: Omit<Orderer, 'signal'>,
  refresh: () => Promise<unknown>,
  find: () => Task[],
): Promise<void> {
  const { store, lockLost } = orderer
  const running = new Set<Running>()
  while (!lockLost.aborted) {
    await refresh()
    // No `await` until the tasks have started: one that has just ended must not be taken for due.
    for (const { task, stop } of running) if (!task.isWanted(store.state)) stop.abort()
    for (const task of startable(find(), [...running])) {
      const entry = { task, stop: new AbortController(), startedAt: performance.now() }
      const signal = AbortSignal.any([lockLost, entry.stop.signal])
      running.add(entry)
      void runTask({ ...orderer, signal }, task).then(() => running.delete(entry))
    }
    if (running.size === 0) return
    await sleep(TICK_MS)
  }
}

function startable(due: readonly Task[], running: readonly Running[]): Task[] {
  const busy = new Set(
    running.filter(({ stop }) => !stop.signal.aborted).map(({ task }) => task.id),
  )
  const young = running.filter(({ startedAt }) => performance.now() - startedAt < YOUNG_MS)
  const free = due.filter(({ id }) => !busy.has(id) && busy.add(id))
  return free.slice(0, YOUNG_MAX - young.length)
}

/** Runs a task and never rejects. Afterwards `store.state` shows what the task has written. */
async function runTask(orderer: Orderer, task: Task): Promise<void> {
  const { store, signal, logger } = orderer
  try {
    await task.run(orderer)
    await store.read()
  } catch (error) {
    if (!signal.aborted) logger.warn({ task: task.id }, messageOf(error))
    // The failure may not be stored, and then the task is due again at once.
    await sleep(backOffMs(1), undefined, { signal }).catch(() => {})
  }
}
