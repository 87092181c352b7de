// tier: rest

import { mkdtempSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import t, { type Test } from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import {
  type ConfigKeys,
  ConfigSync,
} from '../../../src/sites/config-sync/companion/config-sync.ts'
import { ReleaseStore } from '../../../src/sites/config-sync/companion/release-store.ts'
import {
  DEFAULT_INTERVALS,
  runReportLoop,
  runSyncLoop,
  type SyncAgent,
} from '../../../src/sites/config-sync/companion/sync-loop.ts'
import { UpstreamAddresses } from '../../../src/sites/config-sync/companion/upstream-addresses.ts'
import { OldWorkerLimiter } from '../../../src/sites/config-sync/companion/worker-bound.ts'

/** An agent whose index the test changes. It reports a change at once. */
class FakeAgent implements SyncAgent {
  index = 1
  down = false
  readonly reports: string[] = []
  readonly signal: AbortSignal

  constructor(signal: AbortSignal) {
    this.signal = signal
  }

  async fetchKeys(after: number | null, waitMs: number): Promise<ConfigKeys> {
    const deadline = performance.now() + waitMs
    do {
      if (this.down) throw new Error('connection refused')
      if (this.index !== after) break
      await sleep(2)
    } while (performance.now() < deadline && !this.signal.aborted)
    const value = Buffer.from(`text ${this.index}`)
    return { index: this.index, rows: [{ key: 'nginx/files/a', value }] }
  }

  async sendReport({ state, index }: { state: string; index: number | null }): Promise<void> {
    if (this.down) throw new Error('connection refused')
    this.reports.push(`${state} ${index}`)
  }
}

async function started(t: Test, draining = () => 0, blockedMs = DEFAULT_INTERVALS.blockedMs) {
  const directory = mkdtempSync(join(tmpdir(), 'follow-'))
  t.teardown(() => rmSync(directory, { recursive: true, force: true }))
  const state = join(directory, 'state')
  let reloads = 0
  let change = (): void => {}
  const configSync = new ConfigSync({
    prefix: () => 'nginx/',
    store: new ReleaseStore(state, join(directory, 'link')),
    addresses: new UpstreamAddresses(join(directory, 'addresses.json'), async () => []),
    nginx: {
      check: async () => ({ kind: 'passed', warning: null }),
      reload: async () => {
        reloads++
        return { kind: 'reloaded' }
      },
      signalReload: () => {},
      masterPid: () => 1,
    },
    linkName: 'link',
    now: () => 0,
    onCrashPoint: () => {},
    onChange: () => change(),
  })
  await configSync.open()
  const end = new AbortController()
  const agent = new FakeAgent(end.signal)
  const intervals = {
    ...DEFAULT_INTERVALS,
    batchMs: 20,
    reloadGapMs: 20,
    retryMs: 20,
    reportMs: 20,
    blockedMs,
  }
  const logged: string[] = []
  const options = {
    configSync,
    agent,
    intervals,
    oldWorkers: new OldWorkerLimiter({
      nginx: { masterPid: () => 1, drainingWorkers: draining, workers: () => [] },
      settings: { oldWorkers: 'wait' },
      now: () => 0,
    }),
    signal: end.signal,
    log: (line: string) => logged.push(line),
  }
  const changed = () =>
    new Promise<void>(resolve => {
      change = resolve
    })
  const running = Promise.all([runSyncLoop(options), runReportLoop({ ...options, changed })])
  t.teardown(async () => {
    end.abort()
    await running
  })
  return { state, configSync, agent, logged, reloads: () => reloads }
}

t.test('changes are applied and reported, and an unreachable agent causes no reload', async t => {
  const { configSync, agent, logged, reloads } = await started(t)
  const runs = (index: number) => () =>
    configSync.report().state === 'ok' && configSync.report().index === index
  await until('the first', runs(1))
  agent.index = 5
  await until('the next', runs(5))
  await until('the report', () => agent.reports.at(-1) === 'ok 5')
  agent.down = true
  await until('the error', () => configSync.report().state === 'blocked')
  t.match(configSync.report(), { index: 5, error: /connection refused/ })
  await until('the log line', () => logged.length > 0)
  agent.down = false
  await until('the recovery', runs(5))
  t.equal(reloads(), 2, 'the recovery needs no reload')
  t.equal(logged.length, 1, 'the same error is logged once')
})

t.test('an error of the disk is reported, and the release is written again', async t => {
  const { state, configSync, agent, reloads } = await started(t)
  await until('the first', () => configSync.report().index === 1)
  renameSync(join(state, 'releases'), join(state, 'elsewhere'))
  writeFileSync(join(state, 'releases'), '')
  agent.index = 2
  await until('the error', () => /cannot write the release: /.test(configSync.report().error ?? ''))
  t.match(configSync.report(), { state: 'blocked', index: 1 })
  rmSync(join(state, 'releases'))
  renameSync(join(state, 'elsewhere'), join(state, 'releases'))
  await until('the second', () => configSync.report().index === 2)
  t.equal(reloads(), 2)
})

t.test(
  'with "wait", a long wait for old workers is reported as blocked, and ends with them',
  async t => {
    let old = 16
    const { configSync } = await started(t, () => old, 50)
    await until('it is blocked', () => configSync.report().state === 'blocked')
    t.match(configSync.report().error, /16 old workers still have clients; restart nginx/)
    old = 0
    await until('it is applied', () => configSync.report().state === 'ok')
  },
)

t.test('with "wait", nginx is not reloaded while too many old workers have clients', async t => {
  let old = 0
  const { configSync, agent, reloads } = await started(t, () => old)
  await until('the first', () => configSync.report().index === 1)
  old = 16
  agent.index = 2
  await until('the reason', () => /old workers/.test(configSync.report().error ?? ''))
  for (let index = 3; index <= 9; index++) {
    agent.index = index
    await sleep(5)
  }
  t.match(configSync.report(), { state: 'pending', index: 1 })
  t.equal(reloads(), 1)
  old = 0
  await until('the newest', () => configSync.report().index === 9)
  t.equal(reloads(), 2, 'only one reload for all of them')
})
