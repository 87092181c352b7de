/** The outside service that the routes of machine.ts call. It records their steps, and holds them at a gate. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import { until } from '../../../../scripts/lib/until.ts'
import type { Owner } from '../../whole-cluster/harness.ts'

/** The requests with one value of `X-Run`. */
export class Run {
  readonly steps: string[] = []
  readonly headers: Record<string, string>
  readonly opened: Promise<void>
  openGate = () => {}

  constructor(url: string) {
    this.headers = { 'X-Run': url }
    this.opened = new Promise(resolve => {
      this.openGate = resolve
    })
  }

  reaches(step: string): Promise<unknown> {
    return until(`the route reaches ${step}`, () => this.steps.includes(step))
  }
}

export async function startService(owner: Owner) {
  const runs: Run[] = []
  const server = createServer(async ({ url = '' }, response) => {
    // It is also the backend of a guarded path.
    if (url === '/guarded') return response.end('ok')
    const [, at, step] = url.split('/')
    const run = runs[at]
    if (step === 'spend' && run.steps.includes(step)) response.statusCode = 401
    run.steps.push(step)
    if (step === 'gate') await run.opened
    return response.end()
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  owner.teardown(() => server.close().closeAllConnections())
  const url = `http://127.0.0.1:${server.address().port}`
  const newRun = (): Run => {
    const run = new Run(`${url}/${runs.length}`)
    runs.push(run)
    return run
  }
  return { url, newRun }
}
