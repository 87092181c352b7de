// tier: rest

/** Old workers with WebSockets hold no change of config sync back. */
import t from 'tap'
import { FINISH_MS, OldWorkers } from '../../../src/sites/compiler/process/old-workers.ts'
import { OldWorkerLimiter } from '../../../src/sites/config-sync/companion/worker-bound.ts'

const WORKER_BYTES = 10 * 2 ** 20

/** Each worker stays until it is ended. The last one serves. */
function gatewayWith(oldWorkersMb: number) {
  const state = { pids: [1], now: 0 }
  const oldWorkers = new OldWorkers({
    startOf: pid => pid,
    bytesOf: () => WORKER_BYTES,
    servingBytesOf: () => 2 * WORKER_BYTES,
    hostBytes: () => 2 ** 33,
    availableBytes: () => 0,
    end: (_, { pid }) => {
      state.pids = state.pids.filter(each => each !== pid)
      return true
    },
  })
  const nginx = {
    masterPid: () => 1_000,
    drainingWorkers: () => state.pids.length - 1,
    workers: () => state.pids.map(pid => ({ pid, isDraining: pid !== state.pids.at(-1) })),
  }
  const settings = { oldWorkers: 'retire', oldWorkersMb } as const
  const bound = new OldWorkerLimiter({ nginx, settings, now: () => state.now }, oldWorkers)
  const reload = () => state.pids.push((state.pids.at(-1) ?? 0) + 1)
  return { state, bound, reload }
}

t.test('200 changes never wait, and the newest workers stay', async t => {
  const { state, bound, reload } = gatewayWith(300)
  const obstacles = new Set<string | null>()
  for (let change = 0; change < 200; change++) {
    state.now += 1_000
    obstacles.add(bound.obstacle())
    reload()
    bound.retire()
  }
  t.strictSame([...obstacles], [null])
  t.equal(state.pids[0], 201 - 31, '30 fit, and one was just replaced')
})

t.test('a worker gets time to finish, and is ended only after a reload', async t => {
  const { state, bound, reload } = gatewayWith(1)
  reload()
  t.match(bound.obstacle(), /a few seconds/)
  state.now += FINISH_MS
  t.equal(bound.obstacle(), null)
  t.equal(bound.retire(), null, 'nginx has rejected the files')
  bound.obstacle()
  reload()
  t.match(bound.retire(), /retired old workers of nginx \(1\)/)
  t.strictSame(state.pids, [2, 3])
})
