import { execFileSync } from 'node:child_process'
import { closeSync, openSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { temporaryDirectory } from '../../cluster/harness.ts'

const MODULE = new URL('../../../src/shared/os/heap-growth.ts', import.meta.url).href

/** The factors by which V8 lets the heap grow, after it has held each of these sizes. */
function factorsAt(sizesMiB: readonly number[], traceFile: string, hostGiB = 8): number[] {
  const script = `
    import { letSmallHeapGrow } from '${MODULE}'
    let tick = () => {}
    letSmallHeapGrow({ every: (_ms, run) => (tick = run) }, ${hostGiB * 2 ** 30})
    for (const size of ${JSON.stringify(sizesMiB)}) {
      globalThis.held = Array.from({ length: size * 16 }, () => new Array(8192).fill(0))
      gc()
      tick()
      gc()
      process.stdout.write('SETTLED')
    }`
  // With --optimize-for-size, V8 never chooses a factor above 1.3 by itself.
  const flags = ['--expose-gc', '--trace-gc', '--trace-gc-verbose', '--optimize-for-size']
  const args = [...flags, '--import', 'tsx', '--input-type=module', '--eval', script]
  // V8 would drop lines if a pipe were full.
  const output = openSync(traceFile, 'w')
  execFileSync(process.execPath, args, { stdio: ['ignore', output, 'inherit'] })
  closeSync(output)
  return readFileSync(traceFile, 'utf8')
    .split('SETTLED')
    .slice(0, -1)
    .map(trace => {
      const limits = trace.matchAll(/HeapController\] Limit: old size: (\d+) KB, new limit: (\d+)/g)
      const [, size, limit] = [...limits].at(-1) ?? []
      return Number(limit) / Number(size)
    })
}

t.test('only a small heap may grow to four times its size', async t => {
  const factors = factorsAt([30, 120, 30], join(temporaryDirectory(t), 'trace'))
  t.strictSame(
    factors.map(factor => (factor > 3.9 ? 'four' : factor < 2 ? 'less' : factor)),
    ['four', 'less', 'four'],
  )
})

t.test('on a small host, no heap may', async t => {
  const [factor] = factorsAt([30], join(temporaryDirectory(t), 'trace'), 0.5)
  t.ok(Number(factor) < 2, `the factor is ${factor}`)
})
