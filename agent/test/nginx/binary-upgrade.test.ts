import { spawn } from 'node:child_process'
import t, { type Test } from 'tap'
import { until } from '../../../scripts/lib/until.ts'
import { childrenOf, commandLineOf, isUpgrading } from '../../src/nginx/nginx-processes.ts'

const MASTER = 'nginx: master process'
const WORKER = 'nginx: worker process'

/** Processes with nginx's titles: a master and a worker below one parent. @returns that master */
async function masterBelow(t: Test, parentTitle: string): Promise<number> {
  const script = '(exec -a "$ONE" sleep 600) & (exec -a "$OTHER" sleep 600) & wait'
  const env = { ...process.env, ONE: MASTER, OTHER: WORKER }
  const options = { argv0: parentTitle, env, detached: true, stdio: 'ignore' } as const
  const parent = spawn('bash', ['-c', script], options).pid as number
  t.teardown(() => void process.kill(-parent, 'SIGKILL'))
  const childNamed = (title: string): number | undefined =>
    childrenOf(parent).find(pid => commandLineOf(pid).startsWith(`${title} 600`))
  return until('both have their titles', () => childNamed(WORKER) && childNamed(MASTER))
}

t.test('the workers of a killed nginx are no binary upgrade of another', async t => {
  t.equal(isUpgrading(await masterBelow(t, MASTER)), true)
  t.equal(isUpgrading(await masterBelow(t, 'init')), false)
})
