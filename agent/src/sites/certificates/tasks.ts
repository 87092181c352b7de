/**
 * Finds and runs the background tasks for certificates: account key changes, revocations, trial
 * orders, orders, requests for renewal times, and the deletion of old results. They run on the
 * member that holds the lock of the cluster job `certificates`.
 *
 * Tasks run concurrently, so a slow validation, DNS hook or CA delays no other task. Only the rate
 * at which tasks start is limited.
 *
 * A trial order is a test whose certificate is not kept (`cert add --trial`). In a certificate's
 * record, `wanted` says what to order, `issued` is the current certificate, and `advice` is the
 * CA's suggestion of when to renew.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { messageOf } from '../../lib/pure/error-message.ts'
import type { Operation } from '../../store/api/kv/transaction.ts'
import type { OrdererContext } from './order-context.ts'
import { backOffMs, isSameAttempt, nextOrderAt } from './schedule.ts'
import {
  type Certificate,
  INTERNAL_CA,
  put,
  type State,
  secretsOf,
  type WantedCertificate,
} from './store.ts'

/**
 * Limits how fast tasks start: no task starts while this many running tasks have started within the
 * last `START_WINDOW_MS`. Each task requests a nonce, and Let's Encrypt accepts a burst of only 10
 * such requests from one IP address.
 */
const STARTS_MAX = 8
const START_WINDOW_MS = 1_000
const TICK_MS = 100
/** How long the result of a trial or a revocation can be read. */
const KEEP_RESULT_MS = 86_400_000
const DELETIONS_MAX = 20

export interface Task {
  /** Tasks with the same id run one after the other. */
  readonly id: string
  /** Whether the task is still wanted. A running task is stopped once this returns false. */
  isWanted(state: State): boolean
  /**
   * Runs the task. `orderer` is its context: the store, the logger and the signals that stop it.
   */
  run(orderer: OrdererContext): Promise<void>
}

/** The code of the tasks is loaded on demand, because the ACME library is slow to load. */
const loadOrderer = () => import('./orderer.ts')
const always = () => true

/** Returns the tasks that are due, the most urgent first. */
export function dueTasks(state: State, now: number): Task[] {
  const certificates = [...state.certificates.values()]
  // A task stops when the account key changes, because the responses to challenges are computed
  // from that key.
  const hasSameAccountKey = (later: State) =>
    secretsOf(later)?.thumbprint === secretsOf(state)?.thumbprint

  // A roll-over moves the account at a CA to a new account key.
  const rollOvers = [...state.accounts.values()]
    .filter(({ formerKeys, retry }) => formerKeys.length > 0 && (retry?.at ?? 0) <= now)
    .map<Task>(({ directory }) => ({
      id: `account ${directory}`,
      isWanted: hasSameAccountKey,
      run: async orderer => (await loadOrderer()).rollOverAccountKey(orderer, directory),
    }))

  // The internal CA needs no order: the leader signs its certificates directly.
  // `isSameAttempt` is false once the certificate has been removed, changed or replaced.
  const orders = certificates
    .filter(
      certificate =>
        nextOrderAt(certificate, state) <= now &&
        certificate.wanted?.settings.directory !== INTERNAL_CA,
    )
    .sort(byUrgency)
    .map<Task>(certificate => ({
      id: orderId(certificate.wanted),
      isWanted: later =>
        hasSameAccountKey(later) &&
        isSameAttempt(later.certificates.get(certificate.name), certificate),
      run: async orderer => (await loadOrderer()).orderCertificate(orderer, certificate),
    }))

  const trials = [...state.trials.values()]
    .filter(({ result }) => result === null)
    .map<Task>(trial => ({
      id: orderId(trial.wanted),
      // `round` is a random id, which tells this trial from a later one for the same name.
      isWanted: later =>
        hasSameAccountKey(later) && later.trials.get(trial.name)?.round === trial.round,
      run: async orderer => (await loadOrderer()).runTrial(orderer, trial),
    }))

  // These tasks ask the CA when a certificate should be renewed (RFC 9773).
  const adviceRequests = certificates
    .filter(({ advice, failure, wanted }) => wanted && advice && !failure && advice.askAt <= now)
    .filter(certificate => nextOrderAt(certificate, state) > now)
    .map<Task>(certificate => ({
      id: `advice ${certificate.name}`,
      isWanted: later => isSameAttempt(later.certificates.get(certificate.name), certificate),
      run: async orderer => (await loadOrderer()).updateRenewalWindow(orderer, certificate),
    }))

  const tidying = writeTaskIfNeeded('tidy', state, later => oldResultDeletions(later, now))
  return [
    ...rollOvers,
    ...revocationTasks(state, now),
    ...trials,
    ...orders,
    ...adviceRequests,
    ...tidying,
  ]
}

/** Returns a task that writes what `plan` returns, or no task if there is nothing to write. */
export function writeTaskIfNeeded(
  id: string,
  state: State,
  plan: (state: State) => Operation[],
): Task[] {
  if (plan(state).length === 0) return []
  return [{ id, isWanted: always, run: orderer => orderer.change(plan) }]
}

/**
 * Returns the task id of an order. Orders for the same names share an id, because Let's Encrypt
 * answers them with the same order, which can be finalized only once.
 */
function orderId(wanted: WantedCertificate | null): string {
  return `order ${wanted?.settings.directory} ${[...(wanted?.names ?? [])].sort()}`
}

/**
 * Sorts the certificates with the fewest failures first, then those that expire first. So renewals,
 * whose sites are in use, come before new names.
 */
function byUrgency(a: Certificate, b: Certificate): number {
  const failures = ({ failure }: Certificate) => failure?.count ?? 0
  const expiry = ({ issued }: Certificate) => issued?.notAfter ?? Number.MAX_SAFE_INTEGER
  return failures(a) - failures(b) || expiry(a) - expiry(b)
}

/** Returns the due revocations, except those that still wait for a replacement certificate. */
function revocationTasks({ revocations, certificates }: State, now: number): Task[] {
  return [...revocations.values()]
    .filter(({ state, retry }) => state === 'waiting' && (retry?.at ?? 0) <= now)
    .filter(({ name, fingerprint, isAfterRenewal }) => {
      const { issued, wanted } = certificates.get(name) ?? {}
      // With `isAfterRenewal`, the revocation waits while the old certificate is still the current
      // one.
      return !(isAfterRenewal && wanted && issued?.fingerprint === fingerprint)
    })
    .map(revocation => ({
      id: `revocation ${revocation.fingerprint}`,
      isWanted: always,
      run: async orderer => (await loadOrderer()).revoke(orderer, revocation),
    }))
}

/** Returns the deletions of the trials and revocations that no longer need to be shown. */
function oldResultDeletions(
  { trials, revocations, certificates }: State,
  now: number,
): Operation[] {
  const isOld = (at = 0) => at > 0 && now - at > KEEP_RESULT_MS
  const trialDeletions = [...trials.values()]
    .filter(({ result }) => isOld(result?.at))
    .map(({ name }) => put('trials', name, null))

  const revocationDeletions = [...revocations.values()]
    .filter(({ name, fingerprint, notAfter, endedAt }) => {
      const isStored = certificates.get(name)?.issued?.fingerprint === fingerprint
      return notAfter <= now || (isOld(endedAt) && !isStored)
    })
    .map(({ fingerprint }) => put('revocations', fingerprint, null))
  return [...trialDeletions, ...revocationDeletions].slice(0, DELETIONS_MAX)
}

interface RunningTask {
  readonly task: Task
  readonly stop: AbortController
  readonly startedAt: number
}

/**
 * Runs the due tasks. It returns when nothing is due or running, or when the lock is lost.
 * @param refresh updates `store.state`, and any other data that `findDue` reads
 */
export async function runTasks(
  orderer: Omit<OrdererContext, 'signal'>,
  refresh: () => Promise<unknown>,
  findDue: () => Task[],
): Promise<void> {
  const { store, lockLost } = orderer
  const running = new Set<RunningTask>()
  while (!lockLost.aborted) {
    await refresh()
    // There must be no `await` until the tasks have started. Otherwise a task could end meanwhile,
    // and still look due in the state that was just read.
    for (const { task, stop } of running) if (!task.isWanted(store.state)) stop.abort()
    for (const task of startableTasks(findDue(), [...running])) {
      const entry = { task, stop: new AbortController(), startedAt: performance.now() }
      const signal = AbortSignal.any([lockLost, entry.stop.signal])
      running.add(entry)
      void runTask({ ...orderer, signal }, task).then(() => running.delete(entry))
    }
    if (running.size === 0) return
    await sleep(TICK_MS)
  }
}

/** Picks the due tasks that may start now: one per id, and within the limit of starts. */
function startableTasks(due: readonly Task[], running: readonly RunningTask[]): Task[] {
  const busy = new Set(
    running.filter(({ stop }) => !stop.signal.aborted).map(({ task }) => task.id),
  )
  const recentlyStarted = running.filter(
    ({ startedAt }) => performance.now() - startedAt < START_WINDOW_MS,
  )
  // `add` returns the set, so the filter keeps the first task of each id that is not running.
  const free = due.filter(({ id }) => !busy.has(id) && busy.add(id))
  return free.slice(0, STARTS_MAX - recentlyStarted.length)
}

/** Runs a task and never rejects. Afterwards `store.state` shows what the task has written. */
async function runTask(orderer: OrdererContext, task: Task): Promise<void> {
  const { store, signal, logger } = orderer
  try {
    await task.run(orderer)
    await store.read()
  } catch (error) {
    if (!signal.aborted) logger.warn({ task: task.id }, messageOf(error))
    // Without this pause, a task whose failure was not stored would start again at once.
    await sleep(backOffMs(1), undefined, { signal }).catch(() => {})
  }
}
