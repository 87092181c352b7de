import { spawn } from 'node:child_process'
import { EventEmitter } from 'node:events'
import type { ServerResponse } from 'node:http'
import { mock } from 'node:test'
import t from 'tap'
import { endWithWorker, WORKER_HEADER } from '../../src/nginx/old-workers.ts'

t.test('only the watches of a worker that is shutting down are ended, within 30 s', async t => {
  const worker = (argv0: string): string => {
    const child = spawn(process.execPath, ['-e', 'process.stdin.resume()'], { argv0 })
    t.teardown(() => void child.kill())
    return String(child.pid)
  }
  const headers = {
    old: worker('nginx: worker process is shutting down'),
    serving: worker('nginx: worker process'),
    forged: '../self',
  }
  mock.timers.enable({ apis: ['setInterval'] })
  t.teardown(() => mock.timers.reset())
  const ended: string[] = []
  for (const [name, pid] of Object.entries(headers)) {
    const outgoing = new EventEmitter() as ServerResponse
    endWithWorker({ headers: { [WORKER_HEADER]: pid } }, outgoing, () => {
      ended.push(name)
      outgoing.emit('close')
    })
  }
  mock.timers.tick(10_000)
  t.strictSame(ended, [])
  mock.timers.tick(20_000)
  t.strictSame(ended, ['old'])
})
